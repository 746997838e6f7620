//! Finds the services that nftables cannot serve, and those that the kernel refuses.

use std::collections::BTreeMap;
use std::fmt;

use leasehold_model::Forward;

use crate::service::{Key, Service, Settings, Table};

/// Why nftables cannot serve a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unservable {
    Fwmark,
    Scheduler,
    Flags,
    OnePacket,
    Engine,
    Forward,
    Limit,
}

/// Why nftables cannot serve this service. `None` if it can.
#[must_use]
pub fn unservable(key: &Key, service: &Service) -> Option<Unservable> {
    let Settings { scheduler, flags, one_packet, persistence } = &service.settings;
    let servers = &service.servers;
    if matches!(key, Key::Fwmark { .. }) && service.port_set.is_none() {
        Some(Unservable::Fwmark)
    } else if !["rr", "wrr", "wlc", "sh"].contains(&scheduler.as_str()) {
        Some(Unservable::Scheduler)
    } else if !flags.is_none() {
        Some(Unservable::Flags)
    } else if *one_packet {
        Some(Unservable::OnePacket)
    } else if persistence.as_ref().is_some_and(|persistence| persistence.engine.is_some()) {
        Some(Unservable::Engine)
    } else if servers.iter().any(|server| server.forward != Forward::Nat) {
        Some(Unservable::Forward)
    } else if servers.iter().any(|server| server.upper != 0 || server.lower != 0) {
        Some(Unservable::Limit)
    } else {
        None
    }
}

/// Finds out by bisection which services caused `table` to be refused, and why. The remaining
/// services are accepted.
///
/// `refusal` is called at most `tries` times. Services that remain untested count as refused.
///
/// # Errors
/// If `refusal` fails.
pub fn refused<E>(
    table: &Table,
    tries: usize,
    mut refusal: impl FnMut(&Table) -> Result<Option<String>, E>,
) -> Result<BTreeMap<Key, String>, E> {
    let mut left = tries;
    let mut ask = |table: &Table| {
        let may = left > 0;
        left = left.saturating_sub(1);
        if may { refusal(table) } else { Ok(Some(UNTRIED.to_owned())) }
    };
    let mut good = Table::new();
    let mut rest: Vec<Key> = table.keys().copied().collect();
    let mut bad = BTreeMap::new();
    while !rest.is_empty() {
        // Bisect `rest` for its first refused service.
        let with = |good: &Table, keys: &[Key]| {
            let more = keys.iter().filter_map(|key| Some((*key, table.get(key)?.clone())));
            good.clone().into_iter().chain(more).collect::<Table>()
        };
        let Some(mut why) = ask(&with(&good, &rest))? else { return Ok(bad) };
        let mut taken = 0;
        let mut not_taken = rest.len();
        while not_taken - taken > 1 {
            let middle = taken.midpoint(not_taken);
            match ask(&with(&good, &rest[..middle]))? {
                None => taken = middle,
                Some(reason) => (not_taken, why) = (middle, reason),
            }
        }
        good = with(&good, &rest[..taken]);
        bad.insert(rest[taken], why);
        rest.drain(..=taken);
    }
    Ok(bad)
}

const UNTRIED: &str =
    "this service was not validated, because too many other services were refused";

impl fmt::Display for Unservable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Fwmark => "nftables does not support firewall mark services",
            Self::Scheduler => "nftables supports only the schedulers rr, wrr and sh",
            Self::Flags => "nftables does not support scheduler flags",
            Self::OnePacket => "nftables does not support one-packet scheduling",
            Self::Engine => "nftables does not support persistence engines",
            Self::Forward => "nftables supports only NAT forwarding",
            Self::Limit => "nftables does not support connection limits",
        })
    }
}
