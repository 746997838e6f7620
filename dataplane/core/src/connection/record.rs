//! What a director must know of a connection to carry it on, and how that travels.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use leasehold_model::Protocol;

use crate::service::{Flow, FlowState};
use crate::tickle::{ClientConnection, take};

/// The bits of a record's first byte, apart from the kind and the state.
const IS_IPV6: u8 = 0x80;
const IS_PORTABLE: u8 = 0x40;

/// A balanced connection, a UDP flow, or a persistent client. Its addresses have one family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    pub kind: Kind,
    pub state: State,
    pub client: SocketAddr,
    /// Where the client sends to.
    pub vip: SocketAddr,
    pub real: SocketAddr,
    /// What the real server sees as its client.
    pub source: SocketAddr,
    /// Another director can carry it on. That is not so if it uses an address of the holder's own.
    pub is_portable: bool,
}

/// A *template* ties a persistent client to its real server, as in IPVS. Its client has port 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Tcp,
    Udp,
    TcpTemplate,
    UdpTemplate,
    /// The template of a firewall mark, which is in the first four bytes of the record's `vip`.
    MarkTemplate,
}

/// UDP flows and templates are established until they end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The real server has answered a SYN, which may be forged.
    Opening,
    Established,
    HalfClosed,
    /// IPVS has seen one FIN. With DR and TUN it never sees the other.
    MaybeClosed,
    /// The kernel's entry is gone, and the client may not know.
    Lost,
    /// This removes the record.
    Closed,
    /// Closed by a FIN from both sides. Conntrack still keeps the source port out of use.
    TimeWait,
}

/// Tells a record from the others. The client's port comes first, as it settles most comparisons.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    pub(super) client_port: u16,
    pub(super) client: IpAddr,
    pub(super) vip_port: u16,
    pub(super) vip: IpAddr,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a record of a connection is incomplete, or of an unknown kind")]
pub struct InvalidRecord;

impl Kind {
    const ALL: [Self; 5] =
        [Self::Tcp, Self::Udp, Self::TcpTemplate, Self::UdpTemplate, Self::MarkTemplate];

    #[must_use]
    pub fn is_template(self) -> bool {
        !matches!(self, Self::Tcp | Self::Udp)
    }

    #[must_use]
    pub fn protocol(self) -> Protocol {
        match self {
            Self::Udp | Self::UdpTemplate => Protocol::Udp,
            Self::Tcp | Self::TcpTemplate | Self::MarkTemplate => Protocol::Tcp,
        }
    }
}

impl State {
    const ALL: [Self; 7] = [
        Self::Opening,
        Self::Established,
        Self::HalfClosed,
        Self::MaybeClosed,
        Self::Lost,
        Self::Closed,
        Self::TimeWait,
    ];

    #[must_use]
    pub fn is_closed(self) -> bool {
        matches!(self, Self::Closed | Self::TimeWait)
    }
}

impl Record {
    /// An established, portable record without source NAT.
    #[must_use]
    pub fn new(kind: Kind, client: SocketAddr, vip: SocketAddr, real: SocketAddr) -> Self {
        let state = State::Established;
        Self { kind, state, client, vip, real, source: client, is_portable: true }
    }

    #[must_use]
    pub fn with_state(self, state: State) -> Self {
        Self { state, ..self }
    }

    #[must_use]
    pub fn id(&self) -> Id {
        Id::new(self.kind, self.client, self.vip)
    }

    #[must_use]
    pub fn has_source_nat(&self) -> bool {
        self.source.ip() != self.client.ip()
    }

    /// `idle` is the time since the kernel last told of it.
    #[must_use]
    pub fn flow(&self, idle: Duration) -> Flow {
        let state = match self.state {
            State::Opening => FlowState::Opening,
            State::Established => FlowState::Established,
            State::HalfClosed => FlowState::HalfClosed,
            State::MaybeClosed => FlowState::MaybeClosed { idle },
            State::Lost | State::Closed | State::TimeWait => FlowState::Closed,
        };
        let Self { client, vip: destination, real: translated, .. } = *self;
        Flow { protocol: self.kind.protocol(), state, client, destination, translated }
    }

    /// The connection as a client knows it, if that client would wait for it in vain. A client in its
    /// handshake repeats its SYN, and may not exist at all.
    #[must_use]
    pub fn waiting_client(&self) -> Option<ClientConnection> {
        (self.kind == Kind::Tcp && self.state != State::Opening && !self.state.is_closed())
            .then(|| ClientConnection::new(self.vip, self.client))
    }

    /// Appends 25 bytes for IPv4, and 73 for IPv6, as `CopyPart` in peer.proto describes.
    pub fn encode(&self, bytes: &mut Vec<u8>) {
        let flag = |is_set, bit| if is_set { bit } else { 0 };
        let flags = flag(self.vip.is_ipv6(), IS_IPV6) | flag(self.is_portable, IS_PORTABLE);
        bytes.push(flags | (self.kind as u8) << 3 | self.state as u8);
        for end in [self.client, self.vip, self.real, self.source] {
            match end.ip() {
                IpAddr::V4(address) => bytes.extend(address.octets()),
                IpAddr::V6(address) => bytes.extend(address.octets()),
            }
            bytes.extend(end.port().to_be_bytes());
        }
    }

    /// Takes the first record off `bytes`.
    pub fn take(bytes: &mut &[u8]) -> Option<Self> {
        let [first] = take(bytes)?;
        let mut end = || {
            let address = match first & IS_IPV6 {
                0 => IpAddr::from(take::<4>(bytes)?),
                _ => IpAddr::from(take::<16>(bytes)?),
            };
            Some(SocketAddr::new(address, u16::from_be_bytes(take(bytes)?)))
        };
        Some(Self {
            kind: *Kind::ALL.get(usize::from(first >> 3 & 7))?,
            state: *State::ALL.get(usize::from(first & 7))?,
            client: end()?,
            vip: end()?,
            real: end()?,
            source: end()?,
            is_portable: first & IS_PORTABLE != 0,
        })
    }
}

impl Id {
    /// Sorts before every other.
    pub(super) const FIRST: Self = {
        let none = IpAddr::V4(std::net::Ipv4Addr::UNSPECIFIED);
        Self { client_port: 0, client: none, vip_port: 0, vip: none, kind: Kind::Tcp }
    };

    #[must_use]
    pub fn new(kind: Kind, client: SocketAddr, vip: SocketAddr) -> Self {
        let client_port = client.port();
        let vip_port = vip.port();
        Self { client_port, client: client.ip(), vip_port, vip: vip.ip(), kind }
    }
}

/// The reverse of [`Record::encode`].
///
/// # Errors
/// If any of the bytes is no part of a valid record.
pub fn decode(mut bytes: &[u8]) -> Result<Vec<Record>, InvalidRecord> {
    let next = || (!bytes.is_empty()).then(|| Record::take(&mut bytes).ok_or(InvalidRecord));
    std::iter::from_fn(next).collect()
}
