//! A real server that tells its name, by TCP and by UDP on one port.
//!
//! A client's first byte says what it wants, and the server's first byte is its name. After that the
//! server echoes each [`PROBE`], and ignores other bytes.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv6Addr, Shutdown, TcpListener, TcpStream, UdpSocket};
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};

use leasehold_lab::{Host, Result};
use socket2::SockRef;

use super::{TICK, failed, is_timeout};

pub(super) const REQUEST: u8 = b'r';
pub(super) const HOLD: u8 = b'h';
pub(super) const DOWNLOAD: u8 = b'd';
pub(super) const PROBE: u8 = b'?';

/// Dropping it closes the port and all connections.
#[derive(Debug)]
pub(crate) struct Server {
    open: Option<OpenPort>,
    /// The connections that outlive the port.
    connections: Vec<Weak<TcpStream>>,
}

#[derive(Debug)]
struct OpenPort {
    listener: Arc<TcpListener>,
    datagrams: Arc<UdpSocket>,
    acceptor: JoinHandle<Vec<Weak<TcpStream>>>,
    responder: JoinHandle<()>,
}

impl Server {
    /// Listens for TCP on every address of `host`, and for UDP on `udp_address`.
    pub(crate) fn start(host: &Host, udp_address: IpAddr, port: u16, name: u8) -> Result<Server> {
        let bind = || -> io::Result<_> {
            let listener = TcpListener::bind((Ipv6Addr::UNSPECIFIED, port))?;
            Ok((Arc::new(listener), Arc::new(UdpSocket::bind((udp_address, port))?)))
        };
        let (listener, datagrams) = host.enter(bind)?.map_err(failed("opening a server's port"))?;
        let socket = Arc::clone(&listener);
        let acceptor = thread::spawn(move || accept(&socket, name));
        let socket = Arc::clone(&datagrams);
        let responder = thread::spawn(move || respond(&socket, name));
        let open = Some(OpenPort { listener, datagrams, acceptor, responder });
        Ok(Server { open, connections: Vec::new() })
    }

    pub(super) fn close_port(&mut self) {
        let Some(OpenPort { listener, datagrams, acceptor, responder }) = self.open.take() else {
            return;
        };
        // A shutdown wakes the blocked thread, even where it reports that the socket is not connected.
        let _ = SockRef::from(&*listener).shutdown(Shutdown::Read);
        let _ = SockRef::from(&*datagrams).shutdown(Shutdown::Read);
        self.connections = acceptor.join().unwrap_or_default();
        let _ = responder.join();
    }

    pub(super) fn stop(&mut self) {
        self.close_port();
        for connection in self.connections.drain(..).filter_map(|weak| weak.upgrade()) {
            let _closed_already = connection.shutdown(Shutdown::Both);
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Serves until the listener is shut down. Returns the connections that may still be open.
fn accept(listener: &TcpListener, name: u8) -> Vec<Weak<TcpStream>> {
    let mut connections: Vec<Weak<TcpStream>> = Vec::new();
    for stream in listener.incoming().map_while(io::Result::ok).map(Arc::new) {
        connections.retain(|connection| connection.strong_count() > 0);
        connections.push(Arc::downgrade(&stream));
        thread::spawn(move || serve(&stream, name));
    }
    connections
}

fn serve(mut stream: &TcpStream, name: u8) -> io::Result<()> {
    let mut wish = [0];
    stream.read_exact(&mut wish)?;
    stream.write_all(&[name])?;
    if wish == [REQUEST] {
        return Ok(());
    }
    stream.set_read_timeout((wish == [DOWNLOAD]).then_some(TICK))?;
    let mut buffer = [0; 256];
    loop {
        match stream.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(length) if buffer[..length].contains(&PROBE) => stream.write_all(&[PROBE])?,
            Ok(_) => {}
            Err(error) if is_timeout(&error) => stream.write_all(&[0; 1000])?,
            Err(error) => return Err(error),
        }
    }
}

/// Returns each datagram's eight bytes and the name, until the socket is shut down.
fn respond(socket: &UdpSocket, name: u8) {
    let mut datagram = [name; 9];
    // After a shutdown there is no sender, and `recv_from` would panic.
    while let Ok(1..) = socket.peek(&mut [0])
        && let Ok((8, peer)) = socket.recv_from(&mut datagram[..8])
    {
        let _lost = socket.send_to(&datagram, peer);
    }
}
