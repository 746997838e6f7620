//! A client that ignores gratuitous ARP and always sends to the same director's MAC address.
//!
//! When its flows get no reply, the client keeps sending on them, and also opens a new flow
//! periodically. Flows are therefore open soon after the director takes the VIP, and stay open
//! after the director loses the VIP.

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

/// A new flow is opened when both the last reply and the last attempt to connect are this old.
const RECONNECT_AFTER_NS: u64 = 300_000_000;

/// The most established flows to keep per service. Beyond that, the oldest is closed.
const FLOWS_MAX: usize = 2;

/// The most reads from one socket per tick.
const READS_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Client {
    /// The send time of each service's latest reply.
    answered_ns: Vec<(Service, Arc<AtomicU64>)>,
    _ticker: Ticker,
    _host: Host,
}

/// The flows to one service.
struct FlowsTo {
    service: Service,
    answered: VecDeque<Socket>,
    /// The newest flow, until it gets its first reply.
    attempt: Option<Socket>,
    attempted_ns: u64,
    answered_ns: Arc<AtomicU64>,
}

impl Client {
    /// Starts a client in `host`, whose eth0 must be on the same link as `director`.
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

    /// The services that have sent no reply since `from_ns`.
    pub(super) fn unanswered_since(&self, from_ns: u64) -> Vec<Service> {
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
        if now_ns() > last_ns + RECONNECT_AFTER_NS {
            self.attempted_ns = now_ns();
            self.attempt = connect(self.service.transport, self.service.address).ok();
        }
    }
}

/// Sends the current time, and returns the newest timestamp received on the socket.
fn exchange(mut socket: &Socket) -> Option<u64> {
    // Ignore errors: refused and reset connections are normal during a takeover.
    let _ = socket.send_with_flags(&stamp::of(now_ns()), nix::libc::MSG_NOSIGNAL);
    let mut buffer = [0; 4096];
    let next = |_| {
        let length = socket.read(&mut buffer).ok()?;
        stamp::newest(&buffer[..length])
    };
    (0..READS_MAX).map_while(next).max()
}

/// Starts a non-blocking connect, without waiting for the handshake.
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
