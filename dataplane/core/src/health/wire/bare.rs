//! Bare probes: whole IP packets that ask a server one question, and the replies to them.
//!
//! The kernel knows nothing of these flows, so their ports must not be those of another flow. NAT
//! gives out no port from 512 to 599, so a probe comes from there first. Some firewalls drop such
//! ports, so every other attempt comes from the top of the range.

use std::net::{IpAddr, SocketAddr};

use crate::frame::Ip;
use crate::vrrp::checksum::Sum;

/// How many probes of one server can run at once. Each has a low and a high port.
pub const SLOTS: u16 = 16;
/// The ports of the first slot. Both are multiples of [`SLOTS`].
pub const FIRST_PORTS: [u16; 2] = [560, 65520];

pub const ICMP: u8 = 1;
pub const ICMPV6: u8 = 58;
const TCP: u8 = 6;
const UDP: u8 = 17;

const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;
const TTL: u8 = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// A TCP SYN.
    Handshake,
    /// A ping. The server's port must be 0.
    Echo,
    /// A UDP datagram.
    Datagram(Vec<u8>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The port is open, or the ping was answered. A datagram's reply is included.
    Accepted(Vec<u8>),
    Refused,
    Unreachable,
    /// The host has sent something that does not answer the question.
    Alive,
}

/// One question to one server.
#[derive(Clone, Debug)]
pub struct Exchange {
    pub own: IpAddr,
    pub server: SocketAddr,
    pub question: Question,
    pub slot: u16,
    /// A random number, which the reply to a SYN or a ping must repeat.
    pub nonce: u32,
}

impl Exchange {
    #[must_use]
    pub fn request(&self, attempt: u32) -> Vec<u8> {
        let port = FIRST_PORTS[usize::from(attempt % 2 == 1)] + self.slot;
        let ip = self.header();
        match &self.question {
            Question::Handshake => self.segment(port, self.nonce, SYN),
            Question::Echo => {
                let kind = if ip.protocol == ICMP { 8 } else { 128 };
                let identifier = port.to_be_bytes();
                let nonce = self.nonce.to_be_bytes();
                finish(ip, [&[kind, 0, 0, 0][..], &identifier, &[0, 0], &nonce].concat(), 2)
            }
            Question::Datagram(payload) => {
                let length = u16::try_from(payload.len() + 8).unwrap_or(u16::MAX);
                let header = [port, self.server.port(), length, 0].map(u16::to_be_bytes);
                finish(ip, [header.as_flattened(), payload].concat(), 6)
            }
        }
    }

    /// What `reply` says, if it belongs to this exchange.
    #[must_use]
    pub fn answer(&self, reply: &Reply) -> Option<Answer> {
        let is_own = (reply.own.ip(), reply.protocol) == (self.own, self.header().protocol)
            && reply.slot() == self.slot
            && (reply.server.ip(), reply.server.port()) == (self.server.ip(), self.server.port());
        is_own.then(|| match &reply.content {
            Content::Segment { flags, acknowledged }
                if flags & ACK != 0 && *acknowledged == self.nonce.wrapping_add(1) =>
            {
                match flags & (SYN | RST) {
                    SYN => Answer::Accepted(Vec::new()),
                    RST => Answer::Refused,
                    _ => Answer::Alive,
                }
            }
            Content::Echo { nonce } if *nonce == self.nonce => Answer::Accepted(Vec::new()),
            Content::Datagram(Some(payload)) => Answer::Accepted(payload.clone()),
            Content::Error { is_of_port: true } => Answer::Refused,
            Content::Error { is_of_port: false } => Answer::Unreachable,
            Content::Segment { .. } | Content::Echo { .. } | Content::Datagram(None) => {
                Answer::Alive
            }
        })
    }

    /// The reset that ends the handshake which `reply` has accepted.
    #[must_use]
    pub fn reset(&self, reply: &Reply) -> Option<Vec<u8>> {
        let is_open = self.question == Question::Handshake
            && matches!(self.answer(reply), Some(Answer::Accepted(_)));
        is_open.then(|| self.segment(reply.own.port(), self.nonce.wrapping_add(1), RST))
    }

    fn header(&self) -> Ip {
        let protocol = match self.question {
            Question::Handshake => TCP,
            Question::Datagram(_) => UDP,
            Question::Echo if self.own.is_ipv4() => ICMP,
            Question::Echo => ICMPV6,
        };
        Ip { source: self.own, destination: self.server.ip(), protocol }
    }

    fn segment(&self, port: u16, sequence: u32, flags: u8) -> Vec<u8> {
        // Some firewalls drop a SYN without a maximum segment size.
        let options: &[u8] = if flags == SYN { &[2, 4, 4, 196] } else { &[] };
        let words = if options.is_empty() { 0x50 } else { 0x60 };
        let ports = [port, self.server.port()].map(u16::to_be_bytes);
        let rest = [0, 0, 0, 0, words, flags, 4, 0, 0, 0, 0, 0];
        let bytes = [ports.as_flattened(), &sequence.to_be_bytes(), &rest, options].concat();
        finish(self.header(), bytes, 16)
    }
}

/// Writes the checksum at this offset of `payload`, and adds the header.
fn finish(ip: Ip, mut payload: Vec<u8>, offset: usize) -> Vec<u8> {
    let sum = match ip.protocol {
        ICMP => Sum::default().add(&payload).finish(),
        _ => ip.checksum(&payload),
    };
    // In UDP, zero means that there is no checksum.
    let sum = if sum == 0 && ip.protocol == UDP { 0xffff } else { sum };
    payload[offset..offset + 2].copy_from_slice(&sum.to_be_bytes());
    ip.packet(TTL, &payload)
}

/// A packet that may answer a bare probe. A ping's identifier stands for the own port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    pub server: SocketAddr,
    own: SocketAddr,
    protocol: u8,
    content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Content {
    Segment {
        flags: u8,
        acknowledged: u32,
    },
    Echo {
        nonce: u32,
    },
    /// `None` if only a part has come.
    Datagram(Option<Vec<u8>>),
    /// "Destination unreachable".
    Error {
        is_of_port: bool,
    },
}

impl Reply {
    /// Checksums are not verified, since a virtual interface may leave them unfinished.
    #[must_use]
    pub fn parse(packet: &[u8]) -> Option<Self> {
        let (ip, payload) = Ip::parse(packet)?;
        let (server_port, own_port, content) = match (ip.protocol, *payload.first()?) {
            (TCP, _) => {
                let content =
                    Content::Segment { flags: *payload.get(13)?, acknowledged: word(payload, 8)? };
                (half(payload, 0)?, half(payload, 2)?, content)
            }
            (UDP, _) => {
                let whole = payload.get(8..usize::from(half(payload, 4)?));
                (half(payload, 0)?, half(payload, 2)?, Content::Datagram(whole.map(Vec::from)))
            }
            (ICMP, 0) | (ICMPV6, 129) => {
                (0, half(payload, 4)?, Content::Echo { nonce: word(payload, 8)? })
            }
            (ICMP, 3) => return Self::of_error(payload, 3),
            (ICMPV6, 1) => return Self::of_error(payload, 4),
            _ => return None,
        };
        Self::new((ip.source, server_port), (ip.destination, own_port), ip.protocol, content)
    }

    fn of_error(message: &[u8], port_unreachable: u8) -> Option<Self> {
        let (ip, quoted) = Ip::parse(message.get(8..)?)?;
        let (own_port, server_port) = match ip.protocol {
            TCP | UDP => (half(quoted, 0)?, half(quoted, 2)?),
            _ => (half(quoted, 4)?, 0),
        };
        let content = Content::Error { is_of_port: message[1] == port_unreachable };
        Self::new((ip.destination, server_port), (ip.source, own_port), ip.protocol, content)
    }

    fn new(
        server: (IpAddr, u16),
        own: (IpAddr, u16),
        protocol: u8,
        content: Content,
    ) -> Option<Self> {
        let reply = Self { server: server.into(), own: own.into(), protocol, content };
        FIRST_PORTS.contains(&(own.1 - reply.slot())).then_some(reply)
    }

    #[must_use]
    pub fn slot(&self) -> u16 {
        self.own.port() % SLOTS
    }
}

fn half(bytes: &[u8], offset: usize) -> Option<u16> {
    Some(u16::from_be_bytes(*bytes.get(offset..)?.first_chunk()?))
}

fn word(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_be_bytes(*bytes.get(offset..)?.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENDS: [(&str, &str); 2] = [("10.0.0.1", "10.0.0.2:80"), ("fd00::1", "[fd00::2]:80")];

    fn exchange((own, server): (&str, &str), question: Question) -> Exchange {
        let own = own.parse().unwrap();
        let server = server.parse().unwrap();
        Exchange { own, server, question, slot: 3, nonce: u32::MAX }
    }

    fn from_server(exchange: &Exchange, protocol: u8, payload: &[u8]) -> Vec<u8> {
        Ip { source: exchange.server.ip(), destination: exchange.own, protocol }.packet(9, payload)
    }

    fn segment(exchange: &Exchange, port: u16, acknowledged: u8, flags: u8) -> Vec<u8> {
        let [high, low] = port.to_be_bytes();
        let header = [0, 80, high, low, 1, 2, 3, 4, 0, 0, 0, acknowledged, 0x50, flags, 0, 0];
        from_server(exchange, TCP, &header)
    }

    #[test]
    fn only_a_reply_to_the_own_syn_accepts_or_refuses() {
        for ends in ENDS {
            let exchange = exchange(ends, Question::Handshake);
            let answer = |port, acknowledged, flags| {
                let reply = Reply::parse(&segment(&exchange, port, acknowledged, flags))?;
                Some((exchange.answer(&reply)?, exchange.reset(&reply).is_some()))
            };
            for port in [563, 65523] {
                assert_eq!(answer(port, 0, SYN | ACK), Some((Answer::Accepted(vec![]), true)));
                assert_eq!(answer(port, 0, RST | ACK), Some((Answer::Refused, false)));
                assert_eq!(answer(port, 7, RST | ACK), Some((Answer::Alive, false)));
                assert_eq!(answer(port, 7, SYN | ACK), Some((Answer::Alive, false)));
            }
            assert_eq!([answer(564, 0, SYN | ACK), answer(1027, 0, SYN | ACK)], [None, None]);
        }
    }

    #[test]
    fn an_error_that_quotes_the_request_is_its_answer() {
        for (ends, protocol, closed, away) in
            [(ENDS[0], ICMP, [3, 3], [3, 1]), (ENDS[1], ICMPV6, [1, 4], [1, 3])]
        {
            let exchange = exchange(ends, Question::Datagram(b"odd".to_vec()));
            let request = exchange.request(1);
            let (ip, payload) = Ip::parse(&request).unwrap();
            assert_eq!(ip.checksum(payload), 0);
            for (kind, expected) in [(closed, Answer::Refused), (away, Answer::Unreachable)] {
                let error = [&kind[..], &[0; 6], &request].concat();
                let reply = Reply::parse(&from_server(&exchange, protocol, &error)).unwrap();
                assert_eq!(exchange.answer(&reply), Some(expected));
            }
        }
    }

    #[test]
    fn fuzzed_packets_are_replies_only_to_the_ports_of_probes() {
        let seeds = ENDS.map(|ends| segment(&exchange(ends, Question::Handshake), 563, 0, ACK));
        let check = |bytes: &[u8]| {
            let port = Reply::parse(bytes).map(|reply| reply.own.port());
            assert!(matches!(port, None | Some(560..576 | 65520..)));
            port.is_some()
        };
        leasehold_random::fuzz::run(&seeds, |_| {}, check);
    }
}
