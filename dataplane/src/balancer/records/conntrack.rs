//! Writes and deletes the conntrack entries of records.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use std::{fs, io};

use leasehold_dataplane_core::connection::{Kind, Record, State};
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NetlinkBuffer};
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_NETFILTER;

use crate::connections::conntrack::{CLOSE_WAIT, ESTABLISHED, TIME_WAIT, header, number};
use crate::host::sysctl::conntrack_path;
use crate::netlink::raw::{self, Reply, nest, put};

/// The most records of a message, so that the socket has room for all refusals.
const BATCH: usize = 48;

/// A handshake's entry lasts only this long, unless its client answers.
const OPENING_S: u32 = 10;

/// `CTA_NAT_V4_MINIP` and `MAXIP`, the same for IPv6, and `CTA_NAT_PROTO` with its two ports.
const NAT_IPV4: [u16; 2] = [1, 2];
const NAT_IPV6: [u16; 2] = [4, 5];
const NAT_PORTS: (u16, [u16; 2]) = (3, [1, 2]);
/// `CTA_PROTOINFO_TCP_FLAGS_ORIGINAL` and `REPLY`.
const TCP_FLAGS: [u16; 2] = [4, 5];
/// `IP_CT_TCP_FLAG_BE_LIBERAL`, with its mask. A record has no windows to check a segment against.
const BE_LIBERAL: [u8; 2] = [8, 8];
/// `IP_CT_TCP_FLAG_CLOSE_INIT`, with its mask. It lets the client's next SYN replace the entry.
const CLOSE_INIT: [u8; 2] = [4, 4];

/// The kernel answers only a request that fails, and does so before the request returns.
#[derive(Debug)]
pub(super) struct Entries {
    socket: Socket,
    pub(super) port: u32,
}

/// In seconds, from the host's sysctls.
struct Timeouts {
    established: u32,
    half_closed: u32,
    udp: u32,
}

impl Entries {
    pub(super) fn open() -> io::Result<Self> {
        let mut socket = Socket::new(NETLINK_NETFILTER)?;
        socket.set_non_blocking(true)?;
        socket.set_cap_ack(true)?;
        Ok(Self { port: socket.bind_auto()?.port_number(), socket })
    }

    /// Returns the records that the kernel has refused. IPVS translates the destination by itself.
    pub(super) fn write(
        &self,
        records: &[Record],
        are_late: bool,
        is_ipvs: bool,
    ) -> io::Result<Vec<(Record, io::Error)>> {
        let timeouts = Timeouts::read()?;
        let create =
            |record: &Record, bytes: &mut _| create(record, timeouts.of(record), is_ipvs, bytes);
        let mut refused = self.request_each(records, |_, _| (), create)?;
        // An entry from an earlier lease is in the way, or one that a real server's packet has made.
        let blocked = refused.extract_if(.., |(_, why)| why.kind() == io::ErrorKind::AlreadyExists);
        let blocked = Vec::from_iter(blocked.map(|(record, _)| record));
        let clear = |record: &Record, bytes: &mut Vec<u8>| {
            delete(record, [record.client, record.vip], bytes);
            // Without source NAT, an entry with these ends is the real server's stray packet.
            if !are_late || !record.has_source_nat() {
                delete(record, [record.real, record.source], bytes);
            }
        };
        refused.extend(self.request_each(&blocked, clear, create)?);
        Ok(refused)
    }

    /// An entry that is in the way is newer, so a refusal needs no answer.
    pub(super) fn write_time_waits(
        &self,
        records: &[Record],
        left: Duration,
        is_ipvs: bool,
    ) -> io::Result<()> {
        let left_s = left.as_secs() as u32 + 1;
        let create = |record: &Record, bytes: &mut _| create(record, left_s, is_ipvs, bytes);
        self.request_each(records, |_, _| (), create).map(drop)
    }

    pub(super) fn erase(&self, records: &[Record]) -> io::Result<()> {
        let delete =
            |record: &Record, bytes: &mut _| delete(record, [record.client, record.vip], bytes);
        let mut errors =
            self.request_each(records, |_, _| (), delete)?.into_iter().map(|(_, why)| why);
        errors.find(|why| why.kind() != io::ErrorKind::NotFound).map_or(Ok(()), Err)
    }

    /// Returns the records for which the request of `emit` has failed. Those of `prepare` may fail.
    fn request_each(
        &self,
        records: &[Record],
        prepare: impl Fn(&Record, &mut Vec<u8>),
        emit: impl Fn(&Record, &mut Vec<u8>),
    ) -> io::Result<Vec<(Record, io::Error)>> {
        let mut failed = Vec::new();
        let mut bytes = Vec::with_capacity(raw::DATAGRAM_MAX);
        for batch in records.chunks(BATCH) {
            bytes.clear();
            for (record, index) in batch.iter().zip(1..) {
                prepare(record, &mut bytes);
                let start = bytes.len();
                emit(record, &mut bytes);
                raw::set_number(&mut bytes[start..], index);
            }
            self.socket.send(&bytes, 0)?;
            loop {
                bytes.clear();
                match self.socket.recv(&mut bytes, 0) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    result => result?,
                };
                let index = NetlinkBuffer::new_checked(&bytes).map_or(0, |it| it.sequence_number());
                if let Some(record) = index.checked_sub(1).and_then(|nth| batch.get(nth as usize))
                    && let Some(Reply::End(Err(why))) = raw::replies(&bytes).next()
                {
                    failed.push((*record, why));
                }
            }
        }
        Ok(failed)
    }
}

impl Timeouts {
    fn read() -> io::Result<Self> {
        let read = |name| {
            fs::read_to_string(conntrack_path(name))?.trim().parse().map_err(io::Error::other)
        };
        Ok(Self {
            established: read("tcp_timeout_established")?,
            half_closed: read("tcp_timeout_fin_wait")?,
            udp: read("udp_timeout_stream")?,
        })
    }

    fn of(&self, record: &Record) -> u32 {
        match (record.kind, record.state) {
            (Kind::Udp, _) => self.udp,
            (_, State::Opening) => OPENING_S,
            (_, State::Established) => self.established,
            (_, _) => self.half_closed,
        }
    }
}

/// Deletes the entry that has these `ends` in either direction.
fn delete(record: &Record, ends: [SocketAddr; 2], bytes: &mut Vec<u8>) {
    let mut attributes = Vec::new();
    tuple(&mut attributes, number::ORIGINAL, record.kind, ends);
    raw::emit(number::DELETE, 0, header(record.vip.ip()), &attributes, bytes);
}

fn create(record: &Record, timeout_s: u32, is_ipvs: bool, bytes: &mut Vec<u8>) {
    let entry = entry(record, timeout_s, is_ipvs);
    raw::emit(number::NEW, NLM_F_CREATE | NLM_F_EXCL, header(record.vip.ip()), &entry, bytes);
}

fn entry(record: &Record, timeout_s: u32, is_ipvs: bool) -> Vec<u8> {
    let Record { kind, state, client, vip, real, source, .. } = *record;
    let assured = number::SEEN_REPLY | number::ASSURED;
    let (tcp, status) = match (kind, state) {
        (Kind::Udp, _) => (None, assured),
        (_, State::Opening) => (Some((ESTABLISHED, BE_LIBERAL)), number::SEEN_REPLY),
        (_, State::Established) => (Some((ESTABLISHED, BE_LIBERAL)), assured),
        // An entry without a reply lets no packet through a later hold, and gives way in a full table.
        (_, State::TimeWait) => (Some((TIME_WAIT, CLOSE_INIT)), 0),
        (_, _) => (Some((CLOSE_WAIT, BE_LIBERAL)), assured),
    };
    let mut bytes = Vec::with_capacity(320);
    tuple(&mut bytes, number::ORIGINAL, kind, [client, vip]);
    tuple(&mut bytes, number::REPLY, kind, [if is_ipvs { real } else { vip }, client]);
    put(&mut bytes, number::STATUS, &(number::CONFIRMED | status).to_be_bytes());
    put(&mut bytes, number::TIMEOUT, &timeout_s.to_be_bytes());
    if !is_ipvs {
        translation(&mut bytes, number::DESTINATION_NAT, real);
    }
    // Even without source NAT, since the kernel would otherwise avoid an old entry by another port.
    translation(&mut bytes, number::SOURCE_NAT, source);
    if let Some((tcp_state, flags)) = tcp {
        nest(&mut bytes, number::PROTOCOL_INFO, |bytes| {
            nest(bytes, number::TCP, |bytes| {
                put(bytes, number::TCP_STATE, &[tcp_state]);
                TCP_FLAGS.iter().for_each(|direction| put(bytes, *direction, &flags));
            });
        });
    }
    bytes
}

fn tuple(bytes: &mut Vec<u8>, direction: u16, kind: Kind, ends: [SocketAddr; 2]) {
    let protocol = if kind == Kind::Udp { libc::IPPROTO_UDP } else { libc::IPPROTO_TCP };
    nest(bytes, direction, |bytes| {
        nest(bytes, number::ADDRESSES, |bytes| {
            addresses(bytes, [number::IPV4_ENDS, number::IPV6_ENDS], ends);
        });
        nest(bytes, number::PORTS, |bytes| {
            put(bytes, number::PROTOCOL, &[protocol as u8]);
            ports(bytes, number::PORT_ENDS, ends);
        });
    });
}

/// A range of one address and one port.
fn translation(bytes: &mut Vec<u8>, kind: u16, to: SocketAddr) {
    nest(bytes, kind, |bytes| {
        addresses(bytes, [NAT_IPV4, NAT_IPV6], [to; 2]);
        nest(bytes, NAT_PORTS.0, |bytes| ports(bytes, NAT_PORTS.1, [to; 2]));
    });
}

fn addresses(bytes: &mut Vec<u8>, [ipv4, ipv6]: [[u16; 2]; 2], ends: [SocketAddr; 2]) {
    for (nth, end) in ends.iter().enumerate() {
        match end.ip() {
            IpAddr::V4(address) => put(bytes, ipv4[nth], &address.octets()),
            IpAddr::V6(address) => put(bytes, ipv6[nth], &address.octets()),
        }
    }
}

fn ports(bytes: &mut Vec<u8>, kinds: [u16; 2], ends: [SocketAddr; 2]) {
    kinds.iter().zip(ends).for_each(|(kind, end)| put(bytes, *kind, &end.port().to_be_bytes()));
}
