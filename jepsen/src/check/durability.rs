//! Checks that every acknowledged change is in every member's history at the end of the run.
//!
//! A revision is proven to exist if a read or write returned it, or a successful `cas` named it.
//! Every member must either keep each such revision with the written value, or report the revision
//! as dropped. Dropped revisions are all older than kept revisions. Every value in a member's
//! history must have been written by a client.

use std::collections::{BTreeMap, BTreeSet};

use super::{Call, Judged, Run, Violation, calls, plural};
use crate::history::{Cas, F, Kind, Member, Nanos, Read, Revision, Setup, Version};

/// Evidence that a client saw a revision, and when.
#[derive(Clone, Copy, Debug)]
struct Proof {
    value: Option<u64>,
    at_ns: Nanos,
    acknowledged: bool,
}

pub(super) fn judge(run: &Run) -> Judged {
    let calls = match calls(&run.history) {
        Ok(calls) => calls,
        Err(why) => return Judged::unclear(why),
    };
    let proofs = proofs(&calls);
    if proofs.is_empty() {
        return Judged::nothing("no configuration was acknowledged");
    }
    let Some(end) = run.end.as_ref().filter(|end| !end.members.is_empty()) else {
        return Judged::unclear("the members' final histories were not read");
    };
    let attempts = attempts(&calls);
    let mut violations = Vec::new();
    for member in &end.members {
        lost(member, &proofs, &mut violations);
        invented(member, &run.setup, &attempts, &mut violations);
    }
    for pair in end.members.windows(2) {
        let [first, second] = pair else { continue };
        if first.in_force != second.in_force {
            violations.push(Violation::new(
                0,
                format!(
                    "{} ends at {}, but {} ends at {}",
                    first.name,
                    describe(first.in_force),
                    second.name,
                    describe(second.in_force)
                ),
            ));
        }
    }
    let dropped = end.members.iter().map(|member| member.dropped_up_to).max().unwrap_or(0);
    let old = proofs.range(..=dropped).count();
    let note = format!(
        "checked {} on {}; {} acknowledged to the writer, {old} dropped from a history as too \
         old",
        plural(proofs.len(), "revision"),
        plural(end.members.len(), "member"),
        proofs.values().filter(|proof| proof.acknowledged).count()
    );
    Judged::by(violations, &[], vec![note])
}

fn proofs(calls: &[Call<'_>]) -> BTreeMap<Revision, Proof> {
    let mut proofs: BTreeMap<Revision, Proof> = BTreeMap::new();
    let mut add_proof =
        |revision: Revision, value: Option<u64>, acknowledged: bool, at_ns: Nanos| {
            let proof = proofs.entry(revision).or_insert(Proof { value, at_ns, acknowledged });
            proof.value = proof.value.or(value);
            proof.acknowledged |= acknowledged;
        };
    for call in calls {
        let at_ns = call.completed.unwrap_or(call.invoked).time_ns;
        match (call.f(), call.kind()) {
            (F::Read(Read { found: Some(found), .. }), Kind::Ok) => {
                add_proof(found.revision, Some(found.value), false, at_ns);
            }
            (F::Write(write), Kind::Ok) => {
                let Some(revision) = write.revision else { continue };
                add_proof(revision, Some(write.value), true, at_ns);
            }
            (F::Cas(Cas { if_revision, value, revision }), Kind::Ok) => {
                add_proof(*if_revision, None, false, at_ns);
                let Some(revision) = revision else { continue };
                add_proof(*revision, Some(*value), true, at_ns);
            }
            (F::Cas(Cas { revision: Some(found), .. }), Kind::Fail) => {
                add_proof(*found, None, false, at_ns);
            }
            (
                F::Read(_)
                | F::Write(_)
                | F::Cas(_)
                | F::Get(_)
                | F::Command(_)
                | F::Start(_)
                | F::Stop(_)
                | F::Voters(_)
                | F::Provisional(_),
                Kind::Ok | Kind::Fail | Kind::Info | Kind::Invoke,
            ) => {}
        }
    }
    proofs
}

/// Every value that a client tried to write, except in writes that certainly failed.
fn attempts(calls: &[Call<'_>]) -> BTreeSet<u64> {
    let tried = calls.iter().filter(|call| call.kind() != Kind::Fail);
    tried
        .filter_map(|call| match call.f() {
            F::Write(write) => Some(write.value),
            F::Cas(cas) => Some(cas.value),
            F::Read(_)
            | F::Get(_)
            | F::Command(_)
            | F::Start(_)
            | F::Stop(_)
            | F::Voters(_)
            | F::Provisional(_) => None,
        })
        .collect()
}

fn lost(member: &Member, proofs: &BTreeMap<Revision, Proof>, violations: &mut Vec<Violation>) {
    let mut kept: BTreeMap<Revision, Option<u64>> =
        member.history.iter().map(|config| (config.revision, config.value)).collect();
    let in_force = member.in_force;
    kept.insert(in_force.revision, Some(in_force.value));
    let mut report = |at_ns, what: String| {
        violations.push(Violation::new(at_ns, format!("{}: {what}", member.name)));
    };
    if let Some((newest, _)) =
        kept.last_key_value().filter(|(newest, _)| **newest > in_force.revision)
    {
        report(
            0,
            format!(
                "has revision {newest} in its history, but its current revision is only {}",
                in_force.revision
            ),
        );
    }
    if member.dropped_up_to >= in_force.revision {
        report(
            0,
            format!(
                "reports that it dropped revisions up to {}, but its current revision is {}",
                member.dropped_up_to, in_force.revision
            ),
        );
    }
    for (revision, proof) in proofs {
        let (at_ns, evidence) =
            (proof.at_ns, if proof.acknowledged { "acknowledged" } else { "seen by a client" });
        match kept.get(revision) {
            None if *revision <= member.dropped_up_to && *revision < in_force.revision => {}
            None => report(at_ns, format!("lacks revision {revision}, which was {evidence}")),
            Some(Some(value)) => {
                if let Some(expected) = proof.value.filter(|expected| expected != value) {
                    report(
                        at_ns,
                        format!(
                            "has value {value} in revision {revision}, which was {evidence} with \
                             value {expected}"
                        ),
                    );
                }
            }
            Some(None) => {}
        }
    }
}

fn invented(
    member: &Member,
    setup: &Setup,
    attempts: &BTreeSet<u64>,
    violations: &mut Vec<Violation>,
) {
    let mut kept: BTreeMap<Revision, u64> = member
        .history
        .iter()
        .filter_map(|config| config.value.map(|value| (config.revision, value)))
        .collect();
    kept.insert(member.in_force.revision, member.in_force.value);
    for (revision, value) in kept.range(setup.first.revision + 1..) {
        if !attempts.contains(value) {
            let what = format!(
                "{}: has value {value} in revision {revision}, but no client wrote that value, \
                 or its write failed",
                member.name
            );
            violations.push(Violation::new(0, what));
        }
    }
}

fn describe(version: Version) -> String {
    format!("revision {} with value {}", version.revision, version.value)
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::check::{Doubt, Verdict};
    use crate::history::{Config, Final, Observations};

    fn member(name: &str, revisions: &[(u64, u64)], dropped_up_to: u64) -> Member {
        let config =
            |(revision, value): &(u64, u64)| Config { revision: *revision, value: Some(*value) };
        let newest = revisions.iter().max().expect("at least one");
        Member {
            name: name.to_owned(),
            in_force: Version { revision: newest.0, value: newest.1 },
            history: revisions.iter().map(config).collect(),
            dropped_up_to,
        }
    }

    /// Writes 10, 20 and 30 as revisions 1, 2 and 3; 40 is in doubt, 50 failed.
    fn judged(members: Vec<Member>) -> Judged {
        let mut builder = HistoryBuilder::default();
        for nth in 1..=3 {
            builder.write(0, nth * 10, nth);
        }
        builder.invoke_write(1, 40);
        builder.info_write(1, 40);
        builder.invoke_write(0, 50);
        builder.fail_write(0, 50);
        let mut run = run(builder.history(), Observations::default());
        run.end = Some(Final { members, ..Final::default() });
        judge(&run)
    }

    const ALL: [(u64, u64); 3] = [(1, 10), (2, 20), (3, 30)];

    #[test]
    fn complete_histories_are_valid_even_with_a_write_in_doubt() {
        let judged_all = judged(vec![member("ds1", &ALL, 0), member("ds2", &ALL, 0)]);
        assert_eq!(judged_all.verdict, Verdict::Valid, "{judged_all:?}");
        let late = [ALL.as_slice(), &[(7, 40)]].concat();
        assert_eq!(judged(vec![member("ds1", &late, 0)]).verdict, Verdict::Valid);
    }

    #[test]
    fn an_acknowledged_revision_that_one_member_lacks_is_lost() {
        let judged = judged(vec![member("ds1", &ALL, 0), member("ds2", &[ALL[0], ALL[2]], 0)]);
        let [violation] = violations(&judged) else { panic!("expected one violation: {judged:?}") };
        assert_eq!(violation.what, "ds2: lacks revision 2, which was acknowledged");
    }

    #[test]
    fn a_revision_that_a_cas_revealed_must_not_be_lost() {
        for kind in [Kind::Fail, Kind::Ok] {
            let mut builder = HistoryBuilder::default();
            // The `cas` either fails because revision 5 is current, or succeeds on revision 5.
            let (named, answer) = if kind == Kind::Fail { (1, 5) } else { (5, 6) };
            builder.invoke_write(1, 10);
            builder.info_write(1, 10);
            builder.cas_at_once(0, kind, (named, 20), Some(answer));
            let of = |revisions: &[(u64, u64)]| {
                let mut run = run(builder.history(), Observations::default());
                let members = vec![member("ds1", revisions, 0)];
                run.end = Some(Final { members, ..Final::default() });
                judge(&run)
            };
            let judged = of(&[(6, 20)]);
            let lacks = |violation: &Violation| {
                violation.what == "ds1: lacks revision 5, which was seen by a client"
            };
            assert!(violations(&judged).iter().any(lacks), "{judged:?}");
        }
    }

    #[test]
    fn only_revisions_older_than_the_current_one_may_be_dropped() {
        assert_eq!(judged(vec![member("ds1", &ALL[2..], 2)]).verdict, Verdict::Valid);
        assert!(!violations(&judged(vec![member("ds1", &ALL[..2], 3)])).is_empty());
    }

    #[test]
    fn wrong_failed_and_unwritten_values_are_violations() {
        for (second, wanted) in [
            ((2, 21), "has value 21 in revision 2, which was acknowledged with value 20"),
            ((9, 50), "has value 50 in revision 9, but no client wrote"),
            ((9, 99), "has value 99 in revision 9, but no client wrote"),
        ] {
            let history: Vec<(u64, u64)> =
                BTreeMap::from([ALL[0], ALL[1], ALL[2], second]).into_iter().collect();
            let judged = judged(vec![member("ds1", &history, 0)]);
            assert!(
                violations(&judged).iter().any(|violation| violation.what.contains(wanted)),
                "{judged:?}"
            );
        }
    }

    #[test]
    fn members_that_differ_are_found() {
        let more = [ALL.as_slice(), &[(7, 40)]].concat();
        let judged = judged(vec![member("ds1", &ALL, 0), member("ds2", &more, 0)]);
        assert_eq!(violations(&judged).len(), 1);
        assert!(violations(&judged)[0].what.contains("ds1 ends at revision 3 with value 30"));
    }

    #[test]
    fn without_the_final_state_there_is_no_verdict() {
        assert!(matches!(judged(Vec::new()).verdict, Verdict::Unknown(Doubt::Unclear(_))));
    }
}
