//! A real server that can simulate common server failures.
//!
//! The server implements just enough of its protocol to pass a health check. It is healthy until a
//! test selects a fault.

mod connection;
mod datagrams;

use std::net::{SocketAddrV4, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use socket2::SockRef;

use crate::{Host, LabError, Result};

/// The listen backlog in normal operation.
const BACKLOG: i32 = 128;

/// If a connect takes longer than this, the accept queue is full.
const FULL_AFTER: Duration = Duration::from_millis(100);

/// The most connections to open when filling the accept queue. With a backlog of 0, the queue is
/// full before this limit.
const FILLERS_MAX: usize = 8;

/// The server's protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Accepts connections and sends nothing.
    Tcp,
    Http,
    Smtp,
    /// Sends a line of plain text, which makes a TLS handshake fail.
    Plain,
    Dns,
    /// Echoes each datagram.
    Udp,
}

impl Protocol {
    fn is_datagrams(self) -> bool {
        match self {
            Protocol::Tcp | Protocol::Http | Protocol::Smtp | Protocol::Plain => false,
            Protocol::Dns | Protocol::Udp => true,
        }
    }
}

/// Whether the server is healthy, or which fault it simulates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Behaviour {
    #[default]
    Healthy,
    /// Accepts no connections, and its accept queue is full.
    NotAccepting,
    /// Stops in the middle of a reply, and keeps the connection open.
    Stalling,
    /// Sends the reply at one byte every half second.
    Trickling,
    /// Replies with an error: 500, 421, SERVFAIL.
    Refusing,
    /// Sends a well-formed reply with unexpected content.
    WrongContent,
    /// Resets the connection in the middle of a reply.
    Resetting,
}

/// The body of a healthy HTTP response; checkers compare its MD5.
pub const PAGE: &str = "All is well here.\n";

/// The MD5 of [`PAGE`].
pub const PAGE_MD5: &str = "b6e18a84e085bb01cde9e17a1ecfa9c2";

/// A server on one address, stopped on drop.
#[derive(Debug)]
pub struct Faulty {
    host: Host,
    address: SocketAddrV4,
    protocol: Protocol,
    shared: Arc<Shared>,
    running: Option<Running>,
    /// Unaccepted connections that fill the accept queue.
    fillers: Vec<TcpStream>,
}

#[derive(Debug)]
enum Running {
    Stream { listener: TcpListener, thread: JoinHandle<()> },
    Datagrams { thread: JoinHandle<()> },
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Clone, Copy, Debug, Default)]
struct State {
    behaviour: Behaviour,
    ending: bool,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.changed.notify_all();
    }

    /// Waits for `span` or until the server is stopped; false if it is stopped.
    fn linger(&self, span: Duration) -> bool {
        let waited = self.changed.wait_timeout_while(self.state(), span, |state| !state.ending);
        !waited.unwrap_or_else(PoisonError::into_inner).0.ending
    }

    /// Waits while the server is `NotAccepting`. Returns false if the server is stopped.
    fn wait_to_listen(&self) -> bool {
        let deaf = |state: &mut State| state.behaviour == Behaviour::NotAccepting && !state.ending;
        let waited = self.changed.wait_while(self.state(), deaf);
        !waited.unwrap_or_else(PoisonError::into_inner).ending
    }
}

impl Faulty {
    /// Starts a server on `address` in `host`.
    pub fn start(host: &Host, address: SocketAddrV4, protocol: Protocol) -> Result<Faulty> {
        let host = host.clone();
        let (shared, fillers) = (Arc::default(), Vec::new());
        let mut faulty = Faulty { host, address, protocol, shared, running: None, fillers };
        faulty.start_again()?;
        Ok(faulty)
    }

    pub fn address(&self) -> SocketAddrV4 {
        self.address
    }

    /// Stops the server: closes its port and resets the connections in the accept queue.
    pub fn stop(&mut self) -> Result<()> {
        let Some(running) = self.running.take() else { return Ok(()) };
        self.shared.change(|state| state.ending = true);
        let thread = match running {
            Running::Stream { listener, thread } => {
                drop(listener);
                // Connect to wake the thread from `accept`.
                let address = self.address.into();
                let woken = || TcpStream::connect_timeout(&address, FULL_AFTER).is_ok();
                let _ = self.host.enter(woken)?;
                thread
            }
            Running::Datagrams { thread } => thread,
        };
        self.fillers.clear();
        thread
            .join()
            .map_err(|_| LabError::Argument(format!("the server on {} panicked", self.address)))
    }

    /// Starts serving again, without a fault.
    pub fn start_again(&mut self) -> Result<()> {
        self.shared.change(|state| *state = State::default());
        let (shared, protocol) = (self.shared.clone(), self.protocol);
        let system = || LabError::system(self.address.to_string());
        let running = if protocol.is_datagrams() {
            let socket = self.host.enter(|| datagrams::open(self.address))?.map_err(system())?;
            let thread = std::thread::spawn(move || datagrams::serve(&socket, protocol, &shared));
            Running::Datagrams { thread }
        } else {
            let listener = self.host.enter(|| listen(self.address))?.map_err(system())?;
            let inside = listener.try_clone().map_err(system())?;
            let thread = std::thread::spawn(move || accept(&inside, protocol, &shared));
            Running::Stream { listener, thread }
        };
        self.running = Some(running);
        Ok(())
    }

    /// Sets the behaviour for new requests. Requests in progress are not affected.
    pub fn set_behaviour(&mut self, behaviour: Behaviour) -> Result<()> {
        self.shared.change(|state| state.behaviour = behaviour);
        let Some(Running::Stream { listener, .. }) = &self.running else { return Ok(()) };
        let queue = |length| {
            let listened = SockRef::from(listener).listen(length);
            listened.map_err(LabError::system(self.address.to_string()))
        };
        if behaviour != Behaviour::NotAccepting {
            queue(BACKLOG)?;
            self.fillers.clear();
            return Ok(());
        }
        queue(0)?;
        let address = self.address.into();
        let fillers = self.host.enter(|| -> Vec<TcpStream> {
            let connect = || TcpStream::connect_timeout(&address, FULL_AFTER).ok();
            std::iter::from_fn(connect).take(FILLERS_MAX).collect()
        })?;
        if fillers.len() == FILLERS_MAX {
            return Err(LabError::Argument(format!("cannot fill the accept queue of {address}")));
        }
        self.fillers = fillers;
        Ok(())
    }
}

impl Drop for Faulty {
    fn drop(&mut self) {
        // If stopping fails, the thread ends with the process.
        let _ = self.stop();
    }
}

fn listen(address: SocketAddrV4) -> std::io::Result<TcpListener> {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

fn accept(listener: &TcpListener, protocol: Protocol, shared: &Arc<Shared>) {
    loop {
        let accepted = listener.accept();
        let state = *shared.state();
        if state.ending {
            return;
        }
        if let Ok((stream, _)) = accepted {
            // Connection errors, such as a checker that disconnects, are ignored.
            let (shared, behaviour) = (shared.clone(), state.behaviour);
            std::thread::spawn(move || {
                let _ = connection::serve(stream, protocol, behaviour, &shared);
            });
        }
        if !shared.wait_to_listen() {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
