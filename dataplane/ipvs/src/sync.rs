//! Sends connections to the backup sync daemons of other directors, as a master daemon does.
//!
//! The format is version 1 of the kernel's sync protocol, which Linux reads since 2.6.39.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use crate::connection::{Connection, Kind};
use crate::{Forward, SyncDaemon};

const DEFAULT_GROUP: IpAddr = IpAddr::V4(Ipv4Addr::new(224, 0, 0, 81));
/// The first UDP port of a sync daemon that names none.
pub const DEFAULT_SYNC_PORT: u16 = 8848;

/// The message size in bytes. Every backup daemon accepts this size, whatever its `max_length`.
const LENGTH: usize = 1024;
const HEADER: usize = 8;

/// By default a receiver's socket holds about 90 messages, so the sender pauses after this many.
const BURST: usize = 32;
const PAUSE: Duration = Duration::from_millis(1);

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
/// acknowledged.
#[derive(Debug)]
pub struct SyncSender {
    socket: Socket,
    to: SocketAddr,
    id: u8,
    entries: Vec<u8>,
    count: u8,
    messages: usize,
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
        Ok(Self { socket, to, id, entries: Vec::new(), count: 0, messages: 0 })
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
            self.messages += 1;
            if self.messages.is_multiple_of(BURST) {
                std::thread::sleep(PAUSE);
            }
        }
        Ok(())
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
        Kind::Tcp(state) => (crate::Protocol::Tcp.number(), state as u16, flags),
        Kind::Udp => (crate::Protocol::Udp.number(), 0, flags),
        Kind::Template(of) => (of.map_or(0, crate::Protocol::number), ASSURED, TEMPLATE),
    };
    let one_way = if *forward == Forward::Masquerade { 0 } else { NO_OUTPUT };
    let mut bytes = vec![u8::from(service.is_ipv6()), protocol.to_le_bytes()[0], 0, 0];
    bytes.extend((flags | one_way | forward.method()).to_be_bytes());
    for number in [state, client.port(), service.port(), real.port()] {
        bytes.extend(number.to_be_bytes());
    }
    bytes.extend(mark.to_be_bytes());
    // Add a second: the table rounds down, and 0 would mean the state's default timeout.
    bytes.extend(expires.saturating_add(1).to_be_bytes());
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

fn length(bytes: usize) -> [u8; 2] {
    u16::try_from(bytes).expect("a message is short").to_be_bytes()
}
