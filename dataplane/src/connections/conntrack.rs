//! Reads the conntrack table, mainly for nftables: counts each real server's connections, and
//! deletes [stale flows](Flow::is_stale). A thread of its own does that, because a large table takes
//! seconds to read, and a takeover must not wait for it.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use leasehold_dataplane_core::service::{Flow, FlowState, Key, Loads, Table};
use leasehold_dataplane_core::tickle::ClientConnection;
use leasehold_model::Protocol;
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP};
use netlink_packet_netfilter::conntrack::{
    ConntrackAttribute, ConntrackMessage, IPTuple, ProtoInfo, ProtoInfoTCP, ProtoTuple, Status,
    Tuple,
};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
};
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_NETFILTER;
use tokio::sync::{Notify, watch};

use crate::host::sysctl::conntrack_usage;
use crate::netlink::netfilter::request;

const SEARCH_INTERVAL: Duration = Duration::from_secs(2);
/// Periodic searches use at most `1 / SEARCH_SHARE` of a processor.
const SEARCH_SHARE: u32 = 100;

/// The thread ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Conntrack {
    table: watch::Sender<Table>,
    search_now: mpsc::SyncSender<()>,
    loads: watch::Receiver<Loads>,
    ended: mpsc::Receiver<Vec<ClientConnection>>,
    /// Signalled when there is something to [take](Self::take_ended).
    pub(crate) has_ended: Arc<Notify>,
}

impl Conntrack {
    pub(crate) fn spawn() -> io::Result<Self> {
        let (table, tables) = watch::channel(Table::new());
        let (found, loads) = watch::channel(Loads::default());
        let (search_now, requests) = mpsc::sync_channel(1);
        let (sender, ended) = mpsc::sync_channel(1);
        let has_ended = Arc::new(Notify::new());
        let signal = has_ended.clone();
        let report = move |connections| {
            if sender.send(connections).is_ok() {
                signal.notify_one();
            }
        };
        std::thread::Builder::new()
            .name("conntrack".to_owned())
            .spawn(move || run(&tables, &requests, &found, report))?;
        Ok(Self { table, search_now, loads, ended, has_ended })
    }

    /// Call this after the kernel has got `table`.
    pub(crate) fn handle_table(&self, table: Table) {
        let has_udp = |table: &Table| {
            table.keys().any(|key| !matches!(key, Key::Address { protocol: Protocol::Tcp, .. }))
        };
        let before = self.table.send_replace(table);
        let table = self.table.borrow();
        let has_changed_quiescent = table.iter().any(|(key, service)| {
            !service.quiescent.is_empty()
                && before.get(key).is_none_or(|was| was.quiescent != service.quiescent)
        });
        if has_changed_quiescent || has_udp(&before) || has_udp(&table) {
            // If the channel is full, a search is due anyway.
            let _ = self.search_now.try_send(());
        }
    }

    /// The TCP connections whose entries were deleted since the last call.
    pub(crate) fn take_ended(&self) -> Vec<ClientConnection> {
        self.ended.try_iter().flatten().collect()
    }

    /// The open connections at the last search.
    pub(crate) fn loads(&self) -> Loads {
        self.loads.borrow().clone()
    }
}

fn run(
    table: &watch::Receiver<Table>,
    requests: &mpsc::Receiver<()>,
    found: &watch::Sender<Loads>,
    report_ended: impl Fn(Vec<ClientConnection>),
) {
    let mut before = Table::new();
    let mut pause = SEARCH_INTERVAL;
    let mut is_logged = false;
    while requests.recv_timeout(pause) != Err(RecvTimeoutError::Disconnected) {
        let begun = Instant::now();
        let current = table.borrow().clone();
        let mut ended = Vec::new();
        let result = search(table, &before, &mut ended);
        if !ended.is_empty() {
            report_ended(ended);
        }
        pause = SEARCH_INTERVAL.max(begun.elapsed() * SEARCH_SHARE);
        match result {
            Ok(loads) => {
                found.send_replace(Loads { search_interval: pause, ..loads });
                (before, is_logged) = (current, false);
            }
            Err(_) if is_logged => {}
            Err(error) => {
                tracing::warn!(%error, "cannot search the conntrack table, so clients may stay with a dead real server");
                found.send_modify(|loads| loads.search_interval = Duration::MAX);
                is_logged = true;
            }
        }
    }
}

/// Judges each flow by the newest table, because a real server may come up meanwhile.
fn search(
    table: &watch::Receiver<Table>,
    before: &Table,
    ended: &mut Vec<ClientConnection>,
) -> io::Result<Loads> {
    let mut loads = Loads::default();
    if table.borrow().is_empty() && before.is_empty() {
        return Ok(loads);
    }
    let writer = Socket::new(NETLINK_NETFILTER)?;
    dump(Vec::new(), |flow, header, entry| {
        if let Some(server) = flow.real_server(&table.borrow()) {
            if entry.iter().any(has_reply) {
                loads.replied.insert(server.0);
            }
            let load = loads.by_server.entry(server).or_default();
            if flow.protocol == Protocol::Tcp && flow.state == FlowState::Established {
                load.active += 1;
            } else {
                load.inactive += 1;
            }
        }
        if flow.is_stale(&table.borrow(), before) {
            ended.extend(flow.waiting_client());
            delete(&writer, header, entry)?;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(loads)
}

/// Deletes the entries that have one of `addresses`, before or after their translation.
pub(crate) fn delete_all(addresses: &BTreeSet<IpAddr>) -> io::Result<()> {
    use ConntrackAttribute::{CtaTupleOrig, CtaTupleReply};
    use IPTuple::{DestinationAddress, SourceAddress};
    if conntrack_usage().is_none_or(|(entries, _)| entries == 0) {
        return Ok(());
    }
    let has_address = |attribute: &ConntrackAttribute| {
        let (CtaTupleOrig(tuple) | CtaTupleReply(tuple)) = attribute else { return false };
        let [Tuple::Ip(ends), ..] = &tuple[..] else { return false };
        ends.iter().any(|end| {
            matches!(end, SourceAddress(own) | DestinationAddress(own) if addresses.contains(own))
        })
    };
    let writer = Socket::new(NETLINK_NETFILTER)?;
    dump_entries(Vec::new(), |header, entry| {
        if entry.iter().any(has_address) {
            delete(&writer, header, entry)?;
        }
        Ok(ControlFlow::Continue(()))
    })
}

/// The whole entry includes its zone and its id, which a newer flow does not match.
fn delete(
    writer: &Socket,
    header: NetfilterHeader,
    entry: Vec<ConntrackAttribute>,
) -> io::Result<()> {
    let delete = NetfilterMessage::new(header, ConntrackMessage::Delete(entry));
    match request(writer, delete, NLM_F_ACK, |reply| reply.and(Ok(ControlFlow::Continue(())))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Passes the flows to `each`, until that breaks off. Newer kernels spare us those that are not
/// translated.
pub(crate) fn read(mut each: impl FnMut(Flow) -> io::Result<ControlFlow<()>>) -> io::Result<()> {
    dump(vec![ConntrackAttribute::CtaStatus(Status::DstNat)], |flow, _, _| each(flow))
}

fn dump(
    filter: Vec<ConntrackAttribute>,
    mut each: impl FnMut(Flow, NetfilterHeader, Vec<ConntrackAttribute>) -> io::Result<ControlFlow<()>>,
) -> io::Result<()> {
    dump_entries(filter, |header, entry| match flow(&entry) {
        Some(flow) => each(flow, header, entry),
        None => Ok(ControlFlow::Continue(())),
    })
}

fn dump_entries(
    filter: Vec<ConntrackAttribute>,
    mut each: impl FnMut(NetfilterHeader, Vec<ConntrackAttribute>) -> io::Result<ControlFlow<()>>,
) -> io::Result<()> {
    let all_families = NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, 0);
    let dump = NetfilterMessage::new(all_families, ConntrackMessage::Get(filter));
    request(&Socket::new(NETLINK_NETFILTER)?, dump, NLM_F_DUMP, |message| {
        let message = message?;
        if let NetfilterMessageInner::Conntrack(ConntrackMessage::New(entry)) = message.inner {
            return each(message.header, entry);
        }
        Ok(ControlFlow::Continue(()))
    })
}

fn has_reply(attribute: &ConntrackAttribute) -> bool {
    matches!(attribute, ConntrackAttribute::CtaStatus(status) if status.contains(Status::SeenReply))
}

/// The state of a TCP entry, by its `TCP_CONNTRACK_*` number.
fn tcp_state(attribute: &ConntrackAttribute) -> Option<FlowState> {
    let ConntrackAttribute::CtaProtoInfo(info) = attribute else { return None };
    let [ProtoInfo::TCP(tcp)] = &info[..] else { return None };
    tcp.iter().find_map(|field| {
        let ProtoInfoTCP::State(number) = field else { return None };
        Some(match number {
            1 => FlowState::Unanswered,
            2 => FlowState::Opening,
            3 => FlowState::Established,
            4 | 5 => FlowState::HalfClosed,
            _ => FlowState::Closed,
        })
    })
}

fn flow(entry: &[ConntrackAttribute]) -> Option<Flow> {
    use ConntrackAttribute::{CtaTupleOrig, CtaTupleReply};
    let [CtaTupleOrig(original), CtaTupleReply(reply), ..] = entry else { return None };
    let (protocol, client, destination) = parse(original)?;
    let (_, translated, _) = parse(reply)?;
    let state = entry.iter().find_map(tcp_state).unwrap_or(FlowState::Established);
    Some(Flow { protocol, state, client, destination, translated })
}

/// Protocol, source and destination. The patterns have the order in which the kernel writes the
/// attributes.
fn parse(tuple: &[Tuple]) -> Option<(Protocol, SocketAddr, SocketAddr)> {
    use IPTuple::{DestinationAddress, SourceAddress};
    use ProtoTuple::{DestinationPort, SourcePort};
    let [Tuple::Ip(addresses), Tuple::Proto(ports), ..] = tuple else { return None };
    let [SourceAddress(from), DestinationAddress(to), ..] = addresses[..] else { return None };
    let [ProtoTuple::Protocol(protocol), SourcePort(from_port), DestinationPort(to_port), ..] =
        ports[..]
    else {
        return None;
    };
    let protocol = match i32::from(u8::from(protocol)) {
        libc::IPPROTO_TCP => Protocol::Tcp,
        libc::IPPROTO_UDP => Protocol::Udp,
        libc::IPPROTO_SCTP => Protocol::Sctp,
        _ => return None,
    };
    Some((protocol, (from, from_port).into(), (to, to_port).into()))
}
