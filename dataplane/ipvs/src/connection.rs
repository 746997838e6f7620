//! The kernel's table of connections. Netlink does not offer it, so it is read from `/proc`.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

const TABLE: &str = "/proc/thread-self/net/ip_vs_conn";

/// An entry of the table: a connection or a template. A template ties a persistent client to its
/// real server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connection {
    pub kind: Kind,
    pub client: SocketAddr,
    /// The virtual address. In a firewall mark's template, its first four bytes are the mark.
    pub service: SocketAddr,
    pub real: SocketAddr,
    /// Seconds until the entry expires, unless a packet arrives.
    pub expires: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Tcp(TcpState),
    Udp,
    /// A persistence template, with its service's protocol, or `None` for a firewall mark.
    Template(Option<crate::Protocol>),
}

/// `IP_VS_TCP_S_*`, with the kernel's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TcpState {
    Established = 1,
    SynSent = 2,
    SynReceived = 3,
    FinWait = 4,
    TimeWait = 5,
    Close = 6,
    CloseWait = 7,
    LastAck = 8,
    SynAck = 10,
}

/// Reads the table of this thread's network namespace. It leaves out SCTP, and entries that have
/// the data of a persistence engine.
///
/// The kernel resumes each read at a position, so an entry may be missed if another entry expires
/// meanwhile. Older kernels, such as 6.1, also walk from the start to that position for each read.
/// There, the time to read the table grows with the square of the table's size.
///
/// # Errors
/// If the kernel has no IPVS.
pub fn connections() -> io::Result<impl Iterator<Item = io::Result<Connection>>> {
    let lines = BufReader::new(File::open(TABLE)?).lines();
    Ok(lines.filter_map(|line| line.map(|line| Connection::parse(&line)).transpose()))
}

impl Connection {
    /// Parses a line of `/proc/net/ip_vs_conn`.
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        let mut words = line.split_ascii_whitespace();
        let protocol = words.next()?;
        let mut endpoint = || endpoint(words.next()?, words.next()?);
        let client = endpoint()?;
        let service = endpoint()?;
        let real = endpoint()?;
        let state = words.next()?;
        let expires = words.next()?.parse().ok()?;
        let kind = match (protocol, client.port()) {
            ("IP", 0) => Kind::Template(None),
            ("TCP", 0) => Kind::Template(Some(crate::Protocol::Tcp)),
            ("UDP", 0) => Kind::Template(Some(crate::Protocol::Udp)),
            ("TCP", _) => Kind::Tcp(TcpState::parse(state)?),
            ("UDP", _) => Kind::Udp,
            _ => return None,
        };
        words.next().is_none().then_some(Self { kind, client, service, real, expires })
    }
}

impl TcpState {
    fn parse(name: &str) -> Option<Self> {
        Some(match name {
            "ESTABLISHED" => Self::Established,
            "SYN_SENT" => Self::SynSent,
            "SYN_RECV" => Self::SynReceived,
            "FIN_WAIT" => Self::FinWait,
            "TIME_WAIT" => Self::TimeWait,
            "CLOSE" => Self::Close,
            "CLOSE_WAIT" => Self::CloseWait,
            "LAST_ACK" => Self::LastAck,
            "SYNACK" => Self::SynAck,
            _ => return None,
        })
    }

    pub(crate) fn from_number(number: u16) -> Option<Self> {
        use TcpState::{
            Close, CloseWait, Established, FinWait, LastAck, SynAck, SynReceived, SynSent, TimeWait,
        };
        let all = [
            Established,
            SynSent,
            SynReceived,
            FinWait,
            TimeWait,
            Close,
            CloseWait,
            LastAck,
            SynAck,
        ];
        all.into_iter().find(|state| *state as u16 == number)
    }

    /// Whether the kernel counts a connection in this state as active.
    pub(crate) fn is_active(self) -> bool {
        matches!(self, Self::Established | Self::SynSent | Self::SynReceived | Self::SynAck)
    }
}

/// Ports and IPv4 addresses are hexadecimal.
fn endpoint(address: &str, port: &str) -> Option<SocketAddr> {
    let address = match u32::from_str_radix(address, 16) {
        Ok(bits) => IpAddr::V4(Ipv4Addr::from(bits)),
        Err(_) => IpAddr::V6(address.parse().ok()?),
    };
    Some(SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> SocketAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn both_families_are_read() {
        let line = "TCP C0A801C8 A1B2 C0A80164 0050 0A090001 1F90 SYN_RECV         57";
        let wanted = Connection {
            kind: Kind::Tcp(TcpState::SynReceived),
            client: at("192.168.1.200:41394"),
            service: at("192.168.1.100:80"),
            real: at("10.9.0.1:8080"),
            expires: 57,
        };
        assert_eq!(Connection::parse(line), Some(wanted));
        let six = "fd00:0000:0000:0000:0000:0000:0000";
        let line = format!("UDP {six}:0001 A1B2 {six}:0100 0035 {six}:0011 0035 UDP 299");
        let read = Connection::parse(&line).expect("a connection");
        assert_eq!((read.kind, read.service), (Kind::Udp, at("[fd00::100]:53")));
    }

    #[test]
    fn the_heading_sctp_and_the_data_of_an_engine_are_left_out() {
        for line in [
            "Pro FromIP   FPrt ToIP     TPrt DestIP   DPrt State       Expires PEName PEData",
            "SCTP C0A801C8 A1B2 C0A80164 0050 0A090001 0050 ESTABLISHED     899",
            "UDP C0A801C8 0000 C0A80164 13C4 0A090001 13C4 ASSURED         299 sip call-17",
        ] {
            assert_eq!(Connection::parse(line), None, "{line}");
        }
    }
}
