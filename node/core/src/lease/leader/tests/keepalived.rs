//! ds2 has yet to serve with the cluster, and has keepalived. ds3 has none.

use leasehold_model::ForeignRouter;

use super::*;

impl LeaderWithDirectors {
    fn find_keepalived(&mut self, listens: bool, in_use: bool) {
        let report = &mut self.director(DS2).report;
        report.taken_from_keepalived = Some([].into());
        report.foreigners.insert("V0".to_owned(), ForeignRouter { master: None, listens, in_use });
    }
}

#[test]
fn no_director_gets_a_free_group_until_keepalived_lets_go() {
    let mut site = LeaderWithDirectors::new(1);
    site.find_keepalived(true, false);
    site.directors.remove(&DS1);
    site.run(2 * TTL);
    assert_eq!(site.state.leases[&GROUP].holder, None, "the stale lease has ended");
    site.find_keepalived(true, true);
    assert_eq!(site.outage_in(20 * TTL), 20 * TTL);
    let text = site.leader.explain(GROUP, site.now, 0).unwrap().to_string();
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
    site.directors.remove(&DS1);
    site.run(5 * TTL);
    let grant = site.state.journal.moves().find(|(_, moved)| moved.cause == Cause::Expired);
    assert_eq!(grant.unwrap().1.to.as_deref(), Some("ds3"));
}
