//! Tests of how the leader handles directors that keep renewing but can't serve.

mod client_checks;
mod keepalived;
mod moves;
mod old_members;
mod pause;
mod revocations;
mod shares;
mod site;
mod timing;

use std::time::Duration;

use leasehold_raft_core::state::Command;

use super::*;
use crate::lease::member::Fencing;
use site::{DS1, DS2, DS3, Daemon, LeaderWithDirectors, TICK};

const GROUP: GroupId = GroupId(1);
const TTL: u32 = 10;

impl LeaderWithDirectors {
    /// Two witnesses keep a quorum while two directors are lost.
    fn with_witnesses() -> Self {
        Self::with(1, 2, Fencing::Program)
    }

    fn restart_leader(&mut self, term: u64) {
        self.leader = Leader::new(DS3, self.leader.timing, self.now);
        self.leader.handle_applied(self.state.clone(), self.now);
        self.leader.handle_liveness(self.liveness.clone(), self.now);
        self.lead(Some(term));
    }

    /// Restarts the daemon of `node` as a version that reads `format`.
    fn restart(&mut self, node: NodeId, format: u8) {
        let report = self.director(node).report.clone();
        self.kill(node);
        let incarnation = self.state.members[&node].incarnation + 1;
        self.commit(Command::Started { node, incarnation, format });
        let mut daemon = Daemon::start(node, &self.state, Fencing::Program);
        daemon.report = report;
        self.daemons.insert(node, daemon);
    }

    fn director(&mut self, node: NodeId) -> &mut Daemon {
        self.daemons.get_mut(&node).unwrap()
    }

    fn server(&self) -> Option<NodeId> {
        self.daemons.iter().find(|(_, director)| !director.open.is_empty()).map(|(node, _)| *node)
    }

    /// Runs `ticks` ticks, and counts the ticks in which no director had an open lease.
    fn outage_in(&mut self, ticks: u32) -> u32 {
        let tick = |_| {
            self.run(1);
            u32::from(self.server().is_none())
        };
        (0..ticks).map(tick).sum()
    }

    fn impair(&mut self, node: NodeId) {
        self.director(node).report.conditions.add(
            "V0",
            leasehold_model::Code::BalancingFailed,
            "no route",
        );
        self.run(TTL);
    }
}

#[test]
fn a_director_whose_log_hangs_misses_one_grant_and_gets_no_second() {
    let mut site = LeaderWithDirectors::with_witnesses();
    site.director(DS2).delay = Duration::MAX;
    site.kill(DS1);
    // The voters suspect ds2 after one ttl, and then wait out their promises to it.
    let outage = site.outage_in(60 * TTL);
    assert!(outage <= 2 * TTL + 2, "{outage}");
    assert_eq!(site.server(), Some(DS3));
    assert!(!site.leader.standings().members[&DS2].is_ready, "nor is it offered the leadership");
    let text = site.leader.explain(&[GROUP], site.now, 0).unwrap()[0].to_string();
    assert!(text.contains("not eligible: it has stopped applying the log"), "{text}");
    site.director(DS2).delay = Duration::ZERO;
    site.run(10 * TTL);
    assert_eq!(site.server(), Some(DS2));
}

#[test]
fn a_slow_director_gets_grants_less_and_less_often() {
    let mut site = LeaderWithDirectors::new(1);
    site.impair(DS3);
    site.director(DS2).delay = TICK * TTL * 2;
    site.kill(DS1);
    site.run(600 * TTL);
    assert!(site.outage_in(500 * TTL) <= 2 * TTL);
}

#[test]
fn a_director_that_waits_out_two_revocations_is_not_slow() {
    let mut site = LeaderWithDirectors::new(1);
    for next in [Some(DS2), Some(DS1)] {
        let epoch = site.state.leases[&GROUP].epoch;
        site.commit(Command::Release { group: GROUP, epoch, next, cause: Cause::Expired });
        site.run(TTL - 2);
    }
    assert!(site.leader.has_uncleared_revocation());
    let lag = |site: &LeaderWithDirectors| site.leader.reports.get(DS1).unwrap().lag;
    assert_eq!(lag(&site), Lag::None);
    let applied = site.state.applied;
    for _ in 0..TTL {
        site.run(1);
        assert_eq!(lag(&site), Lag::None);
    }
    assert_eq!((site.server(), site.state.applied), (Some(DS1), applied));
}

#[test]
fn a_slow_director_serves_where_no_other_can() {
    let mut site = LeaderWithDirectors::new(1);
    site.commit(Command::Drain { node: DS3, drained: true });
    site.run(TTL);
    site.director(DS2).delay = TICK * TTL * 2;
    // With constant writes, ds2 never catches up.
    let amid_writes = |site: &mut LeaderWithDirectors| -> u32 {
        let write = |_| {
            site.commit(Command::Unpin { group: GROUP });
            site.outage_in(TTL / 2)
        };
        (0..40).map(write).sum()
    };
    assert_eq!(amid_writes(&mut site), 0);
    site.kill(DS1);
    assert!(amid_writes(&mut site) <= 2 * TTL + 2);
}

#[test]
fn a_holder_that_is_behind_keeps_its_lease_until_it_is_stuck() {
    let mut site = LeaderWithDirectors::new(1);
    let before = site.state.leases.clone();
    site.director(DS1).delay = TICK * TTL * 3;
    for _ in 0..20 {
        site.commit(Command::Unpin { group: GROUP });
        site.run(TTL);
    }
    assert_eq!(site.state.leases, before);
    site.director(DS1).delay = Duration::MAX;
    site.run(12 * TTL);
    assert_eq!(site.server(), Some(DS2));
}

#[test]
fn a_pin_ends_when_its_director_fails_to_serve() {
    let mut site = LeaderWithDirectors::new(1);
    site.commit(Command::Pin { group: GROUP, node: DS2 });
    site.run(TTL);
    assert_eq!(site.server(), Some(DS2));
    site.impair(DS2);
    assert_eq!(site.server(), Some(DS1));
}

#[test]
fn a_pin_to_an_impaired_director_holds_until_it_is_undone() {
    let mut site = LeaderWithDirectors::new(1);
    site.impair(DS2);
    site.commit(Command::Pin { group: GROUP, node: DS2 });
    site.run(5 * TTL);
    assert_eq!(site.server(), Some(DS2));
    site.commit(Command::Unpin { group: GROUP });
    site.run(TTL);
    assert_eq!(site.server(), Some(DS1));
}

#[test]
fn the_leadership_goes_to_neither_end_of_a_broken_link() {
    let mut site = LeaderWithDirectors::new(1);
    site.director(DS1).report.silent_peers = [DS2].into();
    site.commit(Command::Pin { group: GROUP, node: DS3 });
    site.run(10 * TTL);
    let connected = |site: &LeaderWithDirectors| {
        [DS1, DS2].map(|node| site.leader.standings().members[&node].is_connected)
    };
    assert_eq!(connected(&site), [false, false]);
    site.director(DS1).report.silent_peers.clear();
    site.director(DS1).report.avoids_leading = true;
    site.run(TTL);
    assert_eq!(connected(&site), [false, true]);
    let standings = site.leader.standings();
    assert!(!standings.is_moving && standings.members[&DS2].is_ready);
    assert_eq!([DS2, DS3].map(|node| standings.members[&node].leases), [0, 1]);
}

#[test]
fn a_leader_that_stalled_expires_no_lease() {
    let mut site = LeaderWithDirectors::new(1);
    let before = site.state.leases.clone();
    site.now = site.now.after(TICK * TTL * 5);
    // The renewals of the other directors arrive before the holder's.
    let holder = site.daemons.remove(&DS1).unwrap();
    site.run(2);
    site.daemons.insert(DS1, holder);
    site.run(2 * TTL);
    assert_eq!(site.state.leases, before);
}

#[test]
fn a_thousand_leases_move_in_two_entries() {
    let mut site = LeaderWithDirectors::new(3000);
    let before = site.state.applied;
    site.kill(DS1);
    site.run(2);
    assert_eq!(site.daemons.values().map(|director| director.open.len()).sum::<usize>(), 3000);
    assert_eq!(site.state.applied - before, 2);
}

#[test]
fn a_move_during_a_handover_to_another_director_is_not_lost() {
    let mut site = LeaderWithDirectors::new(1);
    site.commit(Command::Pin { group: GROUP, node: DS2 });
    site.settle();
    site.commit(Command::Pin { group: GROUP, node: DS3 });
    site.run(TTL);
    assert_eq!(site.server(), Some(DS3));
}

#[test]
fn a_holder_that_serves_hands_nothing_to_a_director_that_is_behind() {
    for command in
        [Command::Pin { group: GROUP, node: DS2 }, Command::Drain { node: DS1, drained: true }]
    {
        let mut site = LeaderWithDirectors::new(1);
        site.director(DS2).delay = Duration::MAX;
        site.commit(Command::Drain { node: DS3, drained: true });
        site.run(2 * TTL);
        site.commit(command);
        assert_eq!(site.outage_in(10 * TTL), 0);
    }
}

#[test]
fn directors_that_back_off_learn_from_the_log_that_the_holder_is_gone() {
    let mut site = LeaderWithDirectors::new(1);
    for node in [DS2, DS3] {
        site.director(node).report.conditions.add(
            "V0",
            leasehold_model::Code::BindFailed,
            "EACCES",
        );
    }
    site.daemons.remove(&DS1);
    site.run(TTL - 1);
    assert_eq!(site.state.leases[&GROUP].holder, Some(DS1), "its lease is not over");
    let before = site.state.applied;
    site.run(5 * TTL);
    assert_eq!((site.state.leases[&GROUP].holder, site.state.applied), (None, before + 1));
}

#[test]
fn a_report_that_was_overtaken_is_ignored() {
    let mut site = LeaderWithDirectors::new(1);
    site.impair(DS1);
    let sent = site.leader.reports.get(DS1).unwrap().sent.before(TICK);
    let healthy = site.director(DS2).report.clone();
    site.report(DS1, sent, site.state.applied, healthy);
    site.settle();
    assert_eq!(site.state.leases[&GROUP].handover, None);
}
