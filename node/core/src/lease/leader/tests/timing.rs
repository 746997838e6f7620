//! Tests of timing changes, and of the quorum rounds that an idle leader skips.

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
fn the_longer_ttl_applies_until_one_ttl_after_the_holder_adopts_the_shorter() {
    let mut site = LeaderWithDirectors::new(1);
    site.director(DS1).delay = TICK * 2 * TTL;
    site.retime(Profile::Default);
    site.run(3 * TTL);
    assert!(!site.is_shortened());
    site.run(1);
    assert!(site.is_shortened());
    assert_eq!(site.server(), Some(DS1));
}

#[test]
fn a_holder_that_is_lost_during_a_change_keeps_its_lease_for_the_longer_ttl() {
    let mut site = LeaderWithDirectors::new(1);
    site.directors.remove(&DS1);
    site.retime(Profile::Default);
    site.run(TTL);
    assert_eq!(site.state.leases[&GROUP].holder, Some(DS1));
    site.run(2 * TTL);
    assert_eq!((site.server(), site.is_shortened()), (Some(DS2), true));
}

#[test]
fn a_new_leader_ends_no_lease_before_it_has_applied_a_longer_ttl_in_its_log() {
    let mut site = LeaderWithDirectors::new(1);
    site.directors.remove(&DS1);
    site.leader.handle_inherited(site.state.applied + 1);
    site.leader.handle_leadership(Some(2), site.now);
    site.run(2 * TTL);
    site.retime(Profile::Wan);
    site.run(3 * TTL);
    assert_eq!(site.state.leases[&GROUP].holder, Some(DS1));
    site.run(2 * TTL);
    assert_eq!(site.server(), Some(DS2));
}

#[test]
fn a_renewal_without_leases_reuses_a_recent_quorum_round() {
    let LeaderWithDirectors { mut leader, now, state, .. } = LeaderWithDirectors::new(1);
    let mut needs_round = |now| {
        let renewal = ReportMessage {
            sent: now,
            leases: vec![],
            programmed: state.applied,
            content: Box::default(),
        };
        leader.handle_report(1, DS2, renewal, Contact { answers: true, votes: true }, now);
        let commands: Vec<_> = std::iter::from_fn(|| leader.poll_command()).collect();
        commands.iter().any(|command| matches!(command, LeaderCommand::Confirm { .. }))
    };
    assert!(!needs_round(now.after(TICK)));
    assert!(needs_round(now.after(TICK * 3)));
}
