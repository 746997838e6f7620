//! ds2 has yet to serve with the cluster, and has keepalived. ds3 has none.

use leasehold_model::ForeignRouter;
use leasehold_raft_core::state::Entry;

use super::*;

impl LeaderWithDirectors {
    fn find_keepalived(&mut self, listens: bool, in_use: bool) {
        self.director(DS2).report.taken_from_keepalived = Some([].into());
        self.probe(DS2, listens, in_use);
    }

    fn probe(&mut self, node: NodeId, listens: bool, in_use: bool) {
        let router = ForeignRouter { master: None, listens, in_use };
        self.director(node).report.foreigners.insert("V0".to_owned(), router);
    }

    /// ds1 has stopped, and ds2 has found that keepalived serves.
    fn left_to_keepalived() -> Self {
        let mut site = Self::with_witnesses();
        site.find_keepalived(true, true);
        site.daemons.remove(&DS1);
        site.run(5 * TTL);
        site
    }
}

#[test]
fn no_director_gets_a_free_group_until_keepalived_lets_go() {
    let mut site = LeaderWithDirectors::new(1);
    site.find_keepalived(true, false);
    site.daemons.remove(&DS1);
    site.run(2 * TTL);
    assert_eq!(site.state.leases[&GROUP].holder, None, "the stale lease has ended");
    site.find_keepalived(true, true);
    assert_eq!(site.outage_in(20 * TTL), 20 * TTL);
    let text = site.leader.explain(&[GROUP], site.now, 0).unwrap()[0].to_string();
    assert!(text.contains("keepalived still serves the VIP"), "{text}");
    site.find_keepalived(false, false);
    site.run(3);
    assert_eq!(site.server(), Some(DS2));
}

#[test]
fn a_holder_loses_nothing_to_keepalived() {
    let mut site = LeaderWithDirectors::new(1);
    site.find_keepalived(true, true);
    assert_eq!((site.outage_in(10 * TTL), site.server()), (0, Some(DS1)));
}

#[test]
fn a_director_that_never_finds_out_does_not_hold_up_the_others() {
    let mut site = LeaderWithDirectors::new(1);
    site.find_keepalived(true, false);
    site.daemons.remove(&DS1);
    site.run(5 * TTL);
    let grant = site.state.journal.moves().find(|(_, moved)| moved.cause == Cause::Expired);
    assert_eq!(grant.unwrap().1.to.as_deref(), Some("ds3"));
}

#[test]
fn without_the_director_that_found_keepalived_the_others_must_find_the_vip_unused() {
    let mut site = LeaderWithDirectors::left_to_keepalived();
    site.daemons.remove(&DS2);
    let applied = site.state.applied;
    site.run(10 * TTL);
    for (listens, in_use) in [(true, false), (true, true)] {
        site.probe(DS3, listens, in_use);
        site.run(10 * TTL);
    }
    assert_eq!((site.state.leases[&GROUP].holder, site.state.applied), (None, applied));
    site.probe(DS3, false, false);
    site.run(3);
    assert_eq!((site.server(), site.state.left_vips.len()), (Some(DS3), 0));
}

#[test]
fn a_director_beside_keepalived_decides_unless_its_link_is_down_or_another_gets_answers() {
    for (is_up, is_answered, server) in
        [(true, false, Some(DS2)), (false, false, None), (true, true, None)]
    {
        let mut site = LeaderWithDirectors::left_to_keepalived();
        site.probe(DS3, true, is_answered);
        site.run(1);
        site.find_keepalived(false, false);
        site.director(DS2).report.interfaces_up.retain(|_| is_up);
        site.run(3);
        assert_eq!(site.server(), server);
    }
}

#[test]
fn the_record_of_keepalived_outlasts_a_recovery_but_not_its_vip() {
    let site = LeaderWithDirectors::left_to_keepalived();
    let mut state = State::clone(&site.state).recovered(DS3, "new").unwrap();
    let empty = Command::Apply { config: Arc::default(), if_revision: None, note: None };
    for (command, left) in [(Command::Unpin { group: GROUP }, 1), (empty, 0)] {
        state.apply(state.applied + 1, &Entry { at_unix_ms: 0, command });
        assert_eq!(state.left_vips.len(), left);
    }
}
