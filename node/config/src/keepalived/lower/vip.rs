//! Reads `virtual_ipaddress` and `virtual_ipaddress_excluded`.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, Ipv4Addr};

use leasehold_model::{Scope, Vip};

use super::Lower;
use super::value::any;
use crate::keepalived::keywords::values::Spelled;
use crate::keepalived::keywords::{self, Block};
use crate::keepalived::report::At;
use crate::keepalived::syntax::{Statement, Word};

/// Options that are followed by a value of their own.
const WITH_VALUE: [&str; 4] = ["peer", "preferred_lft", "track_group", "metric"];

/// Reads one VIP per line. If an address is repeated, the first line wins: keepalived adds both,
/// and the kernel keeps the first.
pub(super) fn addresses(lower: &mut Lower<'_>, block: &Statement) -> Vec<At<Vip>> {
    let (mut all, mut lines) = (Vec::new(), BTreeMap::new());
    for line in lower.block(block).unwrap_or_default() {
        let Some(new) = address(lower, line) else { continue };
        let address = new.value.address;
        match lines.entry(address) {
            Entry::Occupied(first) => {
                let message = format!(
                    "{address} is written again, and counts once, as in line {}",
                    first.get()
                );
                lower.report.warn(new.at, message, "remove this line");
            }
            Entry::Vacant(first) => {
                first.insert(new.at.line);
                all.push(new);
            }
        }
    }
    all
}

fn address(lower: &mut Lower<'_>, line: &Statement) -> Option<At<Vip>> {
    if line.block.is_some() {
        lower.report.error(line.keyword.at, "an address takes no { }", "remove the braces");
        return None;
    }
    let mut vip = read_address(lower, &line.keyword)?;
    let mut words = line.arguments.iter();
    while let Some(word) = words.next() {
        match word.text.as_str() {
            "dev" => vip.dev = argument(lower, word, words.next()),
            "label" => vip.label = argument(lower, word, words.next()),
            "brd" | "broadcast" => vip.broadcast = broadcast(lower, word, words.next(), &vip),
            "scope" => vip.scope = scope(lower, word, words.next()),
            option if looks_like_address(option) => {
                let message = format!("{option} is a second address in one line");
                lower.report.error(word.at, message, "one address per line");
            }
            option => {
                if WITH_VALUE.contains(&option) {
                    words.next();
                }
                unserved(lower, word);
            }
        }
    }
    Some(At { value: vip, at: line.keyword.at })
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
        let message = format!("{:?} is no address", word.text);
        lower.report.error(word.at, message, "for example 10.0.0.1/24 or fd00::1/64");
        return None;
    };
    let longest = if address.is_ipv4() { 32 } else { 128 };
    let prefix = match prefix {
        None => longest,
        Some(text) => match text.parse().ok().filter(|prefix| (1..=longest).contains(prefix)) {
            Some(prefix) => prefix,
            None => {
                let message = format!("/{text} is no prefix length of {address}");
                lower.report.error(word.at, message, &format!("/1 to /{longest}"));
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
            let message = format!("brd {text} has no effect: /{} has no broadcast", vip.prefix);
            lower.report.warn(option.at, message, "give a prefix, or the address");
            None
        }
        // All host bits set, and all clear.
        ("+", IpAddr::V4(v4)) => Some(Ipv4Addr::from_bits(v4.to_bits() | hosts)),
        ("-", IpAddr::V4(v4)) => Some(Ipv4Addr::from_bits(v4.to_bits() & !hosts)),
        (text, IpAddr::V4(_) | IpAddr::V6(_)) => {
            let address = text.parse().ok();
            if address.is_none() {
                let message = format!("brd {text} is no IPv4 address");
                lower.report.error(option.at, message, "");
            }
            address
        }
    }
}

fn scope(lower: &mut Lower<'_>, option: &Word, value: Option<&Word>) -> Scope {
    let Some(text) = argument(lower, option, value) else { return Scope::Global };
    let scope = match text.as_str() {
        "0" => Some(Scope::Global),
        "200" => Some(Scope::Site),
        "253" => Some(Scope::Link),
        "254" => Some(Scope::Host),
        word => Scope::from_word(word),
    };
    scope.unwrap_or_else(|| {
        let message = format!("scope {text} is unknown");
        lower.report.error(option.at, message, "global, site, link or host");
        Scope::Global
    })
}

fn unserved(lower: &mut Lower<'_>, word: &Word) {
    let name = &word.text;
    match keywords::find(Block::VirtualAddress, name) {
        Some(known) => lower.report.warn(word.at, known.warning(), ""),
        None => {
            let hint = keywords::suggest(Block::VirtualAddress, name).unwrap_or_default();
            lower.report.warn(word.at, format!("unknown option `{name}` is ignored"), &hint);
        }
    }
}
