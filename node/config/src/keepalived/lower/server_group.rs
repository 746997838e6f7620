//! Reads a `virtual_server_group` block: addresses, ranges and firewall marks.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use leasehold_model::{Family, Fwmark, GroupEntry, VirtualServerGroup};

use super::value::number;
use super::{Lower, Positions};
use crate::keepalived::keywords::values::Spelled;
use crate::keepalived::syntax::{Statement, Word};

const RANGES: &str = "for example 10.0.0.1, 10.0.0.1-9, 10.0.0.1-10.0.0.9 or 10.0.0.0/29";

impl Lower<'_> {
    pub(super) fn server_group(
        &mut self,
        _name: &Word,
        lines: &[Statement],
        places: &mut Positions,
    ) -> Option<VirtualServerGroup> {
        let mut entries = Vec::new();
        for line in lines {
            if let Some(entry) = self.entry(line) {
                places.add(format!("entries.{}", entries.len()), line.keyword.at);
                entries.push(entry);
            }
        }
        Some(VirtualServerGroup { entries })
    }

    fn entry(&mut self, line: &Statement) -> Option<GroupEntry> {
        let at = line.keyword.at;
        if line.block.is_some() {
            self.report.error(
                at,
                "an entry of a group does not take a { } block",
                "remove the braces",
            );
            return None;
        }
        let value = if line.name() == "fwmark" {
            let word = line.arguments.get(1).map_or(Family::Inet.word(), |word| &word.text);
            let Some(family) = Family::from_word(word) else {
                let message = format!("{word:?} is not a valid address family");
                self.report.error(line.arguments[1].at, message, "expected inet or inet6");
                return None;
            };
            let read = number(1, u32::MAX);
            let mark = self.after(&line.keyword, line.arguments.first(), "1 or more", read)?;
            GroupEntry::Fwmark(Fwmark { mark, family })
        } else {
            let Some((first, last)) = range(&line.keyword.text) else {
                let message = format!("{:?} is not a valid address or range", line.keyword.text);
                self.report.error(at, message, RANGES);
                return None;
            };
            let port = match line.arguments.first() {
                Some(word) => self.after(&line.keyword, Some(word), "a port", number(0, 65535))?,
                None => 0,
            };
            GroupEntry::Range { first, last, port }
        };
        Some(value)
    }
}

/// The first and last address of `10.0.0.1`, `10.0.0.1-9`, `fd00::1-f`, `10.0.0.1-10.0.0.9` or
/// `10.0.0.0/29`.
fn range(text: &str) -> Option<(IpAddr, IpAddr)> {
    if let Some((address, prefix)) = text.split_once('/') {
        return network(address.parse().ok()?, prefix.parse().ok()?);
    }
    let Some((first, last)) = text.split_once('-') else {
        let only = text.parse().ok()?;
        return Some((only, only));
    };
    let first: IpAddr = first.parse().ok()?;
    if let Ok(last) = last.parse::<IpAddr>() {
        return Some((first, last));
    }
    let last = match first {
        IpAddr::V4(v4) => {
            let [a, b, c, _] = v4.octets();
            IpAddr::from([a, b, c, last.parse().ok()?])
        }
        IpAddr::V6(v6) => {
            let mut groups = v6.segments();
            groups[7] = u16::from_str_radix(last, 16).ok()?;
            IpAddr::from(groups)
        }
    };
    Some((first, last))
}

fn network(address: IpAddr, prefix: u32) -> Option<(IpAddr, IpAddr)> {
    match address {
        IpAddr::V4(v4) if prefix <= 32 => {
            let hosts = u32::MAX.checked_shr(prefix).unwrap_or(0);
            let bits = v4.to_bits();
            let [first, last] = [bits & !hosts, bits | hosts].map(Ipv4Addr::from_bits);
            Some((first.into(), last.into()))
        }
        IpAddr::V6(v6) if prefix <= 128 => {
            let hosts = u128::MAX.checked_shr(prefix).unwrap_or(0);
            let bits = v6.to_bits();
            let [first, last] = [bits & !hosts, bits | hosts].map(Ipv6Addr::from_bits);
            Some((first.into(), last.into()))
        }
        IpAddr::V4(_) | IpAddr::V6(_) => None,
    }
}
