//! A real server for the load's clients.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::sys::epoll::{Epoll, EpollEvent, EpollFlags};
use nix::sys::socket::{MsgFlags, recv};
use socket2::{Domain, Socket, Type};

use super::{Work, Worker, pin};
use crate::{Host, LabError, Result, now_ns};

/// The default of `net.core.somaxconn`.
const BACKLOG: i32 = 4096;
const POLL_INTERVAL_MS: u16 = 100;

/// A connection without a request is closed after one or two such times: its client's FIN may be lost.
const ASKS_WITHIN_NS: u64 = 5_000_000_000;

static CHUNK: [u8; 1 << 18] = [0; 1 << 18];

/// Listens on a port with IPv4 and IPv6, until it is dropped.
#[derive(Debug)]
pub struct Server {
    _worker: Worker<()>,
}

struct Connection {
    socket: Socket,
    accepted_ns: u64,
    /// The last request.
    work: Option<u8>,
}

impl Server {
    /// The name of each server's thread.
    pub const THREAD: &'static str = "load-server";

    /// With `is_pinned`, the thread runs on [one CPU](pin).
    pub fn start(host: &Host, port: u16, is_pinned: bool) -> Result<Server> {
        let listener = host.enter(|| listen(port))?.map_err(LabError::system("listening"))?;
        let work = move |epoll, stop: &AtomicBool| {
            is_pinned.then(|| pin(0)).transpose()?;
            serve(&listener, &epoll, stop).map_err(LabError::system("serving"))
        };
        Ok(Server { _worker: Worker::spawn(host, Self::THREAD, work)? })
    }
}

fn listen(port: u16) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV6, Type::STREAM.nonblocking(), None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)).into())?;
    socket.listen(BACKLOG).map(|()| socket)
}

fn serve(listener: &Socket, epoll: &Epoll, stop: &AtomicBool) -> io::Result<()> {
    let readable =
        |socket: &Socket| EpollEvent::new(EpollFlags::EPOLLIN, socket.as_raw_fd() as u64);
    epoll.add(listener, readable(listener))?;
    let mut events = [EpollEvent::empty(); 256];
    let mut open = BTreeMap::new();
    let mut swept_ns = 0;
    let flags = nix::libc::SOCK_NONBLOCK | nix::libc::SOCK_CLOEXEC;
    while !stop.load(Ordering::Relaxed) {
        let ready = epoll.wait(&mut events, POLL_INTERVAL_MS).unwrap_or(0);
        let now = now_ns();
        for token in events[..ready].iter().map(EpollEvent::data) {
            if let Some(connection) = open.get_mut(&token) {
                if !answer(connection, epoll, token) {
                    open.remove(&token);
                }
                continue;
            }
            while let Ok((socket, _)) = listener.accept4(flags) {
                let event = readable(&socket);
                epoll.add(&socket, event)?;
                open.insert(event.data(), Connection { socket, accepted_ns: now, work: None });
            }
        }
        if now - swept_ns > ASKS_WITHIN_NS {
            open.retain(|_, it| it.work.is_some() || it.accepted_ns > swept_ns);
            swept_ns = now;
        }
    }
    Ok(())
}

/// Returns whether the connection stays open.
fn answer(Connection { socket, work, .. }: &mut Connection, epoll: &Epoll, token: u64) -> bool {
    if *work == Some(Work::Download as u8) {
        return socket.send(&CHUNK).err().is_none_or(|error| error.kind() == ErrorKind::WouldBlock);
    }
    let mut request = [0];
    match recv(socket.as_raw_fd(), &mut request, MsgFlags::empty()) {
        Ok(1) => *work = Some(request[0]),
        other => return other == Err(nix::errno::Errno::EAGAIN),
    }
    if request[0] == Work::Download as u8 {
        return epoll.modify(&*socket, &mut EpollEvent::new(EpollFlags::EPOLLOUT, token)).is_ok();
    }
    socket.send(&request).is_ok() && request[0] != Work::ServerCloses as u8
}
