//! Checks that a director stops replying soon after it loses its quorum.
//!
//! A lease ends `ttl` after its renewal was sent, on the holder's clock. For a renewal, the holder
//! must reach a majority of the voters. A director that is cut off from them must therefore stop
//! answering within `ttl * (1 + drift)`, plus the observer's error.
//!
//! Only confirmed faults count. A reply counts only if its probe was sent after that limit, and the
//! reply arrived before the heal began.
//!
//! In a pair, either director may have the only vote. The vote can't move while the two are apart, so
//! only one of them may reply in that time. A spare vote has one winner, so the same holds for an armed
//! pair. If the arbiter is out of reach too, neither may reply.

use std::collections::BTreeSet;
use std::ops::Range;

use super::{Judged, Run, Span, Violation, ms, plural, spans};
use crate::history::{Direction, F, Kind, Nanos, Op, Setup};

pub(super) fn judge(run: &Run) -> Judged {
    let setup = &run.setup;
    let bound_ns = bound_ns(setup);
    let spans = spans(&run.history);
    let mut violations = Vec::new();
    let (mut times, mut asked, mut latest_ns) = (0_usize, 0_usize, 0);
    for director in &setup.directors {
        for cut in must_be_silent(run, &director.name, &spans) {
            let from_ns = cut.start.saturating_add(bound_ns);
            if from_ns >= cut.end {
                continue;
            }
            times += 1;
            for seen in run.observations.neighbours.values() {
                for (vip, record) in &seen.records {
                    asked +=
                        record.sent_ns.iter().filter(|at| (from_ns..cut.end).contains(at)).count();
                    let own =
                        record.replies.iter().filter(|reply| director.macs.contains(&reply.mac));
                    let inside: Vec<_> = own
                        .filter(|reply| reply.sent_ns >= cut.start)
                        .filter(|reply| reply.received_ns + setup.error_bound_ns < cut.end)
                        // Skip replies misdated by a wall clock step: they may have arrived after
                        // the heal.
                        .filter(|reply| reply.received_ns >= reply.sent_ns)
                        .collect();
                    let last_ns = inside.iter().map(|reply| reply.sent_ns - cut.start).max();
                    latest_ns = latest_ns.max(last_ns.unwrap_or(0));
                    let late: Vec<_> =
                        inside.iter().filter(|reply| reply.sent_ns > from_ns).collect();
                    if let (Some(first), Some(last)) = (late.first(), late.last()) {
                        violations.push(Violation::new(
                            first.sent_ns,
                            format!(
                                "{} replied for {vip} {}, up to {} after it had lost its \
                                 quorum; the limit is {}",
                                director.name,
                                plural(late.len(), "time"),
                                ms(last.sent_ns - cut.start),
                                ms(bound_ns)
                            ),
                        ));
                    }
                }
            }
        }
    }
    if times == 0 {
        let why = format!("no director was without a quorum for longer than {}", ms(bound_ns));
        return Judged::nothing(why);
    }
    if asked == 0 {
        let periods = plural(times, "period");
        return Judged::unclear(format!("no probe was sent in {periods} without a quorum"));
    }
    let note = format!(
        "{} in which a director had no quorum for longer than {}; {} sent after that limit; the \
         last answered probe was sent {} after the loss of quorum",
        plural(times, "period"),
        ms(bound_ns),
        plural(asked, "probe"),
        ms(latest_ns)
    );
    Judged::by(violations, &[], vec![note])
}

/// The periods in which `holder` certainly had no quorum.
fn must_be_silent(run: &Run, holder: &str, spans: &[Span]) -> Vec<Range<Nanos>> {
    let setup = &run.setup;
    if !setup.shares_a_vote {
        return without_quorum(holder, spans, &voter_sets(setup, &run.history));
    }
    let without = |voters: Vec<String>| without_quorum(holder, spans, &[(0, vec![voters])]);
    let mut apart = without(setup.voters.clone());
    let nobody_wins = |period: &Range<Nanos>| {
        let without_spare = spans.iter().filter(|span| span.fault.effect.spare_out_of_reach);
        without_spare.filter_map(|span| span.certain.as_ref()).any(|during| during == period)
    };
    apart.retain(|period| nobody_wins(period) || other_has_the_vote(run, holder, period));
    let mut down = without(vec![holder.to_owned()]);
    down.retain(|period| !apart.iter().any(|longer| longer.contains(&period.start)));
    [apart, down].concat()
}

/// Whether the other director of a pair replied so late in `apart` that it must have renewed alone.
fn other_has_the_vote(run: &Run, holder: &str, apart: &Range<Nanos>) -> bool {
    let setup = &run.setup;
    let from_ns = apart.start.saturating_add(bound_ns(setup));
    let records = run.observations.neighbours.values().flat_map(|seen| seen.records.values());
    records.flat_map(|record| &record.replies).any(|reply| {
        from_ns < reply.sent_ns
            && reply.sent_ns <= reply.received_ns
            && reply.received_ns + setup.error_bound_ns < apart.end
            && setup.director(reply.mac).is_some_and(|name| name != holder)
    })
}

/// How long a director may keep replying after it loses its quorum.
fn bound_ns(setup: &Setup) -> Nanos {
    let ttl = u128::from(setup.ttl_ns) * u128::from(1_000_000 + setup.drift_ppm) / 1_000_000;
    u64::try_from(ttl).unwrap_or(Nanos::MAX).saturating_add(setup.error_bound_ns)
}

/// For each change of membership: the time of the change, and every set of voters that may be
/// current afterwards.
fn voter_sets(setup: &Setup, history: &[Op]) -> Vec<(Nanos, Vec<Vec<String>>)> {
    let mut now = vec![setup.voters.clone()];
    let mut all = vec![(0, now.clone())];
    for op in history {
        match (&op.f, op.kind) {
            (F::Voters(to), Kind::Invoke) => now.push(to.voters.clone()),
            (F::Voters(to), Kind::Ok) => now = vec![to.voters.clone()],
            // After a change that failed or is in doubt, the old or the new set may be current.
            // This stays true later on.
            (F::Voters(_), Kind::Fail | Kind::Info) => continue,
            (
                F::Read(_)
                | F::Write(_)
                | F::Cas(_)
                | F::Provisional(_)
                | F::Get(_)
                | F::Command(_)
                | F::Start(_)
                | F::Stop(_),
                Kind::Invoke | Kind::Ok | Kind::Fail | Kind::Info,
            ) => continue,
        }
        all.push((op.time_ns, now.clone()));
    }
    all
}

/// The maximal periods in which `holder` certainly could not renew a lease.
fn without_quorum(
    holder: &str,
    spans: &[Span],
    electorates: &[(Nanos, Vec<Vec<String>>)],
) -> Vec<Range<Nanos>> {
    let certain = || spans.iter().filter_map(|span| span.certain.as_ref().map(|at| (at, span)));
    let mut instants: BTreeSet<Nanos> = electorates.iter().map(|(at, _)| *at).collect();
    instants.extend(certain().flat_map(|(at, _)| [at.start, at.end]));
    instants.insert(Nanos::MAX);
    let instants: Vec<Nanos> = instants.into_iter().collect();
    let mut found: Vec<Range<Nanos>> = Vec::new();
    for pair in instants.windows(2) {
        let (from_ns, until_ns) = (pair[0], pair[1]);
        let (mut down, mut cut) = (BTreeSet::new(), BTreeSet::new());
        let mut only_voter = None;
        for (_, span) in certain().filter(|(at, _)| at.start <= from_ns && until_ns <= at.end) {
            down.extend(span.fault.effect.down.iter().map(String::as_str));
            cut.extend(&span.fault.effect.cut);
            if span.fault.effect.recovered.iter().any(|node| node == holder) {
                only_voter = Some(vec![vec![holder.to_owned()]]);
            }
        }
        let sets = electorates.iter().rev().find(|(at, _)| *at <= from_ns).map(|(_, sets)| sets);
        let sets = only_voter.as_ref().or(sets);
        let lost = sets
            .is_some_and(|sets| sets.iter().all(|voters| !can_renew(holder, voters, &down, &cut)));
        match found.last_mut() {
            Some(last) if lost && last.end == from_ns => last.end = until_ns,
            Some(_) | None if lost => found.push(from_ns..until_ns),
            Some(_) | None => {}
        }
    }
    found
}

/// Whether some voter can lead a majority and reply to `holder`. Packets must pass in both
/// directions, since a renewal needs a reply and TCP needs acknowledgements.
fn can_renew(
    holder: &str,
    voters: &[String],
    down: &BTreeSet<&str>,
    cut: &BTreeSet<&Direction>,
) -> bool {
    let open = |node: &str, other: &str| {
        let (there, back) = (Direction::new(node, other), Direction::new(other, node));
        node == other || !(cut.contains(&there) || cut.contains(&back))
    };
    let alive = |node: &str| !down.contains(node);
    let leads = |leader: &String| {
        let followers = voters.iter().filter(|voter| alive(voter) && open(leader, voter));
        alive(leader) && open(leader, holder) && followers.count() * 2 > voters.len()
    };
    alive(holder) && voters.iter().any(leads)
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::check::{Doubt, Verdict};
    use crate::history::{Effect, Fault, Outcome};

    const CUT: Nanos = 5_000 * MS;
    const HEAL: Nanos = 9_000 * MS;
    /// The last instant at which a reply is allowed, for a ttl of 1 s, a drift of 1 % and an error
    /// of 1 ms.
    const LAST: Nanos = CUT + 1_011 * MS;

    fn isolated() -> Fault {
        Fault::new(1, "isolated-holder").with(Effect::split(&["ds1"], &["ds2", "ds3"]))
    }

    fn judged(fault: &Fault, until_ns: Nanos) -> Judged {
        let mut builder = HistoryBuilder::default();
        builder.fault(fault, CUT, HEAL);
        judge_made(&builder, until_ns)
    }

    /// Checks a run in which ds1 replies until `until_ns`, and the probes continue after that.
    fn judge_made(builder: &HistoryBuilder, until_ns: Nanos) -> Judged {
        let mut observations = seen(&reign(1, 4_000 * MS, until_ns));
        let observed = observations.neighbours.get_mut("client").expect("the fixture has it");
        let record = observed.records.get_mut(&vip()).expect("the fixture has it");
        record.sent_ns = (2_000..5_000).map(|nth| nth * 2 * MS).collect();
        judge(&run(builder.history(), observations))
    }

    #[test]
    fn a_recovered_director_is_its_own_quorum() {
        let mut fault = isolated();
        fault.effect.recovered = vec!["ds2".to_owned()];
        assert!(matches!(judged(&fault, HEAL).verdict, Verdict::Invalid(_)));
        fault.effect.recovered = vec!["ds1".to_owned()];
        assert!(!matches!(judged(&fault, HEAL).verdict, Verdict::Invalid(_)));
    }

    #[test]
    fn stopping_within_the_limit_is_valid() {
        let judged = judged(&isolated(), LAST - MS);
        assert_eq!(judged.verdict, Verdict::Valid);
        assert!(judged.notes[0].starts_with("1 period in"), "{:?}", judged.notes);
    }

    #[test]
    fn a_reply_after_the_lease_expired_is_a_violation() {
        let judged = judged(&isolated(), LAST + 10 * MS);
        let [violation] = violations(&judged) else { panic!("expected one violation: {judged:?}") };
        assert!(violation.what.contains("the limit is 1011.0 ms"), "{violation}");
    }

    #[test]
    fn a_director_with_a_majority_may_keep_replying() {
        let other = Fault::new(1, "other-side").with(Effect::split(&["ds3"], &["ds1", "ds2"]));
        let others = judged(&other, HEAL);
        assert_eq!(
            others.verdict,
            Verdict::Valid,
            "only ds3 lost its quorum, and it did not reply"
        );
        // A bridge partition: ds1 and ds3 both reach ds2, but not each other.
        let bridge = Fault::new(1, "bridge").with(Effect::split(&["ds1"], &["ds3"]));
        let judged = judged(&bridge, HEAL);
        assert!(matches!(judged.verdict, Verdict::Unknown(Doubt::NothingToJudge(_))));
    }

    #[test]
    fn of_a_pair_that_is_apart_only_one_running_director_may_reply() {
        let of = |effect: &Effect, reigns: &[Vec<(Nanos, Nanos, u8)>]| {
            let mut builder = HistoryBuilder::default();
            builder.fault(&Fault::new(1, "apart").with(effect.clone()), CUT, HEAL);
            let mut run = run(builder.history(), seen(&reigns.concat()));
            run.setup.directors.truncate(2);
            run.setup.voters.truncate(2);
            run.setup.shares_a_vote = true;
            judge(&run)
        };
        let (cut, down) = (Effect::split(&["ds1"], &["ds2"]), Effect::down(&["ds1"]));
        let takeover = |at| [reign(1, CUT, at - 10 * MS), reign(2, at, HEAL)];
        assert_eq!(of(&cut, &[reign(1, CUT, HEAL)]).verdict, Verdict::Valid);
        assert_eq!(of(&cut, &takeover(LAST)).verdict, Verdict::Valid);
        assert_eq!(violations(&of(&cut, &takeover(LAST + 100 * MS))).len(), 2);
        assert_eq!(violations(&of(&down, &[reign(1, CUT, HEAL)])).len(), 1);
        let without_spare = Effect { spare_out_of_reach: true, ..cut };
        assert_eq!(violations(&of(&without_spare, &[reign(1, CUT, HEAL)])).len(), 1);
    }

    #[test]
    fn a_one_way_partition_counts_as_loss_of_quorum() {
        let deaf = Fault::new(1, "deaf").with(Effect::one_way(&["ds2", "ds3"], &["ds1"]));
        assert_eq!(violations(&judged(&deaf, HEAL - 10 * MS)).len(), 1);
    }

    #[test]
    fn two_faults_together_can_remove_the_quorum() {
        let mut builder = HistoryBuilder::default();
        let cut = Fault::new(1, "cut").with(Effect::split(&["ds1"], &["ds2"]));
        let kill = Fault::new(2, "kill").with(Effect::down(&["ds3"]));
        builder.at(1_000 * MS).invoke_start(&cut);
        builder.done_start(&cut, Outcome::Installed);
        builder.at(CUT).invoke_start(&kill);
        builder.done_start(&kill, Outcome::Installed);
        assert!(matches!(judge_made(&builder, LAST - MS).verdict, Verdict::Valid));
        assert_eq!(violations(&judge_made(&builder, LAST + 10 * MS)).len(), 1);
    }

    #[test]
    fn unrelated_faults_do_not_split_a_period_without_quorum() {
        let mut builder = HistoryBuilder::default();
        builder.at(CUT).invoke_start(&isolated());
        builder.done_start(&isolated(), Outcome::Installed);
        for nth in 1..=20 {
            let from_ns = CUT + nth * 150 * MS;
            builder.fault(&Fault::new(1 + nth, "loss"), from_ns, from_ns + 50 * MS);
        }
        builder.at(HEAL).invoke_stop(&isolated());
        assert_eq!(violations(&judge_made(&builder, LAST + 10 * MS)).len(), 1);
    }

    #[test]
    fn a_fault_in_doubt_or_an_answer_under_way_at_the_heal_proves_nothing() {
        let mut builder = HistoryBuilder::default();
        builder.at(CUT).invoke_start(&isolated());
        builder.done_start(&isolated(), Outcome::Indeterminate { reason: "timeout".to_owned() });
        let judged = judge_made(&builder, HEAL);
        assert!(matches!(judged.verdict, Verdict::Unknown(Doubt::NothingToJudge(_))));
        let mut builder = HistoryBuilder::default();
        builder.fault(&isolated(), CUT, HEAL);
        for arrival_ns in [HEAL + MS, HEAL - 2 * MS] {
            let observations = seen(&[(HEAL - MS, arrival_ns, 1)]);
            assert_eq!(judge(&run(builder.history(), observations)).verdict, Verdict::Valid);
        }
    }

    #[test]
    fn while_voters_change_either_majority_will_do() {
        // ds1 may already be the only voter, and then needs no other member.
        let mut builder = HistoryBuilder::default();
        builder.at(MS).voters(Kind::Invoke, &["ds1"]);
        builder.fault(&isolated(), CUT, HEAL);
        let of = |builder: &HistoryBuilder| {
            let observed = seen(&reign(1, 4_000 * MS, HEAL));
            judge(&run(builder.history(), observed))
        };
        assert!(matches!(of(&builder).verdict, Verdict::Unknown(_) | Verdict::Valid));
        let mut changed = HistoryBuilder::default();
        changed.at(MS).voters(Kind::Invoke, &["ds2", "ds3", "w1"]);
        changed.at(2 * MS).voters(Kind::Ok, &["ds2", "ds3", "w1"]);
        let alone = Fault::new(1, "cut").with(Effect::split(&["ds1"], &["ds2", "ds3", "w1"]));
        changed.fault(&alone, CUT, HEAL);
        assert_eq!(violations(&of(&changed)).len(), 1);
    }
}
