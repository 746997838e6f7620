//! The TCP and UDP server for open flows. On a director, it also sends without a request.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use socket2::SockRef;

use super::stamp;
use super::ticker::Ticker;
use crate::{Host, LabError, Result, now_ns};

/// The most TCP connections to keep, and the most peers to keep per UDP socket. The oldest are
/// dropped first.
const CONNECTIONS_MAX: usize = 128;
const PEERS_MAX: usize = 8;

/// The most datagrams read from one socket per tick.
const DATAGRAMS_MAX: usize = 256;

/// When a server sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sends {
    RepliesOnly,
    /// The server sends at every tick, on every connection and to the latest UDP peers.
    Unprompted,
}

struct Server {
    sends: Sends,
    listener: TcpListener,
    connections: VecDeque<TcpStream>,
    datagrams: Vec<Datagrams>,
}

/// A UDP socket that is bound as soon as the host has `address`. The socket stays open if the
/// address is removed later.
struct Datagrams {
    address: SocketAddr,
    socket: Option<UdpSocket>,
    peers: VecDeque<SocketAddr>,
}

/// Serves `port`: TCP at every address of `host`, and UDP at `addresses`.
pub(super) fn start(host: &Host, addresses: &[IpAddr], port: u16, sends: Sends) -> Result<Ticker> {
    let listener = host
        .enter(|| TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)))?
        .and_then(|listener| listener.set_nonblocking(true).map(|()| listener))
        .map_err(LabError::system(format!("listening on port {port}")))?;
    let unbound = |address: &IpAddr| Datagrams {
        address: SocketAddr::new(*address, port),
        socket: None,
        peers: VecDeque::new(),
    };
    let datagrams = addresses.iter().map(unbound).collect();
    let mut server = Server { sends, listener, connections: VecDeque::new(), datagrams };
    Ticker::start(host, move || server.tick())
}

impl Server {
    fn tick(&mut self) {
        for connection in self.listener.incoming().take(CONNECTIONS_MAX).map_while(|next| next.ok())
        {
            // With a linger time of zero, the kernel does not retransmit after the socket is
            // closed.
            let ready = SockRef::from(&connection)
                .set_linger(Some(Duration::ZERO))
                .and_then(|()| connection.set_nodelay(true))
                .and_then(|()| connection.set_nonblocking(true));
            self.connections.extend(ready.ok().map(|()| connection));
        }
        self.connections.drain(..self.connections.len().saturating_sub(CONNECTIONS_MAX));
        self.connections.retain_mut(|connection| serve(connection, self.sends));
        self.datagrams.iter_mut().for_each(|datagrams| datagrams.serve(self.sends));
    }
}

/// Reads from the connection and sends a timestamp if due. Returns false once it is closed.
fn serve(connection: &mut TcpStream, sends: Sends) -> bool {
    let mut buffer = [0; 4096];
    let received = match connection.read(&mut buffer) {
        Ok(0) => return false,
        Ok(length) => stamp::newest(&buffer[..length]),
        Err(error) if error.kind() == ErrorKind::WouldBlock => None,
        Err(_) => return false,
    };
    if received.is_some() || sends == Sends::Unprompted {
        // A full buffer is expected while the fence is closed; other errors show in the next read.
        let _ = connection.write(&stamp::of(now_ns()));
    }
    true
}

impl Datagrams {
    fn serve(&mut self, sends: Sends) {
        if self.socket.is_none() {
            let socket = UdpSocket::bind(self.address).ok();
            self.socket = socket.filter(|socket| socket.set_nonblocking(true).is_ok());
        }
        let Some(socket) = &self.socket else { return };
        // Sending fails while the fence is closed. For IPv4, it also fails once the address is
        // gone.
        let send_to = |peer: &SocketAddr| drop(socket.send_to(&stamp::of(now_ns()), peer));
        for _ in 0..DATAGRAMS_MAX {
            let Ok((_, peer)) = socket.recv_from(&mut [0; 64]) else { break };
            match sends {
                Sends::RepliesOnly => send_to(&peer),
                Sends::Unprompted if self.peers.contains(&peer) => {}
                Sends::Unprompted => self.peers.push_back(peer),
            }
        }
        self.peers.drain(..self.peers.len().saturating_sub(PEERS_MAX));
        self.peers.iter().for_each(send_to);
    }
}
