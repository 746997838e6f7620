//! Finds the NAT services whose connections get no replies, by the kernel's counters. Only TCP is
//! judged, because a UDP service need not reply.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::{BootNanos, Forward, Protocol};

use super::{Key, Load, Loads, Service, Table};

/// A single connection may have been lost.
const MIN_CONNECTIONS: u64 = 2;
const REPLY_WITHIN: Duration = Duration::from_secs(5);
/// Longer than a default check takes to fail the last real server.
const BLAMED_AFTER: Duration = Duration::from_secs(8);
/// A reply may be noticed this much later than a change of the firewall that followed it.
const REPLY_DELAY: Duration = Duration::from_secs(2);
/// nftables may count a connection this long after it began.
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
    replies: u64,
    /// When the kernel's counters were last read.
    read_at: BootNanos,
    last_connection: Option<BootNanos>,
    last_reply: Option<BootNanos>,
    /// The connections since the last reply.
    unanswered: u64,
    /// When those reached [`MIN_CONNECTIONS`].
    since: Option<BootNanos>,
}

impl ReplyMonitor {
    /// Returns the services of `table` that get no replies.
    pub fn handle_loads(&mut self, table: &Table, loads: &Loads, now: BootNanos) -> Vec<Key> {
        let is_judged = |key: &Key| {
            table.get(key).is_some_and(|service| expects_replies(key, service))
                && (loads.has_traffic || loads.replies.contains_key(key))
        };
        self.services.retain(|key, _| is_judged(key));
        let is_excused = self.lacked_at.is_some_and(|at| now.since(at) <= COUNTER_DELAY);
        let mut silent = Vec::new();
        for (key, service) in table.iter().filter(|(key, _)| is_judged(key)) {
            let all = service.servers.iter().map(|server| (*key, server.address));
            let all = all.filter_map(|server| loads.by_server.get(&server).copied());
            let Load { traffic, .. } = all.fold(Load::default(), Load::plus);
            let counts = self.services.entry(*key).or_default();
            let replies = loads.replies.get(key).copied().unwrap_or(traffic.out_packets);
            let has_replied = std::mem::replace(&mut counts.replies, replies) != replies;
            counts.last_reply = has_replied.then_some(now).or(counts.last_reply);
            // The new connections began after the earlier reading. A reply since then may be theirs.
            let read_before = std::mem::replace(&mut counts.read_at, loads.read_at);
            let before = std::mem::replace(&mut counts.connections, traffic.connections);
            if traffic.connections > before {
                counts.last_connection = Some(now);
                if counts.last_reply.is_none_or(|at| at < read_before) {
                    counts.unanswered += traffic.connections - before;
                }
            }
            // The checks have found the cause then.
            let are_all_down = service.servers.iter().all(|server| server.weight == 0);
            if has_replied || are_all_down || is_excused || !counts.is_in_use(now) {
                (counts.unanswered, counts.since) = (0, None);
            } else if counts.unanswered >= MIN_CONNECTIONS
                && now.since(*counts.since.get_or_insert(now)) >= REPLY_WITHIN
            {
                silent.push(*key);
            }
        }
        silent
    }

    /// Whether a service has been silent for long enough that its checks would have failed, and no
    /// service has had a reply since the firewall last `changed`. So the firewall is the likely cause,
    /// and does not drop only some clients.
    #[must_use]
    pub fn is_all_silent(&self, changed: BootNanos, now: BootNanos) -> bool {
        let is_silent =
            |counts: &Counts| counts.since.is_some_and(|at| now.since(at) >= BLAMED_AFTER);
        let has_replied =
            |it: &Counts| it.last_reply.is_some_and(|at| at.since(changed) > REPLY_DELAY);
        self.services.values().any(is_silent) && !self.services.values().any(has_replied)
    }
}

impl Counts {
    fn is_in_use(&self, now: BootNanos) -> bool {
        self.last_connection.is_some_and(|at| now.since(at) < FORGOTTEN_AFTER)
    }
}

fn expects_replies(key: &Key, service: &Service) -> bool {
    matches!(key, Key::Address { protocol: Protocol::Tcp, .. })
        && !service.is_standby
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

    /// `amend` changes the loads at a time.
    fn silences_with(
        lb_kind: Forward,
        lacked_at: Option<BootNanos>,
        steps: &[(u64, u64, u64)],
        amend: impl Fn(u64, Key, &mut Loads),
    ) -> Vec<u64> {
        let server = VirtualServer { lb_kind, ..server("10.0.0.1:80", &["10.0.1.1:80"]) };
        let (config, health) = (config(vec![server]), Health::default());
        let table = desired(&config, &groups(), &open(&[1]), &health, &Default::default());
        let real = (*table.keys().next().unwrap(), at("10.0.1.1:80"));
        let mut monitor = ReplyMonitor { lacked_at, ..ReplyMonitor::default() };
        let silent = steps.iter().filter(|&&(time, connections, out_packets)| {
            let traffic = Traffic { connections, out_packets, ..Traffic::default() };
            let by_server = [(real, Load { traffic, ..Load::default() })].into();
            let mut loads =
                Loads { by_server, has_traffic: true, read_at: seconds(time), ..Loads::default() };
            amend(time, real.0, &mut loads);
            !monitor.handle_loads(&table, &loads, seconds(time)).is_empty()
        });
        silent.map(|(time, ..)| *time).collect()
    }

    #[test]
    fn only_nat_is_silent_and_only_until_a_reply() {
        let steps =
            [(0, 5, 9), (1, 5, 9), (2, 6, 9), (10, 7, 9), (14, 7, 9), (15, 7, 9), (16, 9, 10)];
        assert_eq!(silences(Forward::Nat, &steps), [15]);
        assert!(silences(Forward::Dr, &steps).is_empty());
    }

    #[test]
    fn answered_connections_that_are_counted_late_are_no_silence() {
        let steps = [(1, 0, 0), (2, 0, 0), (15, 2, 0), (20, 2, 0), (30, 4, 0), (35, 4, 0)];
        let found = silences_with(Forward::Nat, None, &steps, |time, key, loads| {
            (loads.has_traffic, loads.read_at) = (false, seconds(time / 15 * 15));
            loads.replies.insert(key, (time >= 2).into());
        });
        assert_eq!(found, [35]);
    }

    #[test]
    fn nftables_cannot_judge_a_service_whose_connections_are_not_learnt() {
        let steps = [(0, 2, 0), (5, 4, 0), (30, 6, 0)];
        let unlearnt = |_, _, loads: &mut Loads| loads.has_traffic = false;
        assert!(silences_with(Forward::Nat, None, &steps, unlearnt).is_empty());
    }

    #[test]
    fn a_shortage_excuses_the_silence_until_its_connections_are_counted() {
        let steps = [(0, 2, 0), (5, 4, 0), (15, 6, 0), (20, 8, 0), (25, 8, 0)];
        assert_eq!(silences_with(Forward::Nat, Some(seconds(0)), &steps, |_, _, _| ()), [25]);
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
        let loads = Loads { by_server, has_traffic: true, ..Loads::default() };
        let mut monitor = ReplyMonitor::default();
        let silences = [(&up, 0), (&up, 5), (&out, 6), (&up, 20)]
            .map(|(table, time)| monitor.handle_loads(table, &loads, seconds(time)).len());
        assert_eq!(silences, [0, 1, 0, 0]);
    }

    #[test]
    fn a_firewall_is_blamed_only_late_and_only_if_nothing_has_answered_since_its_change() {
        let nat = |at| VirtualServer { lb_kind: Forward::Nat, ..server(at, &["10.0.1.1:80"]) };
        let config = config(vec![nat("10.0.0.1:80"), nat("10.0.0.1:81")]);
        let table =
            desired(&config, &groups(), &open(&[1]), &Health::default(), &Default::default());
        let mut monitor = ReplyMonitor::default();
        // Only the second service is answered, and only until second 10.
        let mut step = |time: u64| {
            let by_server = table.keys().zip([0, time.min(10)]).map(|(key, out_packets)| {
                let traffic = Traffic { connections: 2 * time, out_packets, ..Traffic::default() };
                ((*key, at("10.0.1.1:80")), Load { traffic, ..Load::default() })
            });
            let by_server = by_server.collect();
            let read_at = seconds(time);
            let loads = Loads { by_server, has_traffic: true, read_at, ..Loads::default() };
            monitor.handle_loads(&table, &loads, read_at);
            [0, 9].map(|changed| monitor.is_all_silent(seconds(changed), read_at))
        };
        let found = [1, 8, 10, 20].map(&mut step);
        assert_eq!(found, [[false, false], [false, false], [false, true], [false, true]]);
    }

    #[test]
    fn a_silence_ends_without_clients() {
        assert_eq!(silences(Forward::Nat, &[(0, 2, 0), (299, 2, 0), (300, 2, 0)]), [299]);
    }
}
