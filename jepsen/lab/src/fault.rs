//! Builds the nftables ruleset that blocks traffic or drops random frames between bridge ports.
//!
//! Every change replaces the whole table in one transaction. A partition of many host pairs
//! therefore starts and ends atomically, and no stale rule remains.

use std::fmt::Write;

/// The traffic that a cut blocks. Other traffic between the same hosts still passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Traffic {
    /// Every frame.
    All,
    /// TCP from or to this port.
    Tcp(u16),
    /// UDP from or to this port.
    Udp(u16),
    /// Frames of this EtherType.
    EtherType(u16),
    /// IPv4 or IPv6 packets of this protocol, such as 112 for VRRP.
    Protocol(u8),
    /// ARP.
    Arp,
}

/// Traffic that is blocked from one bridge port to another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cut {
    pub(crate) from: String,
    pub(crate) to: String,
    pub(crate) traffic: Traffic,
}

/// Random loss of a percentage of the frames from one bridge port to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Loss {
    pub(crate) from: String,
    pub(crate) to: String,
    pub(crate) percent: u8,
}

/// The nftables ruleset that implements exactly these cuts and losses.
pub(crate) fn ruleset<'a>(
    cuts: impl IntoIterator<Item = &'a Cut>,
    losses: impl IntoIterator<Item = &'a Loss>,
) -> String {
    let mut rules = String::new();
    for Loss { from, to, percent } in losses {
        writeln!(
            rules,
            "iifname \"{from}\" oifname \"{to}\" numgen random mod 100 < {percent} counter drop"
        )
        .expect("writing to a string can't fail");
    }
    for Cut { from, to, traffic } in cuts {
        for matching in matches(*traffic) {
            writeln!(rules, "iifname \"{from}\" oifname \"{to}\" {matching} counter drop")
                .expect("writing to a string can't fail");
        }
    }
    format!(
        "table bridge lab\ndelete table bridge lab\ntable bridge lab {{\nchain forward {{\n\
         type filter hook forward priority 0; policy accept;\n{rules}}}\n}}\n"
    )
}

fn matches(traffic: Traffic) -> Vec<String> {
    match traffic {
        Traffic::All => vec![String::new()],
        Traffic::Tcp(port) => vec![format!("tcp dport {port}"), format!("tcp sport {port}")],
        Traffic::Udp(port) => vec![format!("udp dport {port}"), format!("udp sport {port}")],
        Traffic::EtherType(number) => vec![format!("ether type {number:#x}")],
        Traffic::Protocol(number) => {
            vec![format!("ip protocol {number}"), format!("ip6 nexthdr {number}")]
        }
        Traffic::Arp => vec!["ether type arp".to_owned()],
    }
}
