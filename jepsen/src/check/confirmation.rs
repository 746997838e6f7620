//! Checks the changes that were made with `--confirm-within`.
//!
//! No client writes a number twice, so a later revision with the earlier number is the rollback. A
//! confirmed change has no rollback. An unconfirmed change is directly followed by its rollback, and
//! not before its time is up. If the confirmation is in doubt, either is allowed.

use super::{Call, Judged, Run, Violation, calls, ms, spans};
use crate::history::{F, Kind, Nanos, Provisional, Read, Version};

pub(super) fn judge(run: &Run) -> Judged {
    let calls = match calls(&run.history) {
        Ok(calls) => calls,
        Err(why) => return Judged::unclear(why),
    };
    let reads: Vec<(Nanos, Version)> = calls.iter().filter_map(read).collect();
    let (mut violations, mut doubts, mut kinds) = (Vec::new(), Vec::new(), Vec::new());
    for call in &calls {
        let F::Provisional(change) = call.f() else { continue };
        let subject = format!("the change to value {}", change.value);
        kinds.push(call.kind());
        if let Some(what) = violation(run, call, change, &reads) {
            violations.push(Violation::new(call.invoked.time_ns, format!("{subject} {what}")));
        } else if call.kind() == Kind::Fail && change.successor.is_none() {
            doubts.push(format!("no rollback of {subject} was seen in time"));
        }
    }
    let [confirmed, unconfirmed, in_doubt] = [Kind::Ok, Kind::Fail, Kind::Info]
        .map(|wanted| kinds.iter().filter(|kind| **kind == wanted).count());
    if confirmed + unconfirmed + violations.len() == 0 {
        return Judged::nothing("no change is known to have waited for confirmation");
    }
    let note = format!("{confirmed} confirmed, {unconfirmed} not confirmed, {in_doubt} in doubt");
    let latest = calls.iter().filter_map(|call| lateness(call, &reads)).max();
    let latest =
        latest.map(|ns| format!("rollbacks were seen up to {} after their deadline", ms(ns)));
    Judged::by(violations, &doubts, vec![note]).with_notes(latest)
}

/// When a read ended, and what it found.
fn read(call: &Call<'_>) -> Option<(Nanos, Version)> {
    let F::Read(Read { found, .. }) = call.f() else { return None };
    Some((call.completed?.time_ns, (*found)?))
}

/// A director that has restarted counts the rest of the time on its wall clock.
fn has_clock_jump(run: &Run, from_ns: Nanos, until_ns: Nanos) -> bool {
    let mut jumps = spans(&run.history).into_iter().filter(|span| span.fault.kind == "clock-jump");
    jumps.any(|jump| jump.possible.start <= until_ns && from_ns <= jump.possible.end)
}

/// How long after its deadline the rollback of an unconfirmed change was first read.
fn lateness(call: &Call<'_>, reads: &[(Nanos, Version)]) -> Option<Nanos> {
    let (F::Provisional(change), Kind::Fail) = (call.f(), call.kind()) else { return None };
    let (seen_ns, _) = reads.iter().filter(|read| Some(read.1) == change.successor).min()?;
    Some(seen_ns.saturating_sub(call.invoked.time_ns + change.within_ns))
}

fn violation(
    run: &Run,
    call: &Call<'_>,
    change: &Provisional,
    reads: &[(Nanos, Version)],
) -> Option<String> {
    let Provisional { earlier, value, within_ns, successor } = *change;
    let is_rollback =
        |version: &Version| version.value == earlier.value && version.revision > earlier.revision;
    let members = run.end.iter().flat_map(|end| &end.members);
    let mut last = members.map(|member| (Nanos::MAX, member.in_force));
    let seen = reads.iter().copied().chain(last.clone());
    let rollback = seen.filter(|(_, version)| is_rollback(version)).min();
    let other_change = successor.filter(|next| !is_rollback(next));
    if let Some((seen_ns, Version { revision, .. })) = rollback {
        let waited_ns = seen_ns.saturating_sub(call.invoked.time_ns);
        return if call.kind() == Kind::Ok {
            Some(format!("was confirmed, but revision {revision} rolled it back"))
        } else if waited_ns < within_ns - within_ns / 1_000_000 * run.setup.drift_ppm
            && !has_clock_jump(run, call.invoked.time_ns, seen_ns)
        {
            Some(format!("had {}, but was rolled back within {}", ms(within_ns), ms(waited_ns)))
        } else {
            other_change.map(|next| format!("was rolled back over revision {}", next.revision))
        };
    }
    let has_stayed = other_change.is_some() || last.any(|(_, version)| version.value == value);
    (call.kind() == Kind::Fail && has_stayed)
        .then(|| "was neither confirmed nor rolled back".to_owned())
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::super::{Doubt, Verdict};
    use super::*;
    use crate::history::{Final, Member, Observations, Process};

    /// Value 10 is changed to 20, with a limit of 1 s. The `later` values are read after `read_ms`.
    fn changed(confirmation: Kind, read_ms: Nanos, later: &[u64]) -> Run {
        let earlier = Version { revision: 1, value: 10 };
        let mut change = Provisional { earlier, value: 20, within_ns: 1_000 * MS, successor: None };
        let mut builder = HistoryBuilder::default();
        builder.push(Process::Client(0), Kind::Invoke, F::Provisional(change));
        builder.at(read_ms * MS);
        (3..).zip(later).for_each(|(revision, value)| builder.read(1, revision, *value));
        change.successor = later.first().map(|value| Version { revision: 3, value: *value });
        builder.push(Process::Client(0), confirmation, F::Provisional(change));
        run(builder.history(), Observations::default())
    }

    #[test]
    fn a_confirmed_change_stays_and_an_unconfirmed_change_is_rolled_back() {
        assert_eq!(judge(&changed(Kind::Ok, 500, &[30])).verdict, Verdict::Valid);
        assert_eq!(judge(&changed(Kind::Fail, 1_000, &[10, 30])).verdict, Verdict::Valid);
        for next in [10, 30] {
            let in_doubt = judge(&changed(Kind::Info, 1_000, &[next])).verdict;
            assert!(matches!(in_doubt, Verdict::Unknown(Doubt::NothingToJudge(_))));
        }
    }

    #[test]
    fn a_wrong_early_or_missing_rollback_is_a_violation() {
        for (run, wanted) in [
            (changed(Kind::Ok, 1_000, &[30, 10]), "was confirmed, but revision 4 rolled it back"),
            (changed(Kind::Fail, 900, &[10]), "rolled back within 900.0 ms"),
            (changed(Kind::Fail, 1_000, &[30]), "neither confirmed nor rolled back"),
            (changed(Kind::Info, 1_000, &[30, 10]), "rolled back over revision 3"),
        ] {
            let judged = judge(&run);
            assert!(violations(&judged)[0].what.ends_with(wanted), "{judged:?}");
        }
    }

    #[test]
    fn an_unconfirmed_change_must_not_outlast_the_run() {
        let mut run = changed(Kind::Fail, 60_000, &[]);
        assert!(matches!(judge(&run).verdict, Verdict::Unknown(Doubt::Unclear(_))));
        let member = Member { in_force: Version { revision: 2, value: 20 }, ..Member::default() };
        run.end = Some(Final { members: vec![member], ..Final::default() });
        violations(&judge(&run));
    }
}
