//! Sets aside what the losing side of a deliberate fork may do, so that the checkers see one history.
//!
//! The losers may answer until shortly after contact. Their grants never count, so each later reply
//! or frame of theirs is a violation. What a restore has undone is set aside too.

use std::borrow::Cow;
use std::ops::Range;
use std::time::Duration;

use leasehold_lab::{Mac, nanos};

use super::{Run, spans};
use crate::history::{Fork, Nanos};

/// How long after contact the losing side may still answer.
pub const YIELDS_WITHIN: Duration = Duration::from_secs(2);

/// Each fork, and the time in which its losers ran with their own history.
pub(super) fn forks(run: &Run) -> Vec<(Fork, Range<Nanos>)> {
    let all = spans(&run.history).into_iter().filter_map(|span| {
        let fork = span.fault.effect.fork?;
        let during = fork.from_ns..span.certain.unwrap_or(span.possible).end;
        Some((fork, during))
    });
    all.collect()
}

/// The run without the losers' grants, and without the packets that they were allowed to send.
#[must_use]
pub fn without_losers(run: &Run) -> Cow<'_, Run> {
    let mut kept = Cow::Borrowed(run);
    for (fork, during) in forks(run) {
        let lost = |node: &str| fork.losers.iter().any(|loser| loser == node);
        let is_undone = |at_ns: Nanos| (fork.from_ns..fork.restored_ns).contains(&at_ns);
        let must_yield = |mac: Mac| {
            run.setup.director(mac).map_or_else(|| fork.outsiders.contains(&mac.to_string()), lost)
        };
        let is_allowed = |mac: Mac, earliest_ns: Nanos, received_ns: Nanos| {
            fork.from_ns <= received_ns
                && earliest_ns <= fork.contact_ns.saturating_add(nanos(YIELDS_WITHIN))
                && (is_undone(received_ns) || must_yield(mac))
        };
        let seen = &mut kept.to_mut().observations;
        seen.reports
            .retain(|report| !(during.contains(&report.seen_ns) && lost(&report.source.node)));
        seen.reports.retain(|report| !is_undone(report.seen_ns));
        seen.states.retain(|state| !is_undone(state.seen_ns));
        for record in seen.neighbours.values_mut().flat_map(|seen| seen.records.values_mut()) {
            record.replies.retain(|reply| !is_allowed(reply.mac, reply.sent_ns, reply.received_ns));
            record
                .frames
                .retain(|frame| !is_allowed(frame.mac, frame.earliest_ns, frame.received_ns));
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::super::{Judged, Verdict, all};
    use crate::history::{LeaseEvent, Nanos};

    /// ds1 answers until `winner_ms`. ds2 answers in the given time, under a grant of its own history.
    fn judged(winner_ms: Nanos, from_ms: Nanos, until_ms: Nanos) -> Judged {
        let replies = [reign(1, 0, winner_ms * MS), reign(2, from_ms * MS, until_ms * MS)];
        let mut observations = seen(&replies.concat());
        observations.reports = vec![
            lease_report(0, "ds1", LeaseEvent::Cleared, 5, "ds1"),
            lease_report(1_500 * MS, "ds2", LeaseEvent::Cleared, 9, "ds2"),
        ];
        all(&run(fork_of_ds2(), observations)).remove(0).1
    }

    #[test]
    fn the_loser_may_answer_only_from_the_fork_until_two_seconds_after_contact() {
        assert_eq!(judged(9_000, 1_000, 5_000).verdict, Verdict::Valid);
        violations(&judged(9_000, 1_000, 5_010));
        violations(&judged(9_000, 990, 5_000));
    }

    #[test]
    fn the_time_in_which_only_the_loser_answers_is_no_outage() {
        let notes = |director| {
            let middle = reign(director, 3_100 * MS, 4_900 * MS);
            let replies = [reign(1, 0, 3_100 * MS), middle, reign(1, 4_900 * MS, 9_000 * MS)];
            let mut judged = all(&run(fork_of_ds2(), seen(&replies.concat()))).into_iter();
            judged.find(|(checker, _)| checker.name == "availability").unwrap().1.notes
        };
        assert_eq!(notes(2), notes(1));
    }

    #[test]
    fn it_is_a_violation_if_the_wrong_side_yields() {
        violations(&judged(3_000, 1_000, 9_000));
    }
}
