//! Finds the DR and TUN real servers that lack the VIP. Such a server passes its checks, which go to
//! its own address, and ignores the clients' SYNs.
//!
//! A director sees only the clients' packets. Its counters raise the suspicion: connections begin, but
//! none carries data or ends. Idle connections look the same, so the connection table must then
//! show a handshake that is stuck.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use leasehold_model::{BootNanos, Family, Forward, GroupId, Problem, Protocol};

use crate::service::{Key, Load, Loads, Table};

/// Fewer connections may be those of a port scan, unless their SYNs are repeated.
const MIN_CONNECTIONS: u64 = 3;
/// How long a suspicion must last, and the time between two reads of the connection table.
const CONFIRM_AFTER: Duration = Duration::from_secs(5);
/// IPVS may count a connection this long after the connection has ended.
const COUNTER_DELAY: Duration = Duration::from_secs(3);
/// Without clients, nothing would show a repair.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(300);
/// A SYN is repeated, and a real server that forwards packets returns it until its TTL ends.
const MAX_PACKETS_OF_A_SYN: u64 = 256;

/// A connection whose client has sent only SYNs for some seconds.
#[derive(Clone, Copy, Debug)]
pub struct StuckHandshake {
    pub service: SocketAddr,
    pub real: IpAddr,
}

#[derive(Debug, Default)]
pub struct HandshakeMonitor {
    servers: BTreeMap<(Key, SocketAddr), Watched>,
    next_read: BootNanos,
}

#[derive(Debug)]
struct Watched {
    group: GroupId,
    forward: Forward,
    load: Load,
    last_progress: Option<BootNanos>,
    suspicion: Option<Suspicion>,
}

/// What a real server has got since a connection last made progress.
#[derive(Debug, Default)]
struct Suspicion {
    since: BootNanos,
    last_connection: BootNanos,
    connections: u64,
    packets: u64,
    /// Known once the connection table has confirmed the suspicion.
    vip: Option<IpAddr>,
}

impl HandshakeMonitor {
    /// `stuck` reads the connection table. It is called seldom, and only for a suspicion.
    pub fn handle_loads(
        &mut self,
        table: &Table,
        loads: &Loads,
        stuck: impl FnOnce() -> Vec<StuckHandshake>,
        now: BootNanos,
    ) {
        let mut before = std::mem::take(&mut self.servers);
        for (key, service) in table.iter().filter(|(key, _)| may_be_tcp(**key)) {
            let servers = service.servers.iter();
            for server in servers.filter(|real| real.weight > 0 && real.forward != Forward::Nat) {
                let place = (*key, server.address);
                let Some(&load) = loads.by_server.get(&place) else { continue };
                let (last_progress, suspicion) = before
                    .remove(&place)
                    .map(|known| known.advance(*key, load, now))
                    .unwrap_or_default();
                let watched = Watched {
                    group: service.group,
                    forward: server.forward,
                    load,
                    last_progress,
                    suspicion,
                };
                self.servers.insert(place, watched);
            }
        }
        if now >= self.next_read {
            self.confirm(stuck, now);
        }
    }

    fn confirm(&mut self, stuck: impl FnOnce() -> Vec<StuckHandshake>, now: BootNanos) {
        let mut progress = BTreeMap::new();
        for ((key, _), watched) in &self.servers {
            let latest = progress.entry(*key).or_default();
            *latest = watched.last_progress.max(*latest);
        }
        let suspicions = self.servers.iter_mut().filter_map(|(place, watched)| {
            let suspicion = watched.suspicion.as_mut()?;
            // `wlc` gives a server no second connection while the first is stuck.
            let is_shunned = suspicion.packets > suspicion.connections
                && progress[&place.0] > Some(suspicion.since);
            let is_ripe = (suspicion.connections >= MIN_CONNECTIONS || is_shunned)
                && now.since(suspicion.since) >= CONFIRM_AFTER;
            (is_ripe && suspicion.vip.is_none()).then_some((*place, suspicion))
        });
        let suspicions = Vec::from_iter(suspicions);
        if suspicions.is_empty() {
            return;
        }
        let stuck = stuck();
        for ((key, real), suspicion) in suspicions {
            let found = stuck.iter().find(|found| found.real == real.ip() && found.is_for(key));
            suspicion.vip = found.map(|found| found.service.ip());
        }
        self.next_read = now.after(CONFIRM_AFTER);
    }

    /// For each group: its first real server that lacks a VIP, and the number of further ones.
    #[must_use]
    pub fn problems(&self) -> BTreeMap<GroupId, Problem> {
        let mut groups = BTreeMap::<GroupId, BTreeMap<_, _>>::new();
        for ((_, real), watched) in &self.servers {
            if let Some(vip) = watched.suspicion.as_ref().and_then(|suspicion| suspicion.vip) {
                groups.entry(watched.group).or_default().insert((real.ip(), vip), watched.forward);
            }
        }
        let problems = groups.into_iter().filter_map(|(group, mut servers)| {
            let ((real, vip), forward) = servers.pop_first()?;
            let mode = if forward == Forward::Dr { "dr" } else { "tun" };
            let others = match servers.len() {
                0 => String::new(),
                count => format!(" (and {count} more like it)"),
            };
            let reason = format!(
                "real server {real} counts as up, but completes no connection to {vip}, so it \
                 probably lacks that VIP{others}"
            );
            let remedy = format!(
                "run `leasehold realserver up --vip {vip} --mode {mode} --persist` on {real}, and \
                 check that its service listens on the VIP and its firewall admits it"
            );
            Some((group, Problem::new(reason, remedy)))
        });
        problems.collect()
    }
}

impl Watched {
    /// The time of the last progress, and the suspicion, once the counters have reached `load`.
    fn advance(
        self,
        key: Key,
        load: Load,
        now: BootNanos,
    ) -> (Option<BootNanos>, Option<Suspicion>) {
        let before = &self.load.traffic;
        let after = &load.traffic;
        let connections = after.connections.saturating_sub(before.connections);
        let packets = after.in_packets.saturating_sub(before.in_packets);
        let bytes = after.in_bytes.saturating_sub(before.in_bytes);
        let has_ended = load.inactive > self.load.inactive;
        if has_ended || bytes > packets.saturating_mul(syn_bytes(key.family())) {
            return (Some(now), None);
        }
        let is_new =
            connections > 0 && self.last_progress.is_none_or(|at| now.since(at) > COUNTER_DELAY);
        let begun = is_new.then(|| Suspicion { since: now, ..Suspicion::default() });
        let Some(mut suspicion) = self.suspicion.or(begun) else {
            return (self.last_progress, None);
        };
        suspicion.connections += connections;
        suspicion.packets += packets;
        if is_new {
            suspicion.last_connection = now;
        }
        let lasts = suspicion.packets <= suspicion.connections * MAX_PACKETS_OF_A_SYN
            && now.since(suspicion.last_connection) < FORGOTTEN_AFTER;
        (self.last_progress, lasts.then_some(suspicion))
    }
}

impl StuckHandshake {
    fn is_for(&self, key: Key) -> bool {
        match key {
            Key::Address { address, port, .. } => {
                address == self.service.ip() && [0, self.service.port()].contains(&port)
            }
            Key::Fwmark { .. } => true,
        }
    }
}

fn may_be_tcp(key: Key) -> bool {
    matches!(key, Key::Address { protocol: Protocol::Tcp, .. } | Key::Fwmark { .. })
}

/// The length of the longest usual SYN.
fn syn_bytes(family: Family) -> u64 {
    match family {
        Family::Inet => 64,
        Family::Inet6 => 84,
    }
}

#[cfg(test)]
mod tests {
    use leasehold_model::VirtualServer;

    use super::*;
    use crate::fixture::{at, config, groups, open, seconds, server};
    use crate::service::{Health, Traffic, desired};

    /// What each connection adds to the counters.
    #[derive(Clone, Copy)]
    struct Client {
        packets: u64,
        bytes: u64,
        ends: bool,
    }

    const IGNORED: Client = Client { packets: 3, bytes: 180, ends: false };
    const SHORT: Client = Client { packets: 3, bytes: 164, ends: true };
    const IDLE: Client = Client { packets: 2, bytes: 112, ends: false };
    const SENDING: Client = Client { packets: 4, bytes: 600, ends: false };
    const DOWNLOADING: Client = Client { packets: 900, bytes: 46_900, ends: false };

    struct Site {
        table: Table,
        load: Load,
        /// The second real server completes a connection in each second.
        is_other_busy: bool,
        now: u64,
        has_stuck: bool,
        reads: u32,
        monitor: HandshakeMonitor,
    }

    impl Site {
        fn new(lb_kind: Forward) -> Self {
            let server =
                VirtualServer { lb_kind, ..server("10.0.0.1:80", &["10.0.1.1:80", "10.0.1.2:80"]) };
            let config = config(vec![server]);
            let health = Health::default();
            let table = desired(&config, &groups(), &open(&[1]), &health, &Default::default());
            let monitor = HandshakeMonitor::default();
            Self {
                table,
                load: Load::default(),
                is_other_busy: false,
                now: 0,
                has_stuck: true,
                reads: 0,
                monitor,
            }
        }

        /// Runs for `duration` seconds with a client in each, and returns the problem at the end.
        fn run(&mut self, duration: u64, client: Option<Client>) -> Option<Problem> {
            for _ in 0..duration {
                if let Some(Client { packets, bytes, ends }) = client {
                    let traffic = Traffic {
                        connections: 1,
                        in_packets: packets,
                        in_bytes: bytes,
                        ..Traffic::default()
                    };
                    let added = Load { inactive: ends.into(), traffic, ..Load::default() };
                    self.load = self.load.plus(added);
                }
                let key = *self.table.keys().next().unwrap();
                let ended = if self.is_other_busy { self.now.try_into().unwrap() } else { 0 };
                let other = Load { inactive: ended, ..Load::default() };
                let by_server =
                    [((key, at("10.0.1.1:80")), self.load), ((key, at("10.0.1.2:80")), other)];
                let loads = Loads { by_server: by_server.into(), ..Loads::default() };
                let found =
                    StuckHandshake { service: at("10.0.0.1:80"), real: [10, 0, 1, 1].into() };
                let stuck = || {
                    self.reads += 1;
                    Vec::from_iter(self.has_stuck.then_some(found))
                };
                self.now += 1;
                self.monitor.handle_loads(&self.table, &loads, stuck, seconds(self.now));
            }
            self.monitor.problems().into_values().next()
        }
    }

    #[test]
    fn a_server_that_ignores_syns_is_named_until_a_connection_works() {
        let mut site = Site::new(Forward::Dr);
        assert_eq!(site.run(20, Some(SHORT)), None);
        assert_eq!(site.run(8, Some(IGNORED)), None);
        let problem = site.run(1, Some(IGNORED)).unwrap().to_string();
        assert!(problem.starts_with("real server 10.0.1.1 counts as up"), "{problem}");
        assert!(
            problem.contains("up --vip 10.0.0.1 --mode dr --persist` on 10.0.1.1"),
            "{problem}"
        );
        assert_eq!(site.run(1, Some(SHORT)), None);
    }

    #[test]
    fn a_single_client_suffices_if_it_repeats_its_syn_while_another_server_works() {
        let is_named = |client, is_other_busy| {
            let mut site = Site { is_other_busy, ..Site::new(Forward::Dr) };
            site.run(1, None);
            site.run(1, Some(client));
            site.run(20, None).is_some()
        };
        assert!(is_named(IGNORED, true));
        assert!(!is_named(IGNORED, false));
        assert!(!is_named(Client { packets: 1, bytes: 44, ends: false }, true));
    }

    #[test]
    fn a_working_server_is_not_named_beside_a_stray_syn() {
        for client in [SHORT, SENDING, DOWNLOADING] {
            let mut site = Site::new(Forward::Dr);
            assert_eq!((site.run(60, Some(client)), site.reads), (None, 0));
        }
    }

    #[test]
    fn the_connection_table_clears_idle_connections_and_is_read_seldom() {
        let mut site = Site { has_stuck: false, ..Site::new(Forward::Dr) };
        assert_eq!((site.run(60, Some(IDLE)), site.reads), (None, 11));
    }

    #[test]
    fn nat_and_weight_zero_are_not_judged() {
        assert_eq!(Site::new(Forward::Nat).run(60, Some(IGNORED)), None);
        let mut site = Site::new(Forward::Dr);
        assert!(site.run(60, Some(IGNORED)).is_some());
        site.table.values_mut().for_each(|service| service.servers[0].weight = 0);
        assert_eq!(site.run(1, Some(IGNORED)), None);
    }

    #[test]
    fn the_warning_ends_without_clients() {
        let mut site = Site::new(Forward::Dr);
        site.run(10, Some(IGNORED));
        assert!(site.run(299, None).is_some());
        assert_eq!(site.run(1, None), None);
    }
}
