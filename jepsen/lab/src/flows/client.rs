//! A client that ignores announcements: it sends to one director's MAC address for good.
//!
//! It keeps sending on flows that get no answer, and begins a new flow beside them now and then.
//! So it has open flows with its director soon after that takes the VIP, and still has them when
//! the director has lost it.

use std::collections::VecDeque;
use std::io::Read;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use super::ticker::Ticker;
use super::{Service, Transport, stamp};
use crate::{Host, Mac, Result, now_ns};

/// A new flow begins when a service has been silent for so long, since the last one began too.
const SILENCE_NS: u64 = 300_000_000;

/// Beyond so many flows to a service that were once answered, the oldest is closed.
const FLOWS_MAX: usize = 2;

/// Reads from one socket in a tick.
const READS_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Client {
    /// For each service, when its latest answer was sent.
    answered_ns: Vec<(Service, Arc<AtomicU64>)>,
    _ticker: Ticker,
    _host: Host,
}

/// The flows to one service.
struct FlowsTo {
    service: Service,
    answered: VecDeque<Socket>,
    /// The newest flow, until its first answer.
    attempt: Option<Socket>,
    attempted_ns: u64,
    answered_ns: Arc<AtomicU64>,
}

impl Client {
    /// `host` has the interface eth0 on the link of `director`.
    pub(super) fn start(host: Host, director: Mac, services: &[Service]) -> Result<Client> {
        let entry = |service: &Service| {
            let vip = service.address.ip();
            format!("neigh replace {vip} lladdr {director} dev eth0 nud permanent")
        };
        host.ip_batch(&services.iter().map(entry).collect::<Vec<_>>())?;
        let mut all: Vec<FlowsTo> = services.iter().copied().map(FlowsTo::new).collect();
        let answered_ns =
            all.iter().map(|flows| (flows.service, Arc::clone(&flows.answered_ns))).collect();
        let _ticker = Ticker::start(&host, move || all.iter_mut().for_each(FlowsTo::tick))?;
        Ok(Client { answered_ns, _ticker, _host: host })
    }

    /// The services that have sent no answer since `from_ns`.
    pub(super) fn silent_since(&self, from_ns: u64) -> Vec<Service> {
        let all = self.answered_ns.iter();
        all.filter(|(_, at_ns)| at_ns.load(Ordering::Relaxed) < from_ns)
            .map(|(service, _)| *service)
            .collect()
    }
}

impl FlowsTo {
    fn new(service: Service) -> FlowsTo {
        let (answered, answered_ns) = (VecDeque::new(), Arc::default());
        FlowsTo { service, answered, attempt: None, attempted_ns: 0, answered_ns }
    }

    fn tick(&mut self) {
        let mut newest_ns = self.answered.iter().filter_map(exchange).max();
        if let Some(first_ns) = self.attempt.as_ref().and_then(exchange) {
            newest_ns = newest_ns.max(Some(first_ns));
            self.answered.extend(self.attempt.take());
            self.answered.drain(..self.answered.len().saturating_sub(FLOWS_MAX));
        }
        self.answered_ns.fetch_max(newest_ns.unwrap_or(0), Ordering::Relaxed);
        let last_ns = self.answered_ns.load(Ordering::Relaxed).max(self.attempted_ns);
        if now_ns() > last_ns + SILENCE_NS {
            self.attempted_ns = now_ns();
            self.attempt = connect(self.service.transport, self.service.address).ok();
        }
    }
}

/// Sends a stamp, and returns the newest that has arrived.
fn exchange(mut socket: &Socket) -> Option<u64> {
    // Refusals and resets are what a client gets around a takeover.
    let _ = socket.send_with_flags(&stamp::of(now_ns()), nix::libc::MSG_NOSIGNAL);
    let mut buffer = [0; 4096];
    let next = |_| {
        let length = socket.read(&mut buffer).ok()?;
        stamp::newest(&buffer[..length])
    };
    (0..READS_MAX).map_while(next).max()
}

/// Returns before the handshake is done.
fn connect(transport: Transport, address: SocketAddr) -> std::io::Result<Socket> {
    let kind = match transport {
        Transport::Tcp => Type::STREAM,
        Transport::Udp => Type::DGRAM,
    };
    let socket = Socket::new(Domain::for_address(address), kind.nonblocking(), None)?;
    if transport == Transport::Tcp {
        socket.set_tcp_nodelay(true)?;
        socket.set_linger(Some(Duration::ZERO))?;
    }
    match socket.connect(&address.into()) {
        Err(error) if error.raw_os_error() != Some(nix::libc::EINPROGRESS) => Err(error),
        Ok(()) | Err(_) => Ok(socket),
    }
}
