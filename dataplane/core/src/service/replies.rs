//! Finds the NAT services whose connections get no replies, by the kernel's counters. Only TCP is
//! judged, because a UDP service need not reply.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::{BootNanos, Forward, Protocol};

use super::{Key, Load, Loads, Service, Table};

/// A single connection may have been lost.
const MIN_CONNECTIONS: u64 = 2;
const REPLY_WITHIN: Duration = Duration::from_secs(5);
/// nftables may count a connection this long after conntrack has shown its reply.
const COUNTER_DELAY: Duration = Duration::from_secs(15);
/// Without clients, nothing would show a repair.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub struct ReplyMonitor {
    services: BTreeMap<Key, Counts>,
    /// When this host last dropped a new connection because of its own shortage.
    pub lacked_at: Option<BootNanos>,
}

#[derive(Debug, Default)]
struct Counts {
    connections: u64,
    out_packets: u64,
    last_connection: BootNanos,
    last_tracked_reply: Option<BootNanos>,
    /// The connections since the last reply.
    unanswered: u64,
    /// When those reached [`MIN_CONNECTIONS`].
    since: Option<BootNanos>,
}

impl ReplyMonitor {
    /// Returns the services of `table` that get no replies.
    pub fn handle_loads(&mut self, table: &Table, loads: &Loads, now: BootNanos) -> Vec<Key> {
        self.services.retain(|key, _| table.contains_key(key));
        // The last search may still show what a shortage has left.
        let stale_for = loads.search_interval.saturating_add(COUNTER_DELAY);
        let is_excused = self.lacked_at.is_some_and(|at| now.since(at) <= stale_for);
        let mut silent = Vec::new();
        for (key, service) in table.iter().filter(|(key, service)| expects_replies(key, service)) {
            let all = service.servers.iter().map(|server| (*key, server.address));
            let all = all.filter_map(|server| loads.by_server.get(&server).copied());
            let Load { traffic, inactive, .. } = all.fold(Load::default(), Load::plus);
            let counts = self.services.entry(*key).or_default();
            if loads.replied.contains(key) {
                counts.last_tracked_reply = Some(now);
            }
            // A connection that the firewall drops leaves no conntrack entry. But a missing entry
            // is evidence only if the searches are frequent enough to find every answered connection.
            let has_evidence = (loads.search_interval < REPLY_WITHIN || inactive > 1)
                && counts.last_tracked_reply.is_none_or(|at| now.since(at) > COUNTER_DELAY);
            if has_evidence && traffic.connections > counts.connections {
                counts.unanswered += traffic.connections - counts.connections;
                counts.last_connection = now;
            }
            let has_replied =
                traffic.out_packets != counts.out_packets || loads.replied.contains(key);
            (counts.connections, counts.out_packets) = (traffic.connections, traffic.out_packets);
            // The checks have found the cause then.
            let are_all_down = service.servers.iter().all(|server| server.weight == 0);
            let is_forgotten = now.since(counts.last_connection) >= FORGOTTEN_AFTER;
            if has_replied || are_all_down || is_excused || is_forgotten {
                (counts.unanswered, counts.since) = (0, None);
            } else if counts.unanswered >= MIN_CONNECTIONS
                && now.since(*counts.since.get_or_insert(now)) >= REPLY_WITHIN
            {
                silent.push(*key);
            }
        }
        silent
    }
}

fn expects_replies(key: &Key, service: &Service) -> bool {
    matches!(key, Key::Address { protocol: Protocol::Tcp, .. })
        && !service.servers.is_empty()
        && service.servers.iter().all(|server| server.forward == Forward::Nat)
}

#[cfg(test)]
mod tests {
    use leasehold_model::VirtualServer;

    use super::*;
    use crate::fixture::{at, config, groups, open, seconds, server};
    use crate::service::{Health, Traffic, desired};

    /// Each step has the time, the connections and the reply packets so far.
    fn silences(lb_kind: Forward, steps: &[(u64, u64, u64)]) -> Vec<u64> {
        silences_with(lb_kind, None, steps, |_, _, _| ())
    }

    /// `search` adds what conntrack shows at a time.
    fn silences_with(
        lb_kind: Forward,
        lacked_at: Option<BootNanos>,
        steps: &[(u64, u64, u64)],
        search: impl Fn(u64, Key, &mut Loads),
    ) -> Vec<u64> {
        let server = VirtualServer { lb_kind, ..server("10.0.0.1:80", &["10.0.1.1:80"]) };
        let (config, health) = (config(vec![server]), Health::default());
        let table = desired(&config, &groups(), &open(&[1]), &health, &Default::default());
        let real = (*table.keys().next().unwrap(), at("10.0.1.1:80"));
        let mut monitor = ReplyMonitor { lacked_at, ..ReplyMonitor::default() };
        let silent = steps.iter().filter(|&&(time, connections, out_packets)| {
            let traffic = Traffic { connections, out_packets, ..Traffic::default() };
            let by_server = [(real, Load { traffic, ..Load::default() })].into();
            let mut loads = Loads { by_server, ..Loads::default() };
            search(time, real.0, &mut loads);
            !monitor.handle_loads(&table, &loads, seconds(time)).is_empty()
        });
        silent.map(|(time, ..)| *time).collect()
    }

    #[test]
    fn only_nat_is_silent_and_only_until_a_reply() {
        let steps = [(0, 5, 9), (1, 6, 9), (10, 7, 9), (14, 7, 9), (15, 7, 9), (16, 9, 10)];
        assert_eq!(silences(Forward::Nat, &steps), [15]);
        assert!(silences(Forward::Dr, &steps).is_empty());
    }

    #[test]
    fn answered_connections_that_are_counted_late_are_no_silence() {
        let steps = [(0, 0, 0), (15, 2, 0), (20, 2, 0), (30, 4, 0), (35, 4, 0)];
        let found = silences_with(Forward::Nat, None, &steps, |time, key, loads| {
            loads.replied.extend((time == 0).then_some(key));
        });
        assert_eq!(found, [35]);
    }

    #[test]
    fn rare_searches_must_find_unanswered_connections() {
        let steps = [(0, 2, 0), (5, 2, 0), (30, 4, 0), (35, 4, 0)];
        let found = silences_with(Forward::Nat, None, &steps, |time, _, loads| {
            loads.search_interval = Duration::from_secs(30);
            if time >= 30 {
                loads.by_server.values_mut().for_each(|load| load.inactive = 2);
            }
        });
        assert_eq!(found, [35]);
    }

    #[test]
    fn a_shortage_excuses_the_silence_until_a_later_search() {
        let steps = [(0, 2, 0), (5, 4, 0), (45, 6, 0), (50, 8, 0), (55, 8, 0)];
        let found = silences_with(Forward::Nat, Some(seconds(0)), &steps, |_, _, loads| {
            loads.search_interval = Duration::from_secs(30);
            loads.by_server.values_mut().for_each(|load| load.inactive = 2);
        });
        assert_eq!(found, [55]);
    }

    #[test]
    fn a_silence_ends_when_the_real_servers_are_out() {
        let server =
            VirtualServer { lb_kind: Forward::Nat, ..server("10.0.0.1:80", &["10.0.1.1:80"]) };
        let health = Health::default();
        let up =
            desired(&config(vec![server]), &groups(), &open(&[1]), &health, &Default::default());
        let mut out = up.clone();
        out.values_mut().for_each(|service| service.servers[0].weight = 0);
        let real = (*up.keys().next().unwrap(), at("10.0.1.1:80"));
        let traffic = Traffic { connections: 9, ..Traffic::default() };
        let by_server = [(real, Load { traffic, ..Load::default() })].into();
        let loads = Loads { by_server, ..Loads::default() };
        let mut monitor = ReplyMonitor::default();
        let silences = [(&up, 0), (&up, 5), (&out, 6), (&up, 20)]
            .map(|(table, time)| monitor.handle_loads(table, &loads, seconds(time)).len());
        assert_eq!(silences, [0, 1, 0, 0]);
    }

    #[test]
    fn a_silence_ends_without_clients() {
        assert_eq!(silences(Forward::Nat, &[(0, 2, 0), (299, 2, 0), (300, 2, 0)]), [299]);
    }
}
