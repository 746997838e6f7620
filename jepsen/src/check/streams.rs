//! Checks that balanced connections outlive their directors, byte for byte.

use super::{Judged, Run, Violation, ms, plural};
use crate::history::StreamTrial;

pub(super) fn judge(run: &Run) -> Judged {
    let all = &run.observations.streams;
    if all.is_empty() {
        return Judged::nothing("no checked stream was open");
    }
    let violations = all.iter().flat_map(|trial| {
        let StreamTrial { case, at_ns, opened, broken, wrong, hung, .. } = *trial;
        let found = [(wrong, "had a wrong byte"), (hung, "hung"), (broken, "broke")];
        found.into_iter().filter(|(count, _)| *count > 0).map(move |(count, what)| {
            Violation::new(
                at_ns,
                format!("{}: {count} of {opened} connections {what}", case.name()),
            )
        })
    });
    let mut notes = vec![format!(
        "{} in {}; longest stall: {}",
        plural(all.iter().map(|trial| trial.opened).sum::<usize>(), "connection"),
        plural(all.len(), "case"),
        ms(all.iter().map(|trial| trial.longest_stall_ns).max().unwrap_or(0))
    )];
    let closest = all.iter().filter_map(|trial| trial.between_ns).min();
    notes.extend(closest.map(|span_ns| format!("two takeovers were {} apart", ms(span_ns))));
    Judged::by(violations.collect(), &[], notes)
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::check::Verdict;
    use crate::history::Observations;

    fn judged(trial: StreamTrial) -> Judged {
        let written = Observations { streams: vec![trial], ..Observations::default() };
        judge(&run(Vec::new(), Observations::from_lines(&written.to_lines()).unwrap()))
    }

    #[test]
    fn each_connection_that_did_not_live_is_a_violation() {
        let lived = StreamTrial { opened: 9, ..StreamTrial::default() };
        for (trial, text) in [
            (StreamTrial { broken: 2, ..lived }, "2 of 9 connections broke"),
            (StreamTrial { wrong: 1, ..lived }, "wrong byte"),
            (StreamTrial { hung: 1, ..lived }, "hung"),
        ] {
            let judged = judged(trial);
            assert!(matches!(violations(&judged), [only] if only.what.contains(text)), "{text}");
        }
        assert_eq!(judged(lived).verdict, Verdict::Valid);
    }
}
