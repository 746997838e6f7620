//! Detects firewalld, and firewalls that drop forwarded packets: nftables base chains on the forward
//! hook with a drop policy. This covers `iptables` too, except `iptables-legacy`.

use std::io;
use std::path::Path;

use leasehold_model::Family;
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP};
use netlink_packet_netfilter::nftables::{
    ChainAttribute, ChainMessage, Hook, InetHookNumber, NfTablesMessage,
};
use netlink_packet_netfilter::{NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily};

use crate::netlink::netfilter::{ask_family, ask_nftables};
use crate::netlink::nftables::NftSocket;

pub use leasehold_dataplane_core::firewall::{
    Dropping, FirewalldEffect, Manager, SET_CONNTRACK, barred_fallback, has_nat, nat_servers,
};

const TRIES: usize = 5;

/// `NF_DROP`.
const DROP: ChainAttribute = ChainAttribute::Policy(0);

/// Whether firewalld has rules in nftables, by either of its backends. `false` if the tables can't be
/// read.
#[must_use]
pub fn has_firewalld() -> bool {
    has_stateful_table("firewalld") || has_stateful_iptables_chain("FORWARD_direct")
}

/// Without conntrack there is no stateful rule, and the kernel need not load nftables just to answer.
pub(crate) fn has_conntrack() -> bool {
    Path::new("/proc/sys/net/netfilter/nf_conntrack_max").exists()
}

fn has_stateful_iptables_chain(name: &str) -> bool {
    let attributes =
        vec![ChainAttribute::Table("filter".to_owned()), ChainAttribute::Name(name.to_owned())];
    let ask = NfTablesMessage::GetChain(ChainMessage { attributes });
    has_conntrack() && ask_family(NetfilterProtoFamily::IPv4, ask, NLM_F_ACK).is_ok()
}

/// Whether nftables has a table of this name. Its rules must be such that they need conntrack.
fn has_stateful_table(name: &str) -> bool {
    has_conntrack() && matches!(NftSocket::open().and_then(|it| it.table(name)), Ok(Some(_)))
}

/// The firewall of this network namespace. Its chains are read again only after a change.
#[derive(Debug, Default)]
pub struct Firewall {
    generation: Option<u32>,
    dropping: Vec<Dropping>,
}

impl Firewall {
    /// A number that differs if the last reading has found the ruleset changed.
    #[must_use]
    pub fn generation(&self) -> Option<u32> {
        self.generation
    }

    /// The chains that drop forwarded packets by policy.
    ///
    /// # Errors
    /// If the chains can't be read. A kernel without nftables yields an empty list.
    pub fn forward_drops(&mut self) -> io::Result<Vec<Dropping>> {
        // A change during the dump may hide chains, so the generation is asked for again after it.
        for _ in 0..=TRIES {
            let generation = match NftSocket::open().and_then(|socket| socket.generation()) {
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
            let chains = ask_nftables(ask, NLM_F_DUMP)?.into_iter().filter_map(chain);
            (self.generation, self.dropping) = (generation, dropping(&Vec::from_iter(chains)));
        }
        Err(io::Error::other("the nftables rules kept changing while they were read"))
    }
}

/// Picks the chains that drop, and gives each the manager of its table.
fn dropping(chains: &[(Dropping, bool)]) -> Vec<Dropping> {
    let with_manager = |(own, _): &(Dropping, bool)| {
        let of_table = chains
            .iter()
            .filter(|(other, _)| other.family == own.family && other.table == own.table);
        let manager = of_table.filter_map(|(other, _)| Manager::of_chain(&other.chain)).max();
        Dropping { manager, ..own.clone() }
    };
    chains.iter().filter(|(_, drops)| *drops).map(with_manager).collect()
}

/// A chain, and whether it drops forwarded packets by policy.
#[expect(clippy::wildcard_enum_match_arm, reason = "few families and attributes matter")]
fn chain(message: NetfilterMessage) -> Option<(Dropping, bool)> {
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
    let mut table = None;
    let mut chain = None;
    let mut forwards = false;
    for attribute in found.attributes {
        match attribute {
            ChainAttribute::Table(name) => table = Some(name),
            ChainAttribute::Name(name) => chain = Some(name),
            ChainAttribute::Hook(hook) => forwards = hook.contains(&forward),
            _ => {}
        }
    }
    Some((Dropping { family, table: table?, chain: chain?, all, manager: None }, drops && forwards))
}
