//! Detects firewalls that drop forwarded packets: nftables base chains on the forward hook with a
//! drop policy. This covers `iptables` too, except `iptables-legacy`.

use std::fmt;
use std::io;

use leasehold_model::Family;
use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_netfilter::nftables::{
    ChainAttribute, ChainMessage, Hook, InetHookNumber, NfTablesMessage,
};
use netlink_packet_netfilter::{NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily};

use crate::netfilter::{ask_nftables, ruleset_generation};

const TRIES: usize = 5;

/// `NF_DROP`.
const DROP: ChainAttribute = ChainAttribute::Policy(0);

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

/// The firewall of this network namespace. Its chains are read again only after a change.
#[derive(Debug, Default)]
pub struct Firewall {
    generation: Option<u32>,
    dropping: Vec<Dropping>,
}

impl Firewall {
    /// The chains that drop forwarded packets by policy.
    ///
    /// # Errors
    /// If the chains can't be read. A kernel without nftables yields an empty list.
    pub fn forward_drops(&mut self) -> io::Result<Vec<Dropping>> {
        // A change during the dump may hide chains, so the generation is asked for again after it.
        for _ in 0..=TRIES {
            let generation = match ruleset_generation() {
                Err(error)
                    if matches!(
                        error.raw_os_error(),
                        Some(libc::EPROTONOSUPPORT | libc::EINVAL)
                    ) =>
                {
                    return Ok(Vec::new());
                }
                other => Some(other?),
            };
            if generation == self.generation {
                return Ok(self.dropping.clone());
            }
            let ask = NfTablesMessage::GetChain(ChainMessage { attributes: Vec::new() });
            let chains = ask_nftables(ask, NLM_F_DUMP)?.into_iter();
            (self.generation, self.dropping) = (generation, chains.filter_map(dropping).collect());
        }
        Err(io::Error::other("the nftables rules kept changing while they were read"))
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "few families and attributes matter")]
fn dropping(message: NetfilterMessage) -> Option<Dropping> {
    let family = match message.header.family {
        NetfilterProtoFamily::Inet => None,
        NetfilterProtoFamily::IPv4 => Some(Family::Inet),
        NetfilterProtoFamily::IPv6 => Some(Family::Inet6),
        // Other families, such as bridge, do not forward our traffic.
        _ => return None,
    };
    let NetfilterMessageInner::NfTables(NfTablesMessage::NewChain(found)) = message.inner else {
        return None;
    };
    let [drops, all] = [DROP, ChainAttribute::Use(0)].map(|sign| found.attributes.contains(&sign));
    let forward = Hook::Number(InetHookNumber::Forward.into());
    let (mut table, mut chain, mut forwards) = (None, None, false);
    for attribute in found.attributes {
        match attribute {
            ChainAttribute::Table(name) => table = Some(name),
            ChainAttribute::Name(name) => chain = Some(name),
            ChainAttribute::Hook(hook) => forwards = hook.contains(&forward),
            _ => {}
        }
    }
    (drops && forwards).then_some(Dropping { family, table: table?, chain: chain?, all })
}
