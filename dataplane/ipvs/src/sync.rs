//! Reads the messages of a master sync daemon, and sends connections to a backup daemon.
//!
//! The format is version 1 of the kernel's sync protocol, which Linux reads since 2.6.39.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use crate::connection::{Connection, Kind, TcpState};
use crate::{Forward, Protocol, SyncDaemon};

const DEFAULT_GROUP: IpAddr = IpAddr::V4(Ipv4Addr::new(224, 0, 0, 81));
/// The first UDP port of a sync daemon that names none.
const DEFAULT_SYNC_PORT: u16 = 8848;

/// The message size in bytes. Every backup daemon accepts this size, whatever its `max_length`.
const LENGTH: usize = 1024;
const HEADER: usize = 8;

/// How long to wait for space in the socket's send buffer.
const SEND_WITHIN: Duration = Duration::from_millis(20);

/// `IP_VS_CONN_F_*`.
const NO_OUTPUT: u32 = 0x80;
const INACTIVE: u32 = 0x100;
const TEMPLATE: u32 = 0x1000;

/// `IP_VS_CTPL_S_ASSURED`: a client has used the template.
const ASSURED: u16 = 1;

/// A connection to sync, with the fields that the connection table does not show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Synced {
    pub connection: Connection,
    pub forward: Forward,
    /// The firewall mark of its service, or 0.
    pub mark: u32,
}

/// Packs connections into messages, and sends each message when it is full. Nothing is
/// acknowledged, and by default a receiver's socket holds about 90 messages.
#[derive(Debug)]
pub struct SyncSender {
    socket: Socket,
    to: SocketAddr,
    id: u8,
    entries: Vec<u8>,
    count: u8,
    sent: usize,
}

impl SyncSender {
    /// Opens a socket that sends to the interface, multicast group and port of `daemon`.
    ///
    /// # Errors
    /// If the socket cannot be opened.
    pub fn open(daemon: &SyncDaemon) -> io::Result<Self> {
        let group = daemon.group.unwrap_or(DEFAULT_GROUP);
        let to = SocketAddr::new(group, daemon.port.unwrap_or(DEFAULT_SYNC_PORT));
        let socket = Socket::new(Domain::for_address(to), Type::DGRAM, None)?;
        socket.set_write_timeout(Some(SEND_WITHIN))?;
        let ttl = daemon.ttl.unwrap_or(1).into();
        socket.bind_device(Some(daemon.interface.as_bytes()))?;
        if group.is_ipv4() {
            socket.set_multicast_ttl_v4(ttl)?;
            socket.set_multicast_loop_v4(false)?;
        } else {
            socket.set_multicast_hops_v6(ttl)?;
            socket.set_multicast_loop_v6(false)?;
        }
        let id = daemon.sync_id.to_le_bytes()[0];
        Ok(Self { socket, to, id, entries: Vec::new(), count: 0, sent: 0 })
    }

    /// # Errors
    /// If a full message cannot be sent.
    pub fn push(&mut self, synced: &Synced) -> io::Result<()> {
        // A receiver may still have an earlier connection from the same client port, but to another
        // real server. Only an active entry replaces the earlier connection. So an inactive entry
        // is sent twice: first as active, then as inactive.
        self.append(&entry(synced, 0))?;
        let is_inactive = match synced.connection.kind {
            Kind::Tcp(state) => !state.is_active(),
            Kind::Udp => true,
            Kind::Template(_) => false,
        };
        if is_inactive { self.append(&entry(synced, INACTIVE)) } else { Ok(()) }
    }

    /// Sends the current message, even if it is not full.
    ///
    /// # Errors
    /// If the message cannot be sent.
    pub fn flush(&mut self) -> io::Result<()> {
        if self.count > 0 {
            let [high, low] = length(HEADER + self.entries.len());
            let header = [0, self.id, high, low, std::mem::take(&mut self.count), 1, 0, 0];
            let message = [&header[..], &std::mem::take(&mut self.entries)].concat();
            self.socket.send_to(&message, &self.to.into())?;
            self.sent += 1;
        }
        Ok(())
    }

    /// The number of messages that were sent since the last call.
    pub fn take_sent(&mut self) -> usize {
        std::mem::take(&mut self.sent)
    }

    fn append(&mut self, entry: &[u8]) -> io::Result<()> {
        if HEADER + self.entries.len() + entry.len() > LENGTH {
            self.flush()?;
        }
        self.entries.extend(entry);
        self.count += 1;
        Ok(())
    }
}

/// `struct ip_vs_sync_v4` or `ip_vs_sync_v6`.
fn entry(Synced { connection, forward, mark }: &Synced, flags: u32) -> Vec<u8> {
    let Connection { kind, client, service, real, expires } = *connection;
    let (protocol, state, flags) = match kind {
        Kind::Tcp(state) => (Protocol::Tcp.number(), state as u16, flags),
        Kind::Udp => (Protocol::Udp.number(), 0, flags),
        Kind::Template(of) => (of.map_or(0, Protocol::number), ASSURED, TEMPLATE),
    };
    let one_way = if *forward == Forward::Masquerade { 0 } else { NO_OUTPUT };
    let mut bytes = vec![u8::from(service.is_ipv6()), protocol.to_le_bytes()[0], 0, 0];
    bytes.extend((flags | one_way | forward.method()).to_be_bytes());
    for number in [state, client.port(), service.port(), real.port()] {
        bytes.extend(number.to_be_bytes());
    }
    bytes.extend(mark.to_be_bytes());
    // With 0, the kernel takes the state's usual timeout.
    bytes.extend(expires.to_be_bytes());
    for endpoint in [client, service, real] {
        match endpoint.ip() {
            IpAddr::V4(address) => bytes.extend(address.octets()),
            IpAddr::V6(address) => bytes.extend(address.octets()),
        }
    }
    let size = length(bytes.len());
    bytes[2..4].copy_from_slice(&size);
    bytes
}

/// The connections and templates in a master daemon's `message`, each with its whole timeout. It leaves
/// out SCTP, and entries with options, such as the data of a persistence engine.
pub fn synced(message: &[u8]) -> impl Iterator<Item = Connection> {
    let mut rest = match message {
        [0, _, _, _, _, 1, _, _, entries @ ..] => entries,
        _ => &[],
    };
    let entries = std::iter::from_fn(move || {
        let size = usize::from(u16::from_be_bytes(*rest.get(2..)?.first_chunk()?));
        let entry = rest.get(..size).filter(|entry| !entry.is_empty())?;
        rest = rest.get(size.next_multiple_of(4)..).unwrap_or_default();
        Some(entry)
    });
    entries.filter_map(parse)
}

/// The reverse of [`entry`].
fn parse(entry: &[u8]) -> Option<Connection> {
    let (head, addresses) = entry.split_first_chunk::<24>()?;
    let short = |at: usize| u16::from_be_bytes([head[at], head[at + 1]]);
    let long = |at| u32::from(short(at)) << 16 | u32::from(short(at + 2));
    let addresses: [IpAddr; 3] = match (head[0], addresses.as_chunks(), addresses.as_chunks()) {
        (0, (&[a, b, c], []), _) => [a, b, c].map(|it: [u8; 4]| it.into()),
        (1, _, (&[a, b, c], [])) => [a, b, c].map(|it: [u8; 16]| it.into()),
        _ => return None,
    };
    let protocol =
        [Protocol::Tcp, Protocol::Udp].into_iter().find(|it| it.number() == head[1].into());
    let kind = match (long(4) & TEMPLATE != 0, protocol) {
        (true, _) if protocol.is_some() || head[1] == 0 => Kind::Template(protocol),
        (false, Some(Protocol::Tcp)) => Kind::Tcp(TcpState::from_number(short(8))?),
        (false, Some(Protocol::Udp)) => Kind::Udp,
        (_, _) => return None,
    };
    let [client, service, real] = [0, 1, 2].map(|nth| (addresses[nth], short(10 + 2 * nth)).into());
    Some(Connection { kind, client, service, real, expires: long(20) })
}

fn length(bytes: usize) -> [u8; 2] {
    u16::try_from(bytes).expect("a message is short").to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(line: &str) -> (Connection, Vec<u8>) {
        let connection = Connection::parse(line).unwrap();
        let entry = entry(&Synced { connection, forward: Forward::Direct, mark: 7 }, 0);
        (connection, [&[0, 0, 0, 0, 2, 1, 0, 0], &entry[..], &entry[..]].concat())
    }

    #[test]
    fn entries_are_read_as_they_are_written_and_a_cut_one_is_left_out() {
        for line in [
            "TCP C0A801C8 A1B2 C0A80164 0050 0A090001 1F90 FIN_WAIT 120",
            "UDP fd00::1 A1B2 fd00::100 0035 fd00::11 0035 UDP 300",
            "IP C0A801C8 0000 00000007 0000 0A090001 0000 ASSURED 9",
        ] {
            let (connection, message) = message(line);
            assert_eq!(Vec::from_iter(synced(&message)), [connection; 2]);
            for length in 0..message.len() {
                assert!(synced(&message[..length]).count() < 2);
            }
        }
    }
}
