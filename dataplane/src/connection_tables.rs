//! Answers questions about balanced connections that the counters can't, from the connection table of
//! IPVS or conntrack. All calls block.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use leasehold_dataplane_core::handshakes::StuckHandshake;
use leasehold_dataplane_core::open_connections::{Destination, Phase, TcpEntry};
use leasehold_dataplane_core::service::FlowState;
use leasehold_ipvs::{Client, Connection, Kind, TcpState, connections};
use leasehold_model::Protocol;
use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_netfilter::conntrack::ConntrackMessage;
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
};
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_NETFILTER;

use crate::conntrack::flow;
use crate::netfilter::request;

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
    let mut client = Path::new("/proc/net/ip_vs").exists().then(Client::open)?.ok()?;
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

/// Counts the open TCP connections of a real server in IPVS.
///
/// # Errors
/// If the table can't be read.
pub fn open_in_ipvs(destination: &Destination) -> io::Result<u64> {
    let timeouts = Client::open().and_then(|mut client| client.timeouts());
    let after_fin = timeouts.map_err(io::Error::other)?.tcp_fin.unwrap_or_default();
    let mut open = 0;
    for connection in connections()? {
        let Connection { kind, service, real, expires, .. } = connection?;
        let Kind::Tcp(state) = kind else { continue };
        let phase = match state {
            TcpState::Established => Phase::Established,
            TcpState::CloseWait => Phase::HalfClosed,
            TcpState::FinWait => Phase::MaybeClosed {
                idle: Duration::from_secs(after_fin.saturating_sub(expires).into()),
            },
            TcpState::SynSent
            | TcpState::SynReceived
            | TcpState::SynAck
            | TcpState::LastAck
            | TcpState::TimeWait
            | TcpState::Close => Phase::Other,
        };
        open += u64::from(destination.is_kept_busy_by(&TcpEntry { service, real, phase }));
    }
    Ok(open)
}

/// Counts the open TCP connections of a real server in conntrack, which nftables uses.
///
/// # Errors
/// If the table can't be read.
pub fn open_in_conntrack(destination: &Destination) -> io::Result<u64> {
    let mut open = 0;
    let all_families = NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, 0);
    let dump = NetfilterMessage::new(all_families, ConntrackMessage::Get(Vec::new()));
    request(&Socket::new(NETLINK_NETFILTER)?, dump, NLM_F_DUMP, |message| {
        if let NetfilterMessageInner::Conntrack(ConntrackMessage::New(entry)) = message?.inner
            && let Some(flow) = flow(&entry).filter(|flow| flow.protocol == Protocol::Tcp)
        {
            let phase = match flow.state {
                FlowState::Established => Phase::Established,
                FlowState::HalfClosed => Phase::HalfClosed,
                FlowState::Unanswered | FlowState::Opening | FlowState::Closed => Phase::Other,
            };
            let entry = TcpEntry { service: flow.destination, real: flow.translated, phase };
            open += u64::from(destination.is_kept_busy_by(&entry));
        }
        Ok(())
    })?;
    Ok(open)
}
