//! Deletes the conntrack entries of [stale UDP flows](UdpFlow::is_stale). A thread of its own does
//! that, because a large table takes seconds to read, and a takeover must not wait for it.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use leasehold_dataplane_core::service::{Key, Table, UdpFlow, unservable};
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_netfilter::conntrack::{
    ConntrackAttribute, ConntrackMessage, IPTuple, ProtoTuple, Protocol, Tuple,
};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
};
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_NETFILTER;
use tokio::sync::watch;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The thread starts with the first UDP service, and ends when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct UdpFlowCleaner(Option<watch::Sender<Table>>);

impl UdpFlowCleaner {
    /// Call this after the kernel has got `table`.
    pub(crate) fn clean(&mut self, table: &Table) {
        let served = table.iter().filter(|(key, service)| {
            matches!(key, Key::Address { protocol: leasehold_model::Protocol::Udp, .. })
                && unservable(key, service).is_none()
        });
        let served: Table = served.map(|(key, service)| (*key, service.clone())).collect();
        if self.0.is_none() && !served.is_empty() {
            self.0 = spawn().inspect_err(warn).ok();
        }
        if let Some(thread) = &self.0 {
            thread.send_replace(served);
        }
    }
}

fn spawn() -> io::Result<watch::Sender<Table>> {
    let (sender, mut table) = watch::channel(Table::new());
    std::thread::Builder::new().name("conntrack".to_owned()).spawn(move || {
        while futures::executor::block_on(table.changed()).is_ok() {
            let mut result = delete_stale(&table).inspect_err(warn);
            while result.is_err() && table.has_changed().is_ok() {
                std::thread::sleep(RETRY_INTERVAL);
                result = delete_stale(&table);
            }
        }
    })?;
    Ok(sender)
}

fn warn(error: &io::Error) {
    tracing::warn!(%error, "cannot delete conntrack entries, so UDP clients may stay with a dead real server");
}

/// Judges each flow by the newest table, because a real server may come up meanwhile.
fn delete_stale(table: &watch::Receiver<Table>) -> io::Result<()> {
    if table.borrow().is_empty() {
        return Ok(());
    }
    let (reader, writer) = (Socket::new(NETLINK_NETFILTER)?, Socket::new(NETLINK_NETFILTER)?);
    let all_families = NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, 0);
    let dump = NetfilterMessage::new(all_families, ConntrackMessage::Get(Vec::new()));
    request(&reader, dump, NLM_F_DUMP, |message| {
        let NetfilterMessageInner::Conntrack(ConntrackMessage::New(entry)) = message.inner else {
            return Ok(());
        };
        if !udp_flow(&entry).is_some_and(|flow| flow.is_stale(&table.borrow())) {
            return Ok(());
        }
        // The whole entry includes its zone and its id, which a newer flow does not match.
        let delete = NetfilterMessage::new(message.header, ConntrackMessage::Delete(entry));
        match request(&writer, delete, NLM_F_ACK, |_| Ok(())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    })
}

fn udp_flow(entry: &[ConntrackAttribute]) -> Option<UdpFlow> {
    use ConntrackAttribute::{CtaTupleOrig, CtaTupleReply};
    let [CtaTupleOrig(original), CtaTupleReply(reply), ..] = entry else { return None };
    Some(UdpFlow { destination: udp_addresses(original)?.1, translated: udp_addresses(reply)?.0 })
}

/// Source and destination. The patterns have the order in which the kernel writes the attributes.
fn udp_addresses(tuple: &[Tuple]) -> Option<(SocketAddr, SocketAddr)> {
    use IPTuple::{DestinationAddress, SourceAddress};
    use ProtoTuple::{DestinationPort, SourcePort};
    let [Tuple::Ip(addresses), Tuple::Proto(ports), ..] = tuple else { return None };
    let [SourceAddress(from), DestinationAddress(to), ..] = addresses[..] else { return None };
    let [ProtoTuple::Protocol(Protocol::Udp), SourcePort(from_port), DestinationPort(to_port), ..] =
        ports[..]
    else {
        return None;
    };
    Some(((from, from_port).into(), (to, to_port).into()))
}

/// Sends `message`, and passes each reply to `handle` until the kernel is done.
fn request(
    socket: &Socket,
    message: NetfilterMessage,
    flags: u16,
    mut handle: impl FnMut(NetfilterMessage) -> io::Result<()>,
) -> io::Result<()> {
    let mut message = NetlinkMessage::from(message);
    message.header.flags = NLM_F_REQUEST | flags;
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    socket.send(&bytes, 0)?;
    loop {
        let (datagram, _) = socket.recv_from_full()?;
        let mut rest = datagram.as_slice();
        while !rest.is_empty() {
            let reply = NetlinkMessage::deserialize(rest).map_err(io::Error::other)?;
            rest = rest.get(reply.header.length as usize..).unwrap_or_default();
            if let NetlinkPayload::Error(error) = &reply.payload
                && error.code.is_some()
            {
                return Err(error.to_io());
            }
            let NetlinkPayload::InnerMessage(inner) = reply.payload else { return Ok(()) };
            handle(inner)?;
        }
    }
}
