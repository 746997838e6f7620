//! Clients with a thousand addresses, as those behind a router have.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::errno::Errno;
use nix::sys::epoll::{Epoll, EpollEvent, EpollFlags};
use nix::sys::socket::{MsgFlags, recv, setsockopt, sockopt};
use nix::time::ClockId;
use socket2::{Domain, Socket, Type};

use super::{Tally, Work, Worker, address, pin};
use crate::wait::clock_ns;
use crate::{Host, Result, now_ns};

const ADDRESSES: u64 = 1000;

/// A request that needs a second SYN takes at least this long.
const SLOW_NS: u64 = 900_000_000;
const GIVES_UP_AFTER_NS: u64 = 5_000_000_000;
const SWEEP_INTERVAL_NS: u64 = 100_000_000;

/// With more connections, a new request fails at once. The servers need descriptors too.
const OPEN_MAX: usize = 12_000;

/// The most connections that are begun before replies are read again.
const BATCH: usize = 64;

#[derive(Clone, Copy, Debug)]
pub enum Pace {
    /// New connections a second, however slow the replies are.
    Rate(u64),
    /// This many connections at a time.
    AtOnce(u64),
}

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub to: SocketAddr,
    pub work: Work,
    pub pace: Pace,
    /// Whether the thread runs on [one CPU](pin).
    pub is_pinned: bool,
}

/// Running clients. Their host needs [`add_client_addresses`](super::add_client_addresses).
#[derive(Debug)]
pub struct Clients(Worker<Tally>);

impl Clients {
    pub fn start(host: &Host, plan: Plan) -> Result<Clients> {
        let work = move |epoll, stop: &AtomicBool| {
            plan.is_pinned.then(|| pin(0)).transpose()?;
            let open = BTreeMap::new();
            let tally = Tally::new(now_ns());
            let buffer = vec![0; 1 << 18];
            Ok(Run { plan, epoll, open, tally, buffer, begun: 0, is_ending: false }.run(stop))
        };
        Worker::spawn(host, "load-clients", work).map(Clients)
    }

    /// Begins no more requests, and waits for those that are under way.
    pub fn finish(self) -> Result<Tally> {
        self.0.finish()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Connecting,
    Asked,
    Answered,
}

struct Connection {
    socket: Socket,
    step: Step,
    /// When its last request began.
    begun_ns: u64,
}

impl Connection {
    fn ask(&mut self, work: Work) -> io::Result<()> {
        self.socket.send(&[work as u8]).map(|_| self.step = Step::Asked)
    }
}

struct Run {
    plan: Plan,
    epoll: Epoll,
    /// By descriptor.
    open: BTreeMap<u64, Connection>,
    tally: Tally,
    buffer: Vec<u8>,
    /// The number of connections so far.
    begun: u64,
    is_ending: bool,
}

impl Run {
    fn run(mut self, stop: &AtomicBool) -> Tally {
        let mut events = [EpollEvent::empty(); 256];
        let start_ns = now_ns();
        let mut swept_ns = start_ns;
        while !(self.is_ending && self.open.is_empty()) {
            self.is_ending = stop.load(Ordering::Relaxed);
            let now = now_ns();
            let due = match self.plan.pace {
                _ if self.is_ending => 0,
                Pace::Rate(rate) => ((now - start_ns) * rate / 1_000_000_000) - self.begun,
                Pace::AtOnce(count) if self.plan.work == Work::Session => count - self.begun,
                Pace::AtOnce(count) => count - self.open.len() as u64,
            };
            for _ in (0..due).take(BATCH) {
                self.begun += 1;
                if let Err(error) = self.connect(now) {
                    // A reset during the handshake is reported as a refusal.
                    self.tally.count_failure(now, error.kind() == ErrorKind::ConnectionReset);
                }
            }
            let wait_ms: u8 = if due > BATCH as u64 { 0 } else { 2 };
            let ready = self.epoll.wait(&mut events, wait_ms).unwrap_or(0);
            for token in events[..ready].iter().map(EpollEvent::data) {
                if !self.handle(token).unwrap_or(false) {
                    self.close(token);
                }
            }
            if now - swept_ns >= SWEEP_INTERVAL_NS {
                swept_ns = now;
                self.sweep();
            }
        }
        self.tally.cpu_ns = clock_ns(ClockId::CLOCK_THREAD_CPUTIME_ID);
        self.tally
    }

    fn connect(&mut self, now: u64) -> io::Result<()> {
        if self.open.len() >= OPEN_MAX {
            return Err(Errno::EMFILE.into());
        }
        let Plan { to, work, .. } = self.plan;
        let socket = Socket::new(Domain::for_address(to), Type::STREAM.nonblocking(), None)?;
        setsockopt(&socket, sockopt::IpBindAddressNoPort, &true)?;
        if to.is_ipv6() {
            socket.set_freebind_v6(true)?;
        }
        let from = address(to.ip(), 64, (1 + self.begun % ADDRESSES) as u16);
        socket.bind(&SocketAddr::new(from, 0).into())?;
        // The first write has the error, if there is one.
        let _in_progress = socket.connect(&to.into());
        let mut connection = Connection { socket, step: Step::Connecting, begun_ns: now };
        // Between namespaces, the handshake is usually complete by now.
        let awaited = match connection.ask(work) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => EpollFlags::EPOLLOUT,
            asked => asked.map(|()| EpollFlags::EPOLLIN)?,
        };
        let token = connection.socket.as_raw_fd() as u64;
        self.epoll.add(&connection.socket, EpollEvent::new(awaited, token))?;
        self.open.insert(token, connection);
        Ok(())
    }

    /// Returns whether the connection stays open.
    fn handle(&mut self, token: u64) -> io::Result<bool> {
        let work = self.plan.work;
        let Some(connection) = self.open.get_mut(&token) else { return Ok(true) };
        if connection.step == Step::Connecting {
            connection.ask(work)?;
            let mut readable = EpollEvent::new(EpollFlags::EPOLLIN, token);
            self.epoll.modify(&connection.socket, &mut readable)?;
            return Ok(true);
        }
        // The flag discards the data, without copying it.
        match recv(connection.socket.as_raw_fd(), &mut self.buffer, MsgFlags::MSG_TRUNC) {
            Ok(length @ 1..) => self.tally.bytes += length as u64,
            other => return Ok(other == Err(Errno::EAGAIN)),
        }
        let now = now_ns();
        if !self.is_ending {
            self.tally.note_reply(now);
        }
        let begun_ns = std::mem::replace(&mut connection.begun_ns, now);
        if std::mem::replace(&mut connection.step, Step::Answered) == Step::Asked {
            self.tally.count(begun_ns).slow += u64::from(now - begun_ns >= SLOW_NS);
        }
        match work {
            Work::ServerCloses | Work::Session => Ok(true),
            Work::KeepAlive if !self.is_ending => connection.ask(work).map(|()| true),
            Work::Download => Ok(!self.is_ending),
            Work::ClientCloses | Work::KeepAlive => Ok(false),
        }
    }

    /// Closes a connection. That is a failure if a reply is due, or if it is a session.
    fn close(&mut self, token: u64) {
        let Some(Connection { step, begun_ns, .. }) = self.open.remove(&token) else { return };
        if step != Step::Answered || self.plan.work == Work::Session {
            self.tally.count_failure(begun_ns, step != Step::Connecting);
        }
    }

    /// Gives up old requests, and sends the sessions' next ones.
    fn sweep(&mut self) {
        let work = self.plan.work;
        let now = now_ns();
        let is_idle = |it: &Connection| work == Work::Session && it.step == Step::Answered;
        self.open.retain(|_, connection| !(self.is_ending && is_idle(connection)));
        let mut over = Vec::new();
        for (token, connection) in &mut self.open {
            let is_old = now - connection.begun_ns > GIVES_UP_AFTER_NS;
            if is_old || (is_idle(connection) && connection.ask(work).is_err()) {
                over.push(*token);
            }
        }
        over.into_iter().for_each(|token| self.close(token));
    }
}
