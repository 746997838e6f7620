//! Reads the conntrack table, and deletes entries that were read. All calls block.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::ControlFlow;

use leasehold_dataplane_core::connection::{Kind, Record, State};
use leasehold_dataplane_core::service::{Flow, FlowState};
use leasehold_model::Protocol;
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP};
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_NETFILTER;

use crate::host::sysctl::conntrack_usage;
use crate::netlink::raw::{self, Reply, attribute, attributes};

/// The numbers of `linux/netfilter/nfnetlink_conntrack.h` and `nf_conntrack_common.h`.
pub(crate) mod number {
    pub(crate) const NEW: libc::c_int = 0x100;
    pub(crate) const GET: libc::c_int = 0x101;
    pub(crate) const DELETE: libc::c_int = 0x102;

    pub(crate) const ORIGINAL: u16 = 1;
    pub(crate) const REPLY: u16 = 2;
    pub(crate) const STATUS: u16 = 3;
    pub(crate) const PROTOCOL_INFO: u16 = 4;
    pub(crate) const SOURCE_NAT: u16 = 6;
    pub(crate) const TIMEOUT: u16 = 7;
    pub(crate) const DESTINATION_NAT: u16 = 13;
    pub(crate) const STATUS_MASK: u16 = 26;

    /// The parts of a tuple.
    pub(crate) const ADDRESSES: u16 = 1;
    pub(crate) const PORTS: u16 = 2;
    /// The source and the destination, in `ADDRESSES` and in `PORTS`.
    pub(crate) const IPV4_ENDS: [u16; 2] = [1, 2];
    pub(crate) const IPV6_ENDS: [u16; 2] = [3, 4];
    pub(crate) const PORT_ENDS: [u16; 2] = [2, 3];
    pub(crate) const PROTOCOL: u16 = 1;

    /// In `PROTOCOL_INFO`, and in that.
    pub(crate) const TCP: u16 = 1;
    pub(crate) const TCP_STATE: u16 = 1;

    pub(crate) const SEEN_REPLY: u32 = 1 << 1;
    pub(crate) const ASSURED: u32 = 1 << 2;
    pub(crate) const CONFIRMED: u32 = 1 << 3;
}

/// `TCP_CONNTRACK_*`.
pub(crate) const SYN_SENT: u8 = 1;
const SYN_RECEIVED: u8 = 2;
pub(crate) const ESTABLISHED: u8 = 3;
const FIN_WAIT: u8 = 4;
pub(crate) const CLOSE_WAIT: u8 = 5;
pub(crate) const LAST_ACK: u8 = 6;
pub(crate) const TIME_WAIT: u8 = 7;
pub(crate) const CLOSE: u8 = 8;

/// An entry of TCP, UDP or SCTP.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) protocol: Protocol,
    pub(crate) client: SocketAddr,
    pub(crate) destination: SocketAddr,
    pub(crate) real: SocketAddr,
    pub(crate) source: SocketAddr,
    status: u32,
    /// An event has it only if it has changed.
    tcp_state: Option<u8>,
}

/// Which entries the kernel is asked for. A kernel before 5.15 sends all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filter {
    All,
    Unanswered,
}

impl Entry {
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let (mut original, mut reply, mut status, mut tcp_state) = (None, None, 0, None);
        for (kind, value) in attributes(bytes) {
            match kind {
                number::ORIGINAL => original = tuple(value),
                number::REPLY => reply = tuple(value),
                number::STATUS => status = u32::from_be_bytes(*value.first_chunk()?),
                number::PROTOCOL_INFO => {
                    let tcp = attribute(value, number::TCP);
                    tcp_state =
                        tcp.and_then(|tcp| attribute(tcp, number::TCP_STATE)?.first().copied());
                }
                _ => {}
            }
        }
        let ((protocol, [client, destination]), (_, [real, source])) = (original?, reply?);
        Some(Self { protocol, client, destination, real, source, status, tcp_state })
    }

    pub(crate) fn flow(&self) -> Flow {
        let state = match self.tcp_state.unwrap_or(ESTABLISHED) {
            SYN_SENT => FlowState::Unanswered,
            SYN_RECEIVED => FlowState::Opening,
            ESTABLISHED => FlowState::Established,
            FIN_WAIT | CLOSE_WAIT => FlowState::HalfClosed,
            _ => FlowState::Closed,
        };
        let Self { protocol, client, destination, real: translated, .. } = *self;
        Flow { protocol, state, client, destination, translated }
    }

    /// `None` for SCTP, and for a TCP connection that has had no reply.
    pub(crate) fn record(&self) -> Option<Record> {
        let has = |bit| self.status & bit != 0;
        let (kind, state) = match (self.protocol, self.tcp_state.unwrap_or(ESTABLISHED)) {
            (Protocol::Udp, _) => (Kind::Udp, State::Established),
            (Protocol::Sctp, _) => return None,
            (Protocol::Tcp, _) if !has(number::SEEN_REPLY) => return None,
            (Protocol::Tcp, ESTABLISHED) if has(number::ASSURED) => (Kind::Tcp, State::Established),
            (Protocol::Tcp, SYN_SENT..=ESTABLISHED) => (Kind::Tcp, State::Opening),
            (Protocol::Tcp, FIN_WAIT..=LAST_ACK) => (Kind::Tcp, State::HalfClosed),
            (Protocol::Tcp, TIME_WAIT) => (Kind::Tcp, State::TimeWait),
            (Protocol::Tcp, _) => (Kind::Tcp, State::Closed),
        };
        let record = Record::new(kind, self.client, self.destination, self.real);
        Some(Record { state, source: self.source, ..record })
    }
}

/// The protocol, the source and the destination.
fn tuple(bytes: &[u8]) -> Option<(Protocol, [SocketAddr; 2])> {
    // The kernel sends the parts in this order.
    let mut parts = attributes(attribute(bytes, number::PORTS)?).map(|(_, value)| value);
    let protocol = match i32::from(*parts.next()?.first()?) {
        libc::IPPROTO_TCP => Protocol::Tcp,
        libc::IPPROTO_UDP => Protocol::Udp,
        libc::IPPROTO_SCTP => Protocol::Sctp,
        _ => return None,
    };
    let [source, destination] = addresses(bytes)?;
    let mut end = |ip| Some(SocketAddr::new(ip, u16::from_be_bytes(*parts.next()?.first_chunk()?)));
    Some((protocol, [end(source)?, end(destination)?]))
}

fn addresses(tuple: &[u8]) -> Option<[IpAddr; 2]> {
    let mut all = attributes(attribute(tuple, number::ADDRESSES)?).map(|(_, bytes)| {
        let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
        v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
    });
    Some([all.next()??, all.next()??])
}

/// Passes each entry to `each`, until that breaks off. Returns whether the whole table was read.
pub(crate) fn read(
    filter: Filter,
    mut each: impl FnMut(Entry, &[u8]) -> io::Result<ControlFlow<()>>,
) -> io::Result<bool> {
    let mut request = Vec::new();
    if filter == Filter::Unanswered {
        raw::put(&mut request, number::STATUS, &[0; 4]);
        raw::put(&mut request, number::STATUS_MASK, &number::SEEN_REPLY.to_be_bytes());
    }
    let each = |bytes: &[u8]| {
        Entry::parse(bytes).map_or(Ok(ControlFlow::Continue(())), |it| each(it, bytes))
    };
    dump(&Socket::new(NETLINK_NETFILTER)?, number::GET, &request, each)
}

/// Passes on the translated connections as records, also the closed ones, until `each` returns false.
///
/// # Errors
/// If the table can't be read.
pub fn read_records(mut each: impl FnMut(Record) -> bool) -> io::Result<()> {
    let each = |entry: Entry, _: &[u8]| {
        let record = entry.record().filter(|it| it.real != it.vip);
        Ok(if record.is_none_or(&mut each) {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        })
    };
    read(Filter::All, each).map(drop)
}

/// Deletes the entries that have one of these `addresses`, before or after their translation.
pub(crate) fn delete_all(wanted: &BTreeSet<IpAddr>) -> io::Result<()> {
    if conntrack_usage().is_none_or(|(entries, _)| entries == 0) {
        return Ok(());
    }
    let writer = Socket::new(NETLINK_NETFILTER)?;
    let each = |entry: &[u8]| {
        let tuples = [number::ORIGINAL, number::REPLY].into_iter();
        let mut ends = tuples.filter_map(|kind| addresses(attribute(entry, kind)?)).flatten();
        if ends.any(|end| wanted.contains(&end)) {
            delete(&writer, entry)?;
        }
        Ok(ControlFlow::Continue(()))
    };
    dump(&Socket::new(NETLINK_NETFILTER)?, number::GET, &[], each).map(drop)
}

/// The whole `entry` includes its zone and its id, which a newer flow does not match.
pub(crate) fn delete(writer: &Socket, entry: &[u8]) -> io::Result<()> {
    let ends = attribute(entry, number::ORIGINAL).and_then(addresses);
    // Without a tuple, the kernel would delete every entry.
    let [source, _] = ends.ok_or_else(|| io::Error::other("a conntrack entry has no addresses"))?;
    let mut request = Vec::new();
    raw::emit(number::DELETE, NLM_F_ACK, header(source), entry, &mut request);
    match exchange(writer, &request, |_| Ok(ControlFlow::Continue(()))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map(drop),
    }
}

/// The netfilter header of a request for an entry of this address's family.
pub(crate) fn header(address: IpAddr) -> [u8; 4] {
    let family = if address.is_ipv4() { libc::NFPROTO_IPV4 } else { libc::NFPROTO_IPV6 };
    [family as u8, 0, 0, 0]
}

/// Passes each message's attributes to `each`. Returns whether the dump has ended. If it has not, the
/// socket can't be used again.
pub(crate) fn dump(
    socket: &Socket,
    kind: libc::c_int,
    filter: &[u8],
    each: impl FnMut(&[u8]) -> io::Result<ControlFlow<()>>,
) -> io::Result<bool> {
    let mut request = Vec::new();
    raw::emit(kind, NLM_F_DUMP, [0; 4], filter, &mut request);
    exchange(socket, &request, each)
}

fn exchange(
    socket: &Socket,
    request: &[u8],
    mut each: impl FnMut(&[u8]) -> io::Result<ControlFlow<()>>,
) -> io::Result<bool> {
    socket.send(request, 0)?;
    let mut datagram = Vec::with_capacity(raw::DATAGRAM_MAX);
    loop {
        datagram.clear();
        socket.recv(&mut datagram, 0)?;
        for reply in raw::replies(&datagram) {
            match reply {
                Reply::End(result) => return result.map(|()| true),
                Reply::Object { attributes, .. } if each(attributes)?.is_break() => {
                    return Ok(false);
                }
                Reply::Object { .. } => {}
            }
        }
    }
}
