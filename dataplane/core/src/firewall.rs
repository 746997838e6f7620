//! What the host's firewall means for NAT services, and which command lets them through. Rules are
//! never evaluated: only the names and policies of chains are known.

use std::fmt;
use std::net::SocketAddr;

use leasehold_model::{
    Code, Config, Dataplane, Family, Forward, Problem, Protocol, RealServer, VirtualServer,
};

/// A forward chain whose policy drops every packet that its rules do not accept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dropping {
    /// `None`: both IPv4 and IPv6.
    pub family: Option<Family>,
    pub table: String,
    pub chain: String,
    /// The chain has no rules, so it drops every packet.
    pub all: bool,
    pub manager: Option<Manager>,
}

/// A program that keeps rules in a table, and has its own way to add more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Manager {
    Docker,
    Ufw,
}

impl Manager {
    /// The program that creates a chain of this name.
    #[must_use]
    pub fn of_chain(name: &str) -> Option<Self> {
        match name {
            "DOCKER-USER" => Some(Self::Docker),
            "ufw-user-forward" | "ufw6-user-forward" => Some(Self::Ufw),
            _ => None,
        }
    }
}

impl Dropping {
    #[must_use]
    pub fn concerns(&self, family: Family) -> bool {
        self.family.is_none_or(|own| own == family)
    }

    /// Says how to accept the traffic to and from a real server.
    #[must_use]
    pub fn remedy(&self, protocol: Protocol, real: SocketAddr) -> String {
        let protocol = match protocol {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
            Protocol::Sctp => "sctp",
        };
        let address = real.ip();
        let six = if real.is_ipv6() { "6" } else { "" };
        let port = |prefix: String| match real.port() {
            0 => String::new(),
            port => format!(" {prefix}port {port}"),
        };
        let [to, from] = [("to", 'd'), ("from", 's')].map(|(way, side)| match self.manager {
            Some(Manager::Ufw) => {
                format!("ufw route allow proto {protocol} {way} {address}{}", port(String::new()))
            }
            Some(Manager::Docker) => format!(
                "ip{six}tables -I DOCKER-USER -p {protocol} -{side} {address}{} -j ACCEPT",
                port(format!("--{side}"))
            ),
            None => format!(
                "nft insert rule {} {} {} ip{six} {side}addr {address}{} accept",
                self.family_name(),
                self.table,
                self.chain,
                port(format!("{protocol} {side}"))
            ),
        });
        format!("allow forwarding for each real server, as in `{to} && {from}`")
    }

    fn family_name(&self) -> &'static str {
        match self.family {
            None => "inet",
            Some(Family::Inet) => "ip",
            Some(Family::Inet6) => "ip6",
        }
    }
}

impl fmt::Display for Dropping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "chain {} of nftables table {} {}", self.chain, self.family_name(), self.table)
    }
}

/// The remedy where firewalld drops the NAT replies of IPVS, and the daemon leaves the sysctl alone.
pub const SET_CONNTRACK: &str = "on every director, put `ip_vs` in /etc/modules-load.d/ip_vs.conf \
    and `net.ipv4.vs.conntrack=1` in /etc/sysctl.d/ip_vs.conf, and load both; see \
    guides/firewalls.md in the manual";

/// Why a director under firewalld balances nothing, if its kernel has no IPVS.
#[must_use]
pub fn barred_fallback() -> Problem {
    Problem::new(
        "it cannot balance: its kernel has no IPVS, and nftables would serve ports that firewalld \
         has closed",
        Code::FirewalldBypassed.remedy(),
    )
}

/// What a director's firewalld does to the NAT services.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FirewalldEffect {
    /// It accepts whatever nftables has translated, or with `StrictForwardPorts` rejects it.
    Bypassed,
    /// It would be bypassed, so the [fallback](crate::service::Fallback) to nftables is barred.
    BarsFallback,
    /// It drops the replies as invalid, unless `net.ipv4.vs.conntrack` is set.
    NeedsConntrack,
    /// The same, but with that sysctl it would drop the packets of DR and TUN services.
    MixedMethods,
}

impl FirewalldEffect {
    /// `None` if no service uses NAT.
    #[must_use]
    pub fn of(config: &Config, has_ipvs: bool) -> Option<Self> {
        let servers = || config.virtual_servers.iter();
        let is_all_nat =
            |server: &VirtualServer| nat_servers(server).count() == server.real_servers.len();
        servers().find_map(|server| nat_servers(server).next())?;
        Some(if config.global.dataplane == Dataplane::Nftables {
            Self::Bypassed
        } else if !has_ipvs {
            Self::BarsFallback
        } else if servers().all(is_all_nat) {
            Self::NeedsConntrack
        } else {
            Self::MixedMethods
        })
    }

    /// Whether the daemon sets the sysctl. Once it `has_set` it, working NAT services depend on it.
    #[must_use]
    pub fn sets_conntrack(self, has_set: bool, may_begin: bool) -> bool {
        match self {
            Self::Bypassed | Self::BarsFallback => false,
            Self::NeedsConntrack => has_set || may_begin,
            Self::MixedMethods => has_set,
        }
    }

    /// The warning for a director that serves NAT while the sysctl is off.
    #[must_use]
    pub fn warning_without_conntrack(self) -> String {
        self.warning().unwrap_or_else(|| {
            format!(
                "net.ipv4.vs.conntrack is 0, so by default firewalld drops the replies of NAT real \
                 servers; {SET_CONNTRACK}"
            )
        })
    }

    /// `None` if the operator has nothing to do.
    #[must_use]
    pub fn warning(self) -> Option<String> {
        match self {
            Self::Bypassed => Some(
                "firewalld's port rules do not apply to virtual servers that nftables balances, so \
                 they are open to every client, or closed if firewalld has StrictForwardPorts=yes; \
                 see guides/security.md in the manual"
                    .to_owned(),
            ),
            Self::BarsFallback => Some(barred_fallback().to_string()),
            Self::NeedsConntrack => None,
            Self::MixedMethods => Some(format!(
                "by default, firewalld does not let NAT through beside DR or TUN; {SET_CONNTRACK}"
            )),
        }
    }
}

/// Whether any real server is reached by NAT.
#[must_use]
pub fn has_nat(server: &VirtualServer) -> bool {
    nat_servers(server).next().is_some()
}

/// The real servers that are reached by NAT.
pub fn nat_servers(server: &VirtualServer) -> impl Iterator<Item = &RealServer> {
    server.real_servers.iter().filter(|real| real.lb_kind.unwrap_or(server.lb_kind) == Forward::Nat)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{at, config, server};

    #[test]
    fn conntrack_is_needed_only_if_ipvs_balances_by_nat_alone() {
        let direct = server("10.0.0.1:80", &["10.0.1.1:80"]);
        let nat =
            VirtualServer { lb_kind: Forward::Nat, ..server("10.0.0.2:80", &["10.0.1.1:80"]) };
        let effect = |servers, has_ipvs| FirewalldEffect::of(&config(servers), has_ipvs);
        assert_eq!(effect(vec![direct.clone()], true), None);
        assert_eq!(effect(vec![nat.clone()], true), Some(FirewalldEffect::NeedsConntrack));
        assert_eq!(effect(vec![nat.clone()], false), Some(FirewalldEffect::BarsFallback));
        assert_eq!(effect(vec![nat, direct], true), Some(FirewalldEffect::MixedMethods));
    }

    #[test]
    fn a_direct_service_neither_sets_conntrack_nor_takes_it_away() {
        assert!(FirewalldEffect::NeedsConntrack.sets_conntrack(false, true));
        assert!(!FirewalldEffect::NeedsConntrack.sets_conntrack(false, false));
        assert!(FirewalldEffect::MixedMethods.sets_conntrack(true, false));
        assert!(!FirewalldEffect::MixedMethods.sets_conntrack(false, true));
    }

    #[test]
    fn nat_alone_is_a_warning_only_without_conntrack() {
        let effect = FirewalldEffect::NeedsConntrack;
        assert_eq!(effect.warning(), None);
        assert!(effect.warning_without_conntrack().ends_with(SET_CONNTRACK));
    }

    #[test]
    fn the_remedy_is_the_line_for_the_firewall() {
        let (table, chain) = ("filter".to_owned(), "forward".to_owned());
        let chain = Dropping { family: None, table, chain, all: false, manager: None };
        for (manager, real, line) in [
            (Some(Manager::Ufw), "10.0.1.1:0", "`ufw route allow proto udp to 10.0.1.1 && "),
            (
                Some(Manager::Docker),
                "[fd00::1]:53",
                "ip6tables -I DOCKER-USER -p udp -s fd00::1 --sport 53 -j ACCEPT`",
            ),
            (None, "10.0.1.1:53", "inet filter forward ip daddr 10.0.1.1 udp dport 53 accept"),
        ] {
            let remedy = Dropping { manager, ..chain.clone() }.remedy(Protocol::Udp, at(real));
            assert!(remedy.contains(line), "{remedy}");
        }
    }
}
