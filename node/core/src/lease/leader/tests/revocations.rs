//! A series of revocations, each of which keeps all members from acting for a ttl.

use std::collections::VecDeque;

use super::*;

const GROUPS: usize = 9;

/// A site whose voters clear each revocation after one ttl. Its directors wait for that.
struct WaitingSite {
    site: LeaderWithDirectors,
    /// The applied index at each tick of the last ttl.
    applied: VecDeque<u64>,
    stuck: Option<NodeId>,
}

impl WaitingSite {
    fn new(stuck: Option<NodeId>) -> Self {
        let mut site = LeaderWithDirectors::new(GROUPS);
        site.commit(Command::RenewWithVoters);
        site.run(TTL);
        Self { applied: (0..TTL).map(|_| site.state.applied).collect(), site, stuck }
    }

    /// Revokes the leases of `holder`, `ticks` apart, and grants them to it again.
    fn revoke_each(&mut self, holder: NodeId, ticks: u32) {
        let state = self.site.state.clone();
        for (&group, lease) in state.leases.iter().filter(|(_, lease)| lease.holder == Some(holder))
        {
            let (epoch, next, cause) = (lease.epoch, lease.holder, Cause::Expired);
            self.site.commit(Command::Release { group, epoch, next, cause });
            assert!(self.site.leader.has_uncleared_revocation());
            self.run(ticks);
        }
    }

    fn run(&mut self, ticks: u32) {
        let Self { site, applied, stuck } = self;
        for _ in 0..ticks {
            applied.push_back(site.state.applied);
            let cleared = applied.pop_front().unwrap();
            site.leader.handle_liveness(Liveness { cleared, ..Liveness::default() }, site.now);
            for (node, director) in &mut site.directors {
                let waits = site.leader.has_uncleared_revocation() || *stuck == Some(*node);
                director.delay = if waits { Duration::MAX } else { Duration::ZERO };
            }
            site.run(1);
        }
    }
}

#[test]
fn healthy_directors_keep_the_grants_that_they_had_to_wait_for() {
    let mut waiting = WaitingSite::new(None);
    let before = waiting.site.state.applied;
    for holder in [DS1, DS2, DS3] {
        waiting.revoke_each(holder, TTL - 2);
    }
    waiting.run(30 * TTL);
    assert_eq!(waiting.site.state.applied - before, GROUPS as u64, "one entry for each group");
}

#[test]
fn a_stuck_director_loses_its_grants_however_far_apart_they_are() {
    for ticks in 1..=2 * TTL {
        let mut waiting = WaitingSite::new(Some(DS1));
        waiting.revoke_each(DS1, ticks);
        waiting.run((GRACE_TTLS + 3) * TTL);
        let LeaderWithDirectors { state, leader, .. } = &waiting.site;
        let held = state.held_by(DS2).len() + state.held_by(DS3).len();
        assert_eq!((held, leader.has_uncleared_revocation()), (GROUPS, false), "{ticks} ticks");
    }
}

#[test]
fn a_stuck_director_gets_no_second_grant_during_the_revocations_of_others() {
    let mut waiting = WaitingSite::new(Some(DS1));
    waiting.revoke_each(DS1, 0);
    waiting.run(TTL + 3);
    assert!(!waiting.site.leader.has_uncleared_revocation());
    assert!(!waiting.site.state.held_by(DS1).is_empty());
    for holder in [DS2, DS3] {
        waiting.revoke_each(holder, TTL - 2);
    }
    assert!(waiting.site.state.held_by(DS1).is_empty());
}
