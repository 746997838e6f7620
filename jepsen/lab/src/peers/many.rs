//! One thread that acts as thousands of real servers, one for each address of a network.
//!
//! A local route makes the host accept every address of the network, and one socket listens on all
//! of them. A benchmark then measures the cost of the checker, not of thousands of servers.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::{Host, LabError, Result};

/// The accept queue's length: one second of connections at the highest rate tested.
const BACKLOG: i32 = 16_384;

/// How often the thread checks whether to stop.
const POLL_INTERVAL_MS: u16 = 100;

const LISTENER: u64 = 0;

const PAGE: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 3\r\n\
    Connection: close\r\n\r\nok\n";

/// The protocol that the servers speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Sends nothing; the client closes.
    Tcp,
    /// Replies with a short page, then closes.
    Http,
}

/// Running servers on one port of every address of a network, stopped on drop.
#[derive(Debug)]
pub struct Many {
    stop: Arc<AtomicBool>,
    served: Arc<AtomicU64>,
    thread: Option<JoinHandle<()>>,
    _host: Host,
}

impl Many {
    /// Serves on `port` of every address of `network`, such as `10.200.0.0/16`, which must be
    /// routed to the host.
    pub fn start(host: &Host, network: &str, port: u16, service: Service) -> Result<Many> {
        host.ip(&format!("route replace local {network} dev lo"))?;
        host.sysctl("net.core.somaxconn", &BACKLOG.to_string())?;
        host.sysctl("net.ipv4.tcp_max_syn_backlog", &BACKLOG.to_string())?;
        // Raise the limit on open files: every check briefly uses a descriptor on the server side
        // too.
        let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).map_err(LabError::errno("getrlimit"))?;
        setrlimit(Resource::RLIMIT_NOFILE, most, most).map_err(LabError::errno("setrlimit"))?;
        let listener = host.enter(|| listen(port))??;
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)
            .and_then(|epoll| {
                epoll.add(&listener, EpollEvent::new(EpollFlags::EPOLLIN, LISTENER)).map(|()| epoll)
            })
            .map_err(LabError::errno("setting up epoll"))?;
        let (stop, served) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (stopping, count) = (stop.clone(), served.clone());
        let server =
            Server { epoll, listener, service, open: BTreeMap::new(), next: LISTENER + 1, count };
        let thread = std::thread::spawn(move || server.run(&stopping));
        Ok(Many { stop, served, thread: Some(thread), _host: host.clone() })
    }

    /// The number of connections that were served and closed.
    pub fn served(&self) -> u64 {
        self.served.load(Ordering::Relaxed)
    }
}

impl Drop for Many {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn listen(port: u16) -> Result<TcpListener> {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None);
    let address = std::net::SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
    socket
        .and_then(|socket| {
            socket.set_reuse_address(true)?;
            socket.bind(&address.into())?;
            socket.listen(BACKLOG)?;
            socket.set_nonblocking(true)?;
            Ok(socket.into())
        })
        .map_err(LabError::system(format!("listening on port {port}")))
}

struct Server {
    epoll: Epoll,
    listener: TcpListener,
    service: Service,
    open: BTreeMap<u64, Connection>,
    next: u64,
    count: Arc<AtomicU64>,
}

struct Connection {
    stream: TcpStream,
    request: Vec<u8>,
}

impl Server {
    fn run(mut self, stop: &AtomicBool) {
        let mut events = [EpollEvent::empty(); 256];
        while !stop.load(Ordering::Relaxed) {
            // Treat an interrupted wait as no events; the loop retries.
            let ready = self.epoll.wait(&mut events, POLL_INTERVAL_MS).unwrap_or(0);
            for event in &events[..ready] {
                match event.data() {
                    LISTENER => self.accept(),
                    token => self.serve(token),
                }
            }
        }
    }

    fn accept(&mut self) {
        while let Ok((stream, _)) = self.listener.accept() {
            let token = self.next;
            self.next += 1;
            let event = EpollEvent::new(EpollFlags::EPOLLIN, token);
            // Drop a connection that can't be registered.
            let watched =
                stream.set_nonblocking(true).is_ok() && self.epoll.add(&stream, event).is_ok();
            if watched {
                self.open.insert(token, Connection { stream, request: Vec::new() });
            }
        }
    }

    fn serve(&mut self, token: u64) {
        let Some(connection) = self.open.get_mut(&token) else { return };
        if !connection.is_over(self.service) {
            return;
        }
        // Closing the socket also removes it from the epoll set.
        self.open.remove(&token);
        self.count.fetch_add(1, Ordering::Relaxed);
    }
}

impl Connection {
    /// Serves the connection. Returns true once the client has closed or failed, or the page is
    /// sent.
    fn is_over(&mut self, service: Service) -> bool {
        let mut buffer = [0; 2048];
        loop {
            match self.stream.read(&mut buffer) {
                Ok(0) => return true,
                Ok(length) => self.request.extend_from_slice(&buffer[..length]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return true,
            }
            let whole = self.request.windows(4).any(|four| four == b"\r\n\r\n");
            if service == Service::Http && whole {
                let _ = self.stream.write_all(PAGE);
                return true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::until;

    #[test]
    #[ignore = "needs root"]
    fn every_address_serves_the_page_and_connections_are_counted() -> Result<()> {
        let host = Host::new("many")?;
        let many = Many::start(&host, "10.200.0.0/16", 80, Service::Http)?;
        for address in ["10.200.0.1", "10.200.39.250"] {
            let asked = host.enter(|| {
                let mut stream = TcpStream::connect((address, 80))?;
                stream.set_read_timeout(Some(Duration::from_secs(5)))?;
                stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
                let mut text = String::new();
                stream.read_to_string(&mut text).map(|_| text)
            })?;
            assert_eq!(asked.expect("an answer").as_bytes(), PAGE);
        }
        until("both to be counted", Duration::from_secs(5), || (many.served() == 2).then_some(()))
    }

    #[test]
    #[ignore = "needs root"]
    fn an_idle_connection_stays_open_until_the_client_closes() -> Result<()> {
        let host = Host::new("many")?;
        let many = Many::start(&host, "10.200.0.0/16", 80, Service::Tcp)?;
        let stream = host.enter(|| TcpStream::connect("10.200.0.7:80"))?.expect("a connection");
        // Serve a second connection, to give the server time to wrongly close the first.
        drop(host.enter(|| TcpStream::connect("10.200.0.8:80"))?.expect("a connection"));
        until("the second to close", Duration::from_secs(5), || (many.served() > 0).then_some(()))?;
        assert_eq!(many.served(), 1);
        drop(stream);
        until("the first to close", Duration::from_secs(5), || (many.served() == 2).then_some(()))
    }
}
