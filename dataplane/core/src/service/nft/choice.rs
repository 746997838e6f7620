//! The rules that pick one of a service's real servers: a rule for each, tried in order.
//!
//! A map for each service would need only one rule. But the kernel keeps a table's maps in a list, so
//! the time to load them grows with the square of their number.

use super::Contents;

/// The most rules that a packet meets in one chain. Longer lists are split into further chains.
const RULES_MAX: usize = 32;

#[derive(Clone, Copy)]
pub(super) enum Choice<'a> {
    InTurn,
    /// Each share has a range of the hash's values, in order.
    ByHash {
        source: &'a str,
        seed: &'a str,
    },
}

pub(super) struct Share {
    /// Above 0.
    pub(super) weight: u32,
    /// The end of the rule. Without one, the packets of this share of a hash go on to later rules.
    pub(super) action: Option<String>,
}

impl Choice<'_> {
    /// The rules for `shares`. Any further chains go to `contents`, with names that begin with `name`.
    pub(super) fn rules(
        self,
        name: &str,
        mut shares: Vec<Share>,
        contents: &mut Contents,
    ) -> Vec<String> {
        let divisor = shares.iter().map(|share| share.weight).fold(0, gcd);
        shares.iter_mut().for_each(|share| share.weight /= divisor);
        let all = sum(&shares);
        self.rules_from(name, &shares, (0, all), contents)
    }

    /// `first` is the sum of the weights before `shares`, and `all` that of the whole service.
    fn rules_from(
        self,
        name: &str,
        shares: &[Share],
        (first, all): (u32, u32),
        contents: &mut Contents,
    ) -> Vec<String> {
        if shares.len() > RULES_MAX {
            let mut from = first;
            let parts = shares.chunks(shares.len().div_ceil(RULES_MAX).max(RULES_MAX));
            let jumps = Vec::from_iter(parts.enumerate().map(|(nth, part)| {
                let name = format!("{name}.{nth}");
                let rules = self.rules_from(&name, part, (from, all), contents);
                contents.add_chain(&name, rules);
                from += sum(part);
                Share { weight: sum(part), action: Some(format!("jump {name}")) }
            }));
            return self.rules_from(name, &jumps, (first, all), contents);
        }
        match self {
            Self::InTurn => in_turn(shares),
            Self::ByHash { source, seed } => {
                ranges(&format!("jhash {source} mod {all} seed {seed}"), first, shares)
            }
        }
    }
}

/// Each rule counts the connections that reach it, and takes its share of them at even intervals. The
/// lightest server comes first, since a share of over a half has no such interval.
fn in_turn(shares: &[Share]) -> Vec<String> {
    let mut lightest_first = Vec::from_iter(shares);
    lightest_first.sort_by_key(|share| share.weight);
    let mut left = sum(shares);
    let rule = |share: &Share| {
        let divisor = gcd(share.weight, left);
        let taken = share.weight / divisor;
        let period = left / divisor;
        left -= share.weight;
        let interval = period / taken;
        let mut rule = String::new();
        if interval * taken < period {
            rule += &format!("numgen inc mod {period} < {} ", interval * taken);
        }
        if interval > 1 {
            rule += &format!("numgen inc mod {interval} 0 ");
        }
        Some(rule + share.action.as_ref()?)
    };
    lightest_first.into_iter().filter_map(rule).collect()
}

fn ranges(number: &str, mut next: u32, shares: &[Share]) -> Vec<String> {
    let rule = |share: &Share| {
        let first = next;
        next += share.weight;
        let last = next - 1;
        let range = if first == last { first.to_string() } else { format!("{first}-{last}") };
        Some(format!("{number} {range} {}", share.action.as_ref()?))
    };
    shares.iter().filter_map(rule).collect()
}

fn sum(shares: &[Share]) -> u32 {
    shares.iter().map(|share| share.weight).sum()
}

fn gcd(a: u32, b: u32) -> u32 {
    if b == 0 { a } else { gcd(b, a % b) }
}
