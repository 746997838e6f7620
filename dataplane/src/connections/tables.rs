//! Reads the table of IPVS or conntrack, for what has no records. All calls block.

use std::io;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use leasehold_dataplane_core::handshakes::StuckHandshake;
use leasehold_dataplane_core::service::{Flow, FlowState};
use leasehold_ipvs::{Client, Connection, Kind, TcpState, connections};
use leasehold_model::{Dataplane, Protocol};

use crate::connections::conntrack::{self, Filter};
use crate::host::ipvs_module;

/// IPVS keeps an entry for 60 s after a SYN, so such an entry has had no packet for 2 s.
const STUCK_EXPIRES_S: u32 = 58;
/// A takeover may have to wait for this read.
const SAMPLE_FOR: Duration = Duration::from_millis(10);
const MIN_SAMPLE: usize = 256;

/// How full the connection table of IPVS is.
#[derive(Clone, Copy, Debug)]
pub struct Occupancy {
    pub entries: u64,
    pub buckets: u32,
}

/// `None` if IPVS is not loaded, or can't be read. This does not load it.
#[must_use]
pub fn ipvs_occupancy() -> Option<Occupancy> {
    let mut client = ipvs_module::is_loaded().then(Client::open)?.ok()?;
    let servers = client.table().ok()?.into_iter().flat_map(|(_, servers)| servers);
    let entries = servers.flat_map(|server| [server.active, server.inactive]).map(u64::from).sum();
    Some(Occupancy { entries, buckets: client.info().ok()?.table_size })
}

/// The stuck handshakes in the first part of the IPVS table, which is in the order of a hash.
#[must_use]
pub fn stuck_handshakes() -> Vec<StuckHandshake> {
    let begun = Instant::now();
    let entries = connections().into_iter().flatten().map_while(Result::ok).enumerate();
    let sample = entries.take_while(|(nth, _)| *nth < MIN_SAMPLE || begun.elapsed() < SAMPLE_FOR);
    let stuck = sample.filter_map(|(_, Connection { kind, service, real, expires, .. })| {
        (kind == Kind::Tcp(TcpState::SynReceived) && expires <= STUCK_EXPIRES_S)
            .then_some(StuckHandshake { service, real: real.ip() })
    });
    stuck.collect()
}

/// Where the kernel keeps the balanced connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionTable {
    Ipvs,
    /// The table of the nftables balancer.
    Conntrack,
}

impl ConnectionTable {
    #[must_use]
    pub fn of(dataplane: Dataplane) -> Self {
        if dataplane != Dataplane::Nftables && ipvs_module::is_loaded() {
            Self::Ipvs
        } else {
            Self::Conntrack
        }
    }

    /// Passes each flow to `each`, until that breaks off.
    ///
    /// # Errors
    /// If the table can't be read `within` that time.
    pub fn read(
        self,
        within: Duration,
        mut each: impl FnMut(Flow) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let begun = Instant::now();
        let mut each = |flow| {
            if begun.elapsed() > within {
                return Err(io::ErrorKind::TimedOut.into());
            }
            Ok(each(flow))
        };
        match self {
            Self::Ipvs => read_ipvs(each),
            Self::Conntrack => {
                conntrack::read(Filter::All, |entry, _| each(entry.flow())).map(drop)
            }
        }
    }
}

fn read_ipvs(mut each: impl FnMut(Flow) -> io::Result<ControlFlow<()>>) -> io::Result<()> {
    let timeouts = Client::open().and_then(|mut client| client.timeouts());
    let after_fin = timeouts.map_err(io::Error::other)?.tcp_fin.unwrap_or_default();
    for connection in connections()? {
        let Connection { kind, client, service, real, expires } = connection?;
        let (protocol, state) = match kind {
            Kind::Template(_) => continue,
            Kind::Udp => (Protocol::Udp, FlowState::Established),
            Kind::Tcp(state) => {
                (Protocol::Tcp, tcp_state(state, after_fin.saturating_sub(expires)))
            }
        };
        if each(Flow { protocol, state, client, destination: service, translated: real })?
            .is_break()
        {
            break;
        }
    }
    Ok(())
}

fn tcp_state(state: TcpState, seconds_since_fin: u32) -> FlowState {
    match state {
        TcpState::SynSent | TcpState::SynReceived | TcpState::SynAck => FlowState::Opening,
        TcpState::Established => FlowState::Established,
        TcpState::CloseWait => FlowState::HalfClosed,
        TcpState::FinWait => {
            FlowState::MaybeClosed { idle: Duration::from_secs(seconds_since_fin.into()) }
        }
        TcpState::TimeWait | TcpState::Close | TcpState::LastAck => FlowState::Closed,
    }
}
