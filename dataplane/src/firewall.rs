//! Detects firewalls that drop forwarded packets: nftables base chains on the forward hook with a
//! drop policy. This covers `iptables` too, except `iptables-legacy`.
//!
//! Queries the kernel by netlink, which needs no external program and one message per chain.
//!
//! ```text
//!  0          16                                   20
//! +----------+------------------------------------+-------------------------------------+
//! | nlmsghdr | nfgenmsg: family, version, res_id  | attributes: length, kind, value ... |
//! +----------+------------------------------------+-------------------------------------+
//! ```

use std::fmt;
use std::io;

use leasehold_model::Family;
use netlink_sys::protocols::NETLINK_NETFILTER;
use netlink_sys::{Socket, SocketAddr};

/// `NFNL_SUBSYS_NFTABLES` with `NFT_MSG_GETCHAIN` and `NFT_MSG_NEWCHAIN`.
const GET_CHAIN: u16 = 10 << 8 | 4;
const NEW_CHAIN: u16 = 10 << 8 | 3;
const ERROR: u16 = 2;
const DONE: u16 = 3;
/// `NLM_F_REQUEST` and `NLM_F_DUMP`.
const DUMP: u16 = 0x301;
/// `NLM_F_DUMP_INTR`: the rules changed during the dump, so chains may be missing.
const INTERRUPTED: u16 = 0x10;
const TRIES: usize = 5;

/// The `NFTA_CHAIN_*` attributes. `NFTA_HOOK_HOOKNUM` is nested in `NFTA_CHAIN_HOOK`.
const TABLE: u16 = 1;
const NAME: u16 = 3;
const HOOK: u16 = 4;
const HOOK_NUMBER: u16 = 1;
const POLICY: u16 = 5;
const USE: u16 = 6;

/// `NF_INET_FORWARD` and `NF_DROP`.
const FORWARD: u32 = 2;
const DROP: u32 = 0;

const HEADERS: usize = 20;
const BUFFER: usize = 1 << 16;

/// A forward chain whose policy drops every packet that its rules do not accept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dropping {
    /// `None`: both IPv4 and IPv6.
    pub family: Option<Family>,
    pub table: String,
    pub chain: String,
    /// The chain has no rules, so it drops every packet.
    pub all: bool,
}

impl Dropping {
    #[must_use]
    pub fn concerns(&self, family: Family) -> bool {
        self.family.is_none_or(|own| own == family)
    }
}

impl fmt::Display for Dropping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let family = match self.family {
            None => "inet",
            Some(Family::Inet) => "ip",
            Some(Family::Inet6) => "ip6",
        };
        write!(f, "chain {} of nftables table {family} {}", self.chain, self.table)
    }
}

/// The chains of this network namespace that drop forwarded packets by policy.
///
/// # Errors
/// If the dump fails. A kernel without nftables yields an empty list.
pub fn forward_drops() -> io::Result<Vec<Dropping>> {
    let is_whole = |read: &io::Result<_>| !matches!(read, Err(error) if error.kind() == io::ErrorKind::Interrupted);
    (0..TRIES).map(|_| dump()).find(is_whole).unwrap_or_else(|| {
        Err(io::Error::other("the nftables rules kept changing while they were read"))
    })
}

fn dump() -> io::Result<Vec<Dropping>> {
    let mut socket = match Socket::new(NETLINK_NETFILTER) {
        Err(error) if error.raw_os_error() == Some(libc::EPROTONOSUPPORT) => return Ok(Vec::new()),
        opened => opened?,
    };
    socket.bind_auto()?;
    // The kernel queues its replies during our own system calls, so there is no need to block.
    socket.set_non_blocking(true)?;
    socket.send_to(&request(), &SocketAddr::new(0, 0), 0)?;
    let mut found = Vec::new();
    loop {
        let mut part = Vec::with_capacity(BUFFER);
        match socket.recv(&mut part, 0) {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(found),
            Err(error) => return Err(error),
        }
        let mut rest = part.as_slice();
        while let Some((kind, message, after)) = next(rest) {
            if u16::from_ne_bytes([message[6], message[7]]) & INTERRUPTED != 0 {
                return Err(io::ErrorKind::Interrupted.into());
            }
            match kind {
                NEW_CHAIN => found.extend(dropping(message)),
                // An error means that the nftables module is not loaded.
                ERROR | DONE => return Ok(found),
                _ => {}
            }
            rest = after;
        }
    }
}

fn request() -> Vec<u8> {
    let mut message = Vec::with_capacity(HEADERS);
    // Length, type and flags. The zeros are the sequence number, the port ID and "all families".
    message.extend(20u32.to_ne_bytes());
    message.extend(GET_CHAIN.to_ne_bytes());
    message.extend(DUMP.to_ne_bytes());
    message.extend([0; 12]);
    message
}

/// Splits off the first netlink message: its type, its bytes, and the remaining bytes.
fn next(bytes: &[u8]) -> Option<(u16, &[u8], &[u8])> {
    let length = usize::try_from(u32::from_ne_bytes(*bytes.first_chunk()?)).ok()?;
    let message = bytes.get(..length).filter(|_| length >= 16)?;
    let kind = u16::from_ne_bytes([message[4], message[5]]);
    Some((kind, message, bytes.get(length.next_multiple_of(4)..).unwrap_or_default()))
}

fn dropping(message: &[u8]) -> Option<Dropping> {
    let family = match message.get(16)? {
        1 => None,
        2 => Some(Family::Inet),
        10 => Some(Family::Inet6),
        // Other families, such as bridge, do not forward our traffic.
        _ => return None,
    };
    let attributes = message.get(HEADERS..)?;
    let word =
        |from, kind| attribute(from, kind)?.first_chunk().map(|value| u32::from_be_bytes(*value));
    let text = |kind| {
        let bytes = attribute(attributes, kind)?;
        Some(String::from_utf8_lossy(bytes.strip_suffix(&[0]).unwrap_or(bytes)).into_owned())
    };
    if word(attribute(attributes, HOOK)?, HOOK_NUMBER) != Some(FORWARD)
        || word(attributes, POLICY) != Some(DROP)
    {
        return None;
    }
    let all = word(attributes, USE) == Some(0);
    Some(Dropping { family, table: text(TABLE)?, chain: text(NAME)?, all })
}

fn attribute(mut rest: &[u8], wanted: u16) -> Option<&[u8]> {
    /// `NLA_TYPE_MASK`: clears the nested and byte-order flags.
    const KIND: u16 = 0x3fff;
    loop {
        let [a, b, c, d] = *rest.first_chunk()?;
        let length = usize::from(u16::from_ne_bytes([a, b]));
        let value = rest.get(4..length)?;
        if u16::from_ne_bytes([c, d]) & KIND == wanted {
            return Some(value);
        }
        rest = rest.get(length.next_multiple_of(4)..)?;
    }
}
