//! Services as an nftables ruleset: for kernels without IPVS.
//!
//! The kernel's connection tracking translates addresses in both directions. The real server is
//! chosen at the first packet of a connection: by round robin, by weighted round robin, or by a
//! hash of the client's address that is the same on every director.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::net::{IpAddr, SocketAddr};

use leasehold_model::{Family, Forward, PortSet, Protocol};

use super::{Key, Server, Service, Settings, Table};

/// A fixed hash seed, so that every director maps a client to the same real server.
const SEED: &str = "0x1ea5e401";

/// If the weights add up to more than this, servers are picked at random instead of in turn.
const MAX_INTERLEAVED: u32 = 1024;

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
        let (mut taken, mut not_taken) = (0, rest.len());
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

const UNTRIED: &str = "this service was not tried, because too many other services were refused";

/// One transaction that replaces the nftables table `name` with these services. Services that
/// nftables cannot serve are omitted. If no service remains, the transaction removes the table.
#[must_use]
pub fn ruleset(name: &str, table: &Table) -> String {
    let served = || table.iter().filter(|(key, service)| unservable(key, service).is_none());
    let mut text = format!("add table inet {name}\ndelete table inet {name}\n");
    if served().next().is_none() {
        return text;
    }
    let mut verdict_maps = VerdictMaps::default();
    let (mut chains, mut port_sets) = (String::new(), String::new());
    for (index, (key, service)) in served().enumerate() {
        let open: Vec<&Server> =
            service.servers.iter().filter(|server| server.weight > 0).collect();
        // Without a map entry, this machine itself refuses the connection.
        if open.is_empty() {
            continue;
        }
        if let Key::Address { protocol, address, port } = *key {
            verdict_maps.add(protocol, address, port, index);
        } else if let Some(ports) = &service.port_set {
            line(&mut port_sets, &format!("\t\t{} goto s{index}", matching(ports)));
        }
        for (nth, server) in open.iter().enumerate() {
            let to = translation(*key, server.address);
            line(&mut chains, &format!("\tchain s{index}-{nth} {{\n\t\t{to}\n\t}}"));
        }
        let choice = choice(&service.settings, key.family(), index, &open);
        line(&mut chains, &format!("\tchain s{index} {{\n\t\t{choice}\n\t}}"));
    }
    line(&mut text, &format!("table inet {name} {{"));
    text.push_str(&chains);
    text.push_str(&verdict_maps.maps());
    for (chain, hook) in [
        ("prerouting", "type nat hook prerouting priority dstnat; policy accept;"),
        // For connections that this machine itself opens.
        ("output", "type nat hook output priority -100; policy accept;"),
    ] {
        line(&mut text, &format!("\tchain {chain} {{\n\t\t{hook}\n{port_sets}{LOOKUPS}\t}}"));
    }
    line(&mut text, "}");
    text
}

/// One lookup per map, however many services there are.
const LOOKUPS: &str = "\t\tmeta l4proto . ip daddr . th dport vmap @v4\n\
                       \t\tmeta l4proto . ip daddr vmap @v4-all\n\
                       \t\tmeta l4proto . ip6 daddr . th dport vmap @v6\n\
                       \t\tmeta l4proto . ip6 daddr vmap @v6-all\n";

fn line(text: &mut String, line: &str) {
    // Writing to a string can't fail.
    let _ = writeln!(text, "{line}");
}

/// The name of the network header.
pub(super) fn header(family: Family) -> &'static str {
    match family {
        Family::Inet => "ip",
        Family::Inet6 => "ip6",
    }
}

pub(super) fn set(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    format!("{{ {} }}", items.join(", "))
}

pub(super) fn matching(PortSet { address, protocols, ports }: &PortSet) -> String {
    let protocols = set(protocols.iter().map(|protocol| protocol.name()));
    format!(
        "{} daddr {address} meta l4proto {protocols} th dport {}",
        header(Family::of(*address)),
        set(ports)
    )
}

/// The rule of a real server. Its comment is for [`split_counters`].
fn translation(key: Key, to: SocketAddr) -> String {
    let protocol = match key {
        Key::Address { protocol, .. } => format!("meta l4proto {} ", protocol.name()),
        Key::Fwmark { .. } => String::new(),
    };
    // Port 0 keeps the port that the client connected to.
    let target = if to.port() == 0 { to.ip().to_string() } else { to.to_string() };
    format!(
        "{protocol}counter dnat {} to {target} comment \"{key} -r {to}\"",
        header(Family::of(to.ip()))
    )
}

/// Splits the output of `nft list` into the text without counters, and each real server's number of
/// connections. A NAT rule sees only a connection's first packet.
#[must_use]
pub fn split_counters(listed: &str) -> (String, BTreeMap<(Key, SocketAddr), u64>) {
    let parse = |rule: &str| {
        let (before, rest) = rule.split_once("counter packets ")?;
        let (count, rest) = rest.split_once(" bytes ")?;
        let (_, after) = rest.split_once(' ')?;
        let (key, to) = after.split('"').nth(1)?.split_once(" -r ")?;
        Some((
            format!("{before}{after}"),
            (key.parse().ok()?, to.parse().ok()?),
            count.parse().ok()?,
        ))
    };
    let (mut text, mut counts) = (String::new(), BTreeMap::new());
    for rule in listed.lines() {
        if let Some((rule, server, count)) = parse(rule) {
            line(&mut text, &rule);
            counts.insert(server, count);
        } else {
            line(&mut text, rule);
        }
    }
    (text, counts)
}

/// The statement that picks a real server for a connection. `open` are the servers with a weight
/// above 0.
fn choice(settings: &Settings, family: Family, index: usize, open: &[&Server]) -> String {
    let weighted = settings.scheduler != "rr";
    let weights = reduced(open, weighted);
    let sum: u32 = weights.iter().sum();
    let hashed = settings.scheduler == "sh" || settings.persistence.is_some();
    let number = if hashed {
        format!("jhash {} saddr mod {sum} seed {SEED}", header(family))
    } else if sum <= MAX_INTERLEAVED {
        format!("numgen inc mod {sum}")
    } else {
        format!("numgen random mod {sum}")
    };
    let elements =
        if hashed || sum > MAX_INTERLEAVED { ranges(&weights) } else { interleaved(&weights) };
    let to = |(numbers, nth): (String, usize)| format!("{numbers} : goto s{index}-{nth}");
    let elements: Vec<String> = elements.into_iter().map(to).collect();
    format!("{number} vmap {{ {} }}", elements.join(", "))
}

/// The weights divided by their greatest common divisor; all 1 unless `weighted`.
fn reduced(open: &[&Server], weighted: bool) -> Vec<u32> {
    if !weighted {
        return vec![1; open.len()];
    }
    let divisor = open.iter().fold(0, |so_far, server| gcd(so_far, server.weight)).max(1);
    open.iter().map(|server| server.weight / divisor).collect()
}

fn gcd(a: u32, b: u32) -> u32 {
    if b == 0 { a } else { gcd(b, a % b) }
}

/// Assigns each server a range of consecutive numbers. The range's length is the server's weight.
fn ranges(weights: &[u32]) -> Vec<(String, usize)> {
    let mut from = 0;
    let mut all = Vec::new();
    for (nth, weight) in weights.iter().enumerate() {
        let last = from + weight - 1;
        let numbers = if from == last { from.to_string() } else { format!("{from}-{last}") };
        all.push((numbers, nth));
        from = last + 1;
    }
    all
}

/// Assigns the numbers one by one, interleaving the servers as evenly as their weights allow
/// (smooth weighted round robin).
fn interleaved(weights: &[u32]) -> Vec<(String, usize)> {
    let sum: i64 = weights.iter().map(|weight| i64::from(*weight)).sum();
    let mut behind = vec![0_i64; weights.len()];
    let mut all = Vec::new();
    for number in 0..sum {
        for (behind, weight) in behind.iter_mut().zip(weights) {
            *behind += i64::from(*weight);
        }
        let most = behind.iter().copied().max().unwrap_or(0);
        let nth = behind.iter().position(|deficit| *deficit == most).unwrap_or(0);
        behind[nth] -= sum;
        all.push((number.to_string(), nth));
    }
    all
}

/// The elements of the verdict maps. They map a protocol, address and port to a service's chain.
#[derive(Default)]
struct VerdictMaps {
    v4: Vec<String>,
    v4_all: Vec<String>,
    v6: Vec<String>,
    v6_all: Vec<String>,
}

impl VerdictMaps {
    fn add(&mut self, protocol: Protocol, address: IpAddr, port: u16, index: usize) {
        let protocol = protocol.name();
        let (list, element) = match (address, port) {
            (IpAddr::V4(ip), 0) => (&mut self.v4_all, format!("{protocol} . {ip}")),
            (IpAddr::V4(ip), port) => (&mut self.v4, format!("{protocol} . {ip} . {port}")),
            (IpAddr::V6(ip), 0) => (&mut self.v6_all, format!("{protocol} . {ip}")),
            (IpAddr::V6(ip), port) => (&mut self.v6, format!("{protocol} . {ip} . {port}")),
        };
        list.push(format!("{element} : goto s{index}"));
    }

    fn maps(&self) -> String {
        let maps = [
            ("v4", "inet_proto . ipv4_addr . inet_service", &self.v4),
            ("v4-all", "inet_proto . ipv4_addr", &self.v4_all),
            ("v6", "inet_proto . ipv6_addr . inet_service", &self.v6),
            ("v6-all", "inet_proto . ipv6_addr", &self.v6_all),
        ];
        let mut text = String::new();
        for (name, kind, elements) in maps {
            line(&mut text, &format!("\tmap {name} {{\n\t\ttype {kind} : verdict"));
            if !elements.is_empty() {
                line(&mut text, &format!("\t\telements = {{ {} }}", elements.join(", ")));
            }
            line(&mut text, "\t}");
        }
        text
    }
}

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
