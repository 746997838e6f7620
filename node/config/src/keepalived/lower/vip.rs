//! Reads `virtual_ipaddress` and `virtual_ipaddress_excluded`.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use leasehold_model::{Scope, Vip, Zoned};

use super::value::any;
use super::{Lower, Router};
use crate::document::routing;
use crate::keepalived::keywords::{self, Block};
use crate::keepalived::report::At;
use crate::keepalived::syntax::{Statement, Word};

/// Options that are followed by a value of their own.
const WITH_VALUE: [&str; 4] = ["peer", "preferred_lft", "track_group", "metric"];

/// Reads one VIP per line.
pub(super) fn addresses(lower: &mut Lower<'_>, block: &Statement) -> Vec<At<Vip>> {
    let lines = lower.block(block).unwrap_or_default();
    lines.iter().filter_map(|line| address(lower, line)).collect()
}

/// Keeps only the first line of a repeated address. keepalived tries to add both, and the kernel
/// keeps the first. The same link-local address on different links is not a repeat.
pub(super) fn drop_repeated(lower: &mut Lower<'_>, router: &mut Router) {
    let interface = router.interface_name().to_owned();
    let mut seen = BTreeSet::new();
    for list in [&mut router.addresses, &mut router.excluded] {
        list.retain(|At { value: vip, at }| {
            let is_new =
                seen.insert(Zoned::new(vip.address, vip.dev.as_ref().unwrap_or(&interface)));
            if !is_new {
                let message = format!("{} is given twice: the first is used", vip.address);
                lower.report.warn(*at, message, "remove one of them");
            }
            is_new
        });
    }
}

/// Reports an error if an instance has no VIPs but has an unknown block that contains addresses.
/// The block is probably a misspelt `virtual_ipaddress`, and applying the file would remove the
/// VIPs.
pub(super) fn refuse_misspelt(lower: &mut Lower<'_>, lines: &[Statement]) {
    for statement in
        lines.iter().filter(|line| keywords::find(Block::Instance, line.name()).is_none())
    {
        if statement.block.iter().flatten().any(|line| looks_like_address(line.name())) {
            let message = format!(
                "the instance has no VIP, but the unknown block `{}` contains addresses",
                statement.name()
            );
            lower.report.error(
                statement.keyword.at,
                message,
                "rename the block to virtual_ipaddress, or remove it",
            );
        }
    }
}

/// Warns about an instance without VIPs, which may be caused by an empty include or a typo.
pub(super) fn warn_if_empty(lower: &mut Lower<'_>, router: &Router, lines: &[Statement]) {
    let is_meant = lines.iter().any(|line| line.name() == "no_virtual_ipaddress");
    if router.addresses.is_empty() && router.excluded.is_empty() && !router.broken && !is_meant {
        let hint = "add virtual_ipaddress, or no_virtual_ipaddress if it needs none";
        lower.report.warn(router.at, format!("{} has no virtual address", router.name), hint);
    }
}

fn address(lower: &mut Lower<'_>, line: &Statement) -> Option<At<Vip>> {
    if line.block.is_some() {
        lower.report.error(
            line.keyword.at,
            "an address does not take a { } block",
            "remove the braces",
        );
        return None;
    }
    let mut vip = read_address(lower, &line.keyword)?;
    let mut words = line.arguments.iter();
    let mut prefix = vip.prefix;
    while let Some(word) = words.next() {
        match word.text.as_str() {
            "dev" => vip.dev = argument(lower, word, words.next()),
            "label" if vip.address.is_ipv6() => {
                words.next();
                lower.report.warn(
                    word.at,
                    "the label is ignored: an IPv6 address can't have a label",
                    "remove it",
                );
            }
            "label" => vip.label = argument(lower, word, words.next()),
            "brd" | "broadcast" => vip.broadcast = broadcast(lower, word, words.next(), &vip),
            "scope" => vip.scope = scope(lower, word, words.next()),
            // A later `brd +` still needs the written prefix.
            "noprefixroute" => prefix = if vip.address.is_ipv4() { 32 } else { 128 },
            option if looks_like_address(option) => {
                let message = format!("{option} is a second address on the same line");
                lower.report.error(word.at, message, "write one address per line");
            }
            option => {
                if WITH_VALUE.contains(&option) {
                    words.next();
                }
                warn_unsupported(lower, word);
            }
        }
    }
    Some(At { value: Vip { prefix, ..vip }, at: line.keyword.at })
}

fn looks_like_address(text: &str) -> bool {
    text.split('/').next().is_some_and(|address| address.parse::<IpAddr>().is_ok())
}

fn read_address(lower: &mut Lower<'_>, word: &Word) -> Option<Vip> {
    let (text, prefix) = match word.text.split_once('/') {
        Some((text, prefix)) => (text, Some(prefix)),
        None => (word.text.as_str(), None),
    };
    let Ok(address) = text.parse::<IpAddr>() else {
        let message = format!("{:?} is not a valid IP address", word.text);
        lower.report.error(word.at, message, "for example 10.0.0.1/24 or fd00::1/64");
        return None;
    };
    let longest = if address.is_ipv4() { 32 } else { 128 };
    let prefix = match prefix {
        None => longest,
        Some(text) => match text.parse().ok().filter(|prefix| (1..=longest).contains(prefix)) {
            Some(prefix) => prefix,
            None => {
                let message = format!("/{text} is not a valid prefix length for {address}");
                lower.report.error(word.at, message, &format!("expected /1 to /{longest}"));
                return None;
            }
        },
    };
    let scope = Scope::Global;
    Some(Vip { address, prefix, dev: None, label: None, broadcast: None, scope })
}

fn argument(lower: &mut Lower<'_>, option: &Word, value: Option<&Word>) -> Option<String> {
    lower.after(option, value, "a word", any)
}

fn broadcast(
    lower: &mut Lower<'_>,
    option: &Word,
    value: Option<&Word>,
    vip: &Vip,
) -> Option<Ipv4Addr> {
    let text = argument(lower, option, value)?;
    let hosts = u32::MAX.checked_shr(u32::from(vip.prefix)).unwrap_or(0);
    match (text.as_str(), vip.address) {
        ("+" | "-", IpAddr::V4(_)) if vip.prefix > 30 => {
            let message = format!(
                "brd {text} has no effect: a /{} network has no broadcast address",
                vip.prefix
            );
            lower.report.warn(
                option.at,
                message,
                "use a shorter prefix, or write the broadcast address itself",
            );
            None
        }
        // As in `ip address`, `+` sets all host bits and `-` clears them.
        ("+", IpAddr::V4(v4)) => Some(Ipv4Addr::from_bits(v4.to_bits() | hosts)),
        ("-", IpAddr::V4(v4)) => Some(Ipv4Addr::from_bits(v4.to_bits() & !hosts)),
        (text, IpAddr::V4(_) | IpAddr::V6(_)) => {
            let address = text.parse().ok();
            if address.is_none() {
                let message = format!("brd {text} is not a valid IPv4 address");
                lower.report.error(option.at, message, "");
            }
            address
        }
    }
}

fn scope(lower: &mut Lower<'_>, option: &Word, value: Option<&Word>) -> Scope {
    let Some(text) = argument(lower, option, value) else { return Scope::Global };
    routing::scope(&text).unwrap_or_else(|| {
        let message = format!("scope {text} is unknown");
        lower.report.error(option.at, message, "expected global, site, link or host");
        Scope::Global
    })
}

fn warn_unsupported(lower: &mut Lower<'_>, word: &Word) {
    let name = &word.text;
    match keywords::find(Block::VirtualAddress, name) {
        Some(known) => lower.report.warn(word.at, known.warning(), ""),
        None => {
            let hint = keywords::suggest(Block::VirtualAddress, name).unwrap_or_default();
            lower.report.warn(word.at, format!("unknown option `{name}` is ignored"), &hint);
        }
    }
}
