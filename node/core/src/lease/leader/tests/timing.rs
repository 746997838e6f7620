//! Tests of timing changes.

use leasehold_raft_core::lease::Profile;
use leasehold_raft_core::state::TimingSource;

use super::*;

impl LeaderWithDirectors {
    fn retime(&mut self, to: Profile) {
        let [from, to] = [Profile::Relaxed, to].map(|profile| Box::new(Timing::profile(profile)));
        self.commit(Command::Retime { from, to, choice: TimingSource::Manual });
    }

    fn is_shortened(&self) -> bool {
        self.state.retimed.unwrap().longer.is_none()
    }
}

#[test]
fn the_longer_ttl_applies_until_the_voters_have_waited_it_out() {
    // No promise counts for a holder that has not applied the change, so its lease lapses.
    for (delay, server) in [(Duration::ZERO, Some(DS1)), (TICK * 2 * TTL, None)] {
        let mut site = LeaderWithDirectors::new(1);
        site.director(DS1).delay = delay;
        site.retime(Profile::Default);
        site.run(TTL - 1);
        assert!(!site.is_shortened());
        site.run(3);
        assert_eq!((site.is_shortened(), site.server()), (true, server));
    }
}

#[test]
fn a_holder_that_is_lost_during_a_change_has_no_successor_for_the_longer_ttl() {
    let mut site = LeaderWithDirectors::new(1);
    site.daemons.remove(&DS1);
    site.retime(Profile::Default);
    assert_eq!(site.outage_in(TTL - 1), TTL - 1);
    site.run(2 * TTL);
    assert_eq!((site.server(), site.is_shortened()), (Some(DS2), true));
}

#[test]
fn a_new_leader_ends_no_lease_before_it_has_applied_a_longer_ttl_in_its_log() {
    let mut site = LeaderWithDirectors::new(1);
    site.daemons.remove(&DS1);
    site.leader.handle_inherited(site.state.applied + 1);
    site.lead(Some(2));
    site.run(2 * TTL);
    assert!(site.liveness.failed.contains_key(&DS1));
    assert_eq!(site.state.leases[&GROUP].holder, Some(DS1));
    site.retime(Profile::Wan);
    assert_eq!(site.outage_in(3 * TTL), 3 * TTL, "the voters wait for the longer ttl");
    site.run(2 * TTL);
    assert_eq!(site.server(), Some(DS2));
}
