//! Tests of a cluster that renews with the leader.

use leasehold_raft_core::lease::Profile;
use leasehold_raft_core::state::VOTER_RENEWALS;

use super::*;

#[test]
fn a_renewal_without_leases_reuses_a_recent_quorum_round() {
    let members = crate::fixtures::directors(3, VOTER_RENEWALS - 1);
    let now = BootNanos(1_000_000_000_000);
    let mut leader = Leader::new(DS3, Timing::profile(Profile::Relaxed), now);
    leader.handle_applied(Arc::new(State { members, applied: 1, ..State::default() }), now);
    leader.handle_leadership(Some(1), now);
    let mut needs_round = |sent| {
        let content = Box::default();
        let renewal = ReportMessage { sent, leases: vec![], programmed: 1, content };
        leader.handle_report(1, DS2, renewal, Contact { answers: true, votes: true }, sent);
        let mut has_round = false;
        while let Some(command) = leader.poll_command() {
            if let LeaderCommand::Confirm { round } = command {
                leader.handle_confirmed(round, true, sent);
                has_round = true;
            }
        }
        has_round
    };
    assert!(needs_round(now));
    assert!(!needs_round(now.after(TICK)));
    assert!(needs_round(now.after(TICK * 3)));
}
