//! Listens to what conntrack and IPVS tell of their connections.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use leasehold_dataplane_core::connection::{Record, Scope, Source, State};
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_NETFILTER;
use nix::sys::socket::{setsockopt, sockopt};
use socket2::SockRef;

use super::{event_filter, ipvs};
use crate::balancer::sync_daemons::{self, MASTER_PORT};
use crate::connections::conntrack::{Entry, number};
use crate::netlink::raw::{self, Reply};
use crate::sockets::readable;

/// A socket holds the events of about a second at 10,000 new connections a second.
const BUFFER: usize = 32 << 20;
/// The most events of each kind that are read at a time, so that a flood delays no other work for long.
const READ_MAX: usize = 8192;

/// An idle kernel sends a full message after 20 ms.
const PUSHED_WITHIN: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
pub enum Event {
    Changed(Record, Source),
    /// The kernel had no room for some of conntrack's events.
    Overflow,
}

#[derive(Debug, Default)]
pub struct Events {
    conntrack: Option<Socket>,
    /// With the master daemon's address.
    sync: Option<(UdpSocket, SocketAddr)>,
    datagram: Vec<u8>,
}

impl Events {
    /// Opens the sockets that `scope` needs, and closes the others. Conntrack makes no events for an
    /// entry that began while nobody listened. Those that the netlink port `own` causes are left out.
    ///
    /// # Errors
    /// If a socket can't be opened.
    pub fn listen(
        &mut self,
        scope: &Scope,
        master: Option<SocketAddr>,
        own: impl FnOnce() -> io::Result<u32>,
    ) -> io::Result<()> {
        self.sync.take_if(|(_, known)| Some(*known) != master);
        if let (Some(master), None) = (master, &self.sync) {
            self.sync = Some((hear(master)?, master));
        }
        self.conntrack.take_if(|_| !scope.uses_conntrack());
        if scope.uses_conntrack() && self.conntrack.is_none() {
            self.conntrack = Some(subscribe(own()?)?);
        }
        Ok(())
    }

    /// Waits until there are events. Cancelling this loses nothing.
    pub async fn arrived(&self) {
        let wait = async |socket: Option<_>| match socket {
            Some(socket) if readable(socket).await.is_ok() => {}
            Some(_) | None => std::future::pending().await,
        };
        tokio::select! {
            () = wait(self.conntrack.as_ref().map(Socket::as_fd)) => {}
            () = wait(self.sync.as_ref().map(|(socket, _)| socket.as_fd())) => {}
        }
    }

    /// Passes on the waiting events. Returns whether that was all.
    pub fn read(&mut self, mut each: impl FnMut(Event)) -> bool {
        self.read_conntrack(&mut each) & self.read_sync(&mut each)
    }

    fn read_conntrack(&mut self, each: &mut impl FnMut(Event)) -> bool {
        let Some(socket) = &self.conntrack else { return true };
        self.datagram.reserve(raw::DATAGRAM_MAX);
        for _ in 0..READ_MAX {
            self.datagram.clear();
            match socket.recv(&mut self.datagram, 0) {
                Ok(_) => conntrack_event(&self.datagram).into_iter().for_each(&mut *each),
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => each(Event::Overflow),
                Err(_) => return true,
            }
        }
        false
    }

    fn read_sync(&self, each: &mut impl FnMut(Event)) -> bool {
        let Some((socket, _)) = &self.sync else { return true };
        let mut message = [0; 2048];
        for _ in 0..READ_MAX {
            let Ok(length) = socket.recv(&mut message) else { return true };
            for connection in leasehold_ipvs::synced(&message[..length]) {
                each(Event::Changed(ipvs::record(&connection), Source::IpvsSync));
            }
        }
        false
    }

    /// IPVS holds its newest entry back for up to 3 s. This makes it tell at once, and passes on what it
    /// has told. It blocks for a moment.
    ///
    /// # Errors
    /// If the kernel refuses, or does not tell in time.
    pub fn read_newest(&self, scope: &Scope, mut each: impl FnMut(Event)) -> io::Result<()> {
        if self.sync.is_none() {
            return Ok(());
        }
        let filler = ipvs::send_filler(scope)?;
        let until = Instant::now() + PUSHED_WITHIN;
        let mut has_arrived = false;
        while Instant::now() < until {
            self.read_sync(&mut |event| {
                has_arrived |= matches!(event, Event::Changed(record, _) if record.vip == filler);
                each(event);
            });
            if has_arrived {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Err(io::Error::new(io::ErrorKind::TimedOut, "IPVS's sync daemon sends nothing on lo"))
    }
}

fn conntrack_event(datagram: &[u8]) -> Option<Event> {
    let Reply::Object { kind, attributes } = raw::replies(datagram).next()? else { return None };
    let mut record = Entry::parse(attributes)?.record()?;
    if libc::c_int::from(kind) == number::DELETE && !record.state.is_closed() {
        record.state = State::Lost;
    }
    Some(Event::Changed(record, Source::Conntrack))
}

fn subscribe(own: u32) -> io::Result<Socket> {
    let mut socket = Socket::new(NETLINK_NETFILTER)?;
    socket.set_non_blocking(true)?;
    enlarge(&socket)?;
    SockRef::from(&socket).attach_filter(&event_filter::program(own))?;
    socket.bind_auto()?;
    for group in [
        libc::NFNLGRP_CONNTRACK_NEW,
        libc::NFNLGRP_CONNTRACK_UPDATE,
        libc::NFNLGRP_CONNTRACK_DESTROY,
    ] {
        socket.add_membership(group.unsigned_abs())?;
    }
    Ok(socket)
}

fn hear(master: SocketAddr) -> io::Result<UdpSocket> {
    let socket = sync_daemons::listen(MASTER_PORT)?;
    socket.set_nonblocking(true)?;
    enlarge(&socket)?;
    // From now on the kernel drops what others send.
    socket.connect(master)?;
    Ok(socket)
}

/// In a container, the host's limit applies.
fn enlarge(socket: &impl AsFd) -> io::Result<()> {
    let forced = setsockopt(socket, sockopt::RcvBufForce, &BUFFER);
    Ok(forced.or_else(|_| setsockopt(socket, sockopt::RcvBuf, &BUFFER))?)
}
