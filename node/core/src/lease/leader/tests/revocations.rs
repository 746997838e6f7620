//! A series of revocations, each of which keeps all members from acting for a ttl.

use super::*;

const GROUPS: usize = 9;

impl LeaderWithDirectors {
    /// The kernel of ds1 is stuck. Its log and its renewals go on, so the voters see no failure.
    fn with_stuck_director() -> Self {
        let mut site = Self::with(GROUPS, 0, Fencing::Lifetime);
        site.director(DS1).is_kernel_stuck = true;
        site
    }

    /// Revokes the leases of `holder`, `ticks` apart, and grants them to it again.
    fn revoke_each(&mut self, holder: NodeId, ticks: u32) {
        let state = self.state.clone();
        for (&group, lease) in state.leases.iter().filter(|(_, lease)| lease.holder == Some(holder))
        {
            let epoch = lease.epoch;
            let next = lease.holder;
            self.commit(Command::Release { group, epoch, next, cause: Cause::Expired });
            assert!(self.leader.has_uncleared_revocation());
            self.run(ticks);
        }
    }
}

#[test]
fn healthy_directors_keep_the_grants_that_they_had_to_wait_for() {
    let mut site = LeaderWithDirectors::new(GROUPS);
    let before = site.state.applied;
    for holder in [DS1, DS2, DS3] {
        site.revoke_each(holder, TTL - 2);
    }
    site.run(30 * TTL);
    assert_eq!(site.state.applied - before, GROUPS as u64, "one entry for each group");
}

#[test]
fn a_stuck_director_loses_its_grants_however_far_apart_they_are() {
    for ticks in 1..=2 * TTL {
        let mut site = LeaderWithDirectors::with_stuck_director();
        site.revoke_each(DS1, ticks);
        site.run((GRACE_TTLS + 3) * TTL);
        let LeaderWithDirectors { state, leader, .. } = &site;
        let held = state.held_by(DS2).len() + state.held_by(DS3).len();
        assert_eq!((held, leader.has_uncleared_revocation()), (GROUPS, false), "{ticks} ticks");
    }
}

#[test]
fn a_stuck_director_gets_no_second_grant_during_the_revocations_of_others() {
    let mut site = LeaderWithDirectors::with_stuck_director();
    site.revoke_each(DS1, 0);
    site.run(TTL + 3);
    assert!(!site.leader.has_uncleared_revocation());
    assert!(!site.state.held_by(DS1).is_empty());
    for holder in [DS2, DS3] {
        site.revoke_each(holder, TTL - 2);
    }
    assert!(site.state.held_by(DS1).is_empty());
}
