//! Checks that the epochs of a group strictly increase, and that each epoch has one holder.
//!
//! Members learn of a grant at different times, so their reports may differ at any instant. Three
//! things must hold:
//! - All reports of an epoch name the same holder.
//! - Epochs never decrease within one channel of one run of a daemon.
//! - Across all members, holders begin to serve in epoch order, since holders never overlap. Each
//!   holder timestamps that beginning. Timestamps closer than the stated error count as unordered.

use std::collections::BTreeMap;

use super::{Judged, Run, Violation, plural};
use crate::history::{LeaseEvent, LeaseReport, Source};

pub(super) fn judge(run: &Run) -> Judged {
    let reports = &run.observations.reports;
    if reports.is_empty() {
        return Judged::nothing("no member reported a grant");
    }
    let mut violations = Vec::new();
    holders(reports, &mut violations);
    channels(reports, &mut violations);
    served(reports, run.setup.error_bound_ns, &mut violations);
    let mut epochs: Vec<(&str, u64)> =
        reports.iter().map(|report| (report.group.as_str(), report.epoch)).collect();
    epochs.sort_unstable();
    epochs.dedup();
    let groups = epochs.chunk_by(|previous, next| previous.0 == next.0).count();
    let note = format!(
        "{} of {}, in {}",
        plural(epochs.len(), "epoch"),
        plural(groups, "group"),
        plural(reports.len(), "report")
    );
    Judged::by(violations, &[], vec![note])
}

fn holders(reports: &[LeaseReport], violations: &mut Vec<Violation>) {
    let mut holders: BTreeMap<(&str, u64), &LeaseReport> = BTreeMap::new();
    for report in reports {
        let first = holders.entry((&report.group, report.epoch)).or_insert(report);
        if first.holder != report.holder {
            let what = format!(
                "epoch {} of {} is held by {} according to {}, but by {} according to {}",
                report.epoch,
                report.group,
                first.holder,
                name(&first.source),
                report.holder,
                name(&report.source)
            );
            violations.push(Violation::new(report.seen_ns, what));
        }
    }
}

fn channels(reports: &[LeaseReport], violations: &mut Vec<Violation>) {
    let mut last: BTreeMap<(&Source, &str), u64> = BTreeMap::new();
    let mut served: BTreeMap<(&Source, &str), u64> = BTreeMap::new();
    for report in reports {
        let key = (&report.source, report.group.as_str());
        let newest = last.entry(key).or_insert(report.epoch);
        if report.epoch < *newest {
            let what = format!(
                "{} reported epoch {} of {} after epoch {newest}",
                name(&report.source),
                report.epoch,
                report.group
            );
            violations.push(Violation::new(report.seen_ns, what));
        }
        *newest = report.epoch.max(*newest);
        let again = match report.word {
            LeaseEvent::Serves => served.insert(key, report.epoch) == Some(report.epoch),
            LeaseEvent::Holds | LeaseEvent::Cleared | LeaseEvent::Ended => false,
        };
        if again {
            let what = format!(
                "{} began to serve {} twice in epoch {}",
                name(&report.source),
                report.group,
                report.epoch
            );
            violations.push(Violation::new(report.seen_ns, what));
        }
    }
}

fn served(reports: &[LeaseReport], error_ns: u64, violations: &mut Vec<Violation>) {
    let mut serves: Vec<&LeaseReport> =
        reports.iter().filter(|report| report.word == LeaseEvent::Serves).collect();
    serves.sort_by_key(|report| (report.seen_ns, report.epoch));
    let mut newest: BTreeMap<&str, &LeaseReport> = BTreeMap::new();
    for report in serves {
        let last = newest.entry(&report.group).or_insert(report);
        let apart_ns = report.seen_ns.saturating_sub(last.seen_ns);
        if report.epoch < last.epoch && apart_ns > error_ns {
            let what = format!(
                "{} began to serve {} in epoch {} after {} had served it in epoch {}",
                report.holder, report.group, report.epoch, last.holder, last.epoch
            );
            violations.push(Violation::new(report.seen_ns, what));
        }
        if report.epoch > last.epoch {
            *last = report;
        }
    }
}

fn name(source: &Source) -> String {
    format!("{} of {} (run {})", source.channel, source.node, source.run)
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::check::{Doubt, Verdict};
    use crate::history::Observations;

    fn judged(reports: Vec<LeaseReport>) -> Judged {
        judge(&run(Vec::new(), Observations { reports, ..Observations::default() }))
    }

    #[test]
    fn a_member_that_lags_behind_another_is_valid() {
        let judged = judged(vec![
            lease_report(1, "ds1", LeaseEvent::Holds, 5, "ds1"),
            lease_report(10 * MS, "ds2", LeaseEvent::Serves, 8, "ds2"),
            lease_report(11 * MS, "ds1", LeaseEvent::Holds, 5, "ds1"),
            lease_report(12 * MS, "ds1", LeaseEvent::Holds, 8, "ds2"),
        ]);
        assert_eq!(judged.verdict, Verdict::Valid);
        assert_eq!(judged.notes, ["2 epochs of 1 group, in 4 reports"]);
    }

    #[test]
    fn a_decreasing_epoch_is_a_violation_unless_the_daemon_restarted() {
        let mut back = vec![
            lease_report(1, "ds1", LeaseEvent::Holds, 8, "ds2"),
            lease_report(2, "ds1", LeaseEvent::Holds, 5, "ds1"),
        ];
        let judged_back = judged(back.clone());
        let [violation] = violations(&judged_back) else {
            panic!("expected one violation: {judged_back:?}")
        };
        assert_eq!(violation.what, "status of ds1 (run 0) reported epoch 5 of VI_1 after epoch 8");
        back[1].source.run = 1;
        assert_eq!(judged(back).verdict, Verdict::Valid);
    }

    #[test]
    fn an_epoch_with_two_holders_is_found() {
        let judged = judged(vec![
            lease_report(1, "ds1", LeaseEvent::Holds, 8, "ds1"),
            lease_report(2, "ds2", LeaseEvent::Holds, 8, "ds2"),
        ]);
        assert!(violations(&judged)[0].what.contains("held by ds1"), "{judged:?}");
    }

    #[test]
    fn serving_out_of_order_is_a_violation_beyond_the_timestamp_error() {
        let of = |apart_ns| {
            judged(vec![
                lease_report(5 * MS, "ds2", LeaseEvent::Serves, 8, "ds2"),
                lease_report(5 * MS + apart_ns, "ds1", LeaseEvent::Serves, 5, "ds1"),
            ])
        };
        assert_eq!(of(MS).verdict, Verdict::Valid);
        assert!(violations(&of(2 * MS))[0].what.contains("ds1 began to serve VI_1 in epoch 5"));
    }

    #[test]
    fn an_epoch_served_twice_is_found() {
        let twice = lease_report(1, "ds1", LeaseEvent::Serves, 5, "ds1");
        assert!(violations(&judged(vec![twice.clone(), twice]))[0].what.contains("twice"));
        assert!(matches!(judged(vec![]).verdict, Verdict::Unknown(Doubt::NothingToJudge(_))));
    }
}
