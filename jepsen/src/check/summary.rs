//! Summarizes the verdicts as text, and as an exit code for scripts.

use std::fmt::Write as _;

use super::{Checker, Doubt, Judged, Verdict};

/// The maximum number of violations printed for one checker.
const VIOLATIONS_MAX: usize = 20;

/// The overall verdict of all checkers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OverallVerdict {
    /// No guarantee was violated, and no checker was inconclusive.
    Good,
    /// A checker was inconclusive.
    Unclear,
    /// A guarantee was violated, or a checker panicked.
    Broken,
}

impl OverallVerdict {
    /// The same exit codes as Jepsen's: 0 for valid, 1 for violated, 2 for inconclusive.
    #[must_use]
    pub fn exit_code(self) -> u8 {
        match self {
            OverallVerdict::Good => 0,
            OverallVerdict::Broken => 1,
            OverallVerdict::Unclear => 2,
        }
    }
}

/// The worst of all verdicts. A checker with nothing to check counts as good, because the run may
/// not have been meant to exercise that checker.
#[must_use]
pub fn sum(judged: &[(Checker, Judged)]) -> OverallVerdict {
    let each = judged.iter().map(|(_, judged)| match &judged.verdict {
        Verdict::Valid | Verdict::Unknown(Doubt::NothingToJudge(_)) => OverallVerdict::Good,
        Verdict::Unknown(Doubt::Unclear(_)) => OverallVerdict::Unclear,
        Verdict::Invalid(_) => OverallVerdict::Broken,
    });
    // An empty list of verdicts is inconclusive.
    each.max().unwrap_or(OverallVerdict::Unclear)
}

/// Formats each checker's verdict as one line, followed by its notes and violations.
#[must_use]
pub fn format_verdicts(judged: &[(Checker, Judged)]) -> String {
    let mut out = String::new();
    let mut line = |text: std::fmt::Arguments<'_>| {
        writeln!(out, "{text}").expect("writing to a string can't fail");
    };
    for (checker, judged) in judged {
        line(format_args!("{:<13} {}", checker.name, judged.verdict));
        for note in &judged.notes {
            line(format_args!("    {note}"));
        }
        let Verdict::Invalid(violations) = &judged.verdict else { continue };
        for violation in violations.iter().take(VIOLATIONS_MAX) {
            line(format_args!("  ! {violation}"));
        }
        if let Some(more) = violations.len().checked_sub(VIOLATIONS_MAX).filter(|more| *more > 0) {
            line(format_args!("  ! and {more} more"));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::super::{CHECKERS, Run, Violation, all};
    use super::*;

    fn judged(verdict: Verdict) -> (Checker, Judged) {
        (CHECKERS[0], Judged { verdict, notes: vec!["2 answers".to_owned()] })
    }

    fn broken() -> Verdict {
        Verdict::Invalid(vec![Violation::new(1_500_000_000, "two answered"); 25])
    }

    #[test]
    fn the_worst_verdict_counts_and_no_verdict_is_inconclusive() {
        let nothing = Verdict::Unknown(Doubt::NothingToJudge("no fault".to_owned()));
        let unclear = Verdict::Unknown(Doubt::Unclear("frames lost".to_owned()));
        let sum_of = |verdicts: &[&Verdict]| {
            let all: Vec<_> = verdicts.iter().map(|verdict| judged((*verdict).clone())).collect();
            sum(&all)
        };
        assert_eq!(sum_of(&[&Verdict::Valid, &nothing]), OverallVerdict::Good);
        assert_eq!(sum_of(&[&Verdict::Valid, &unclear, &nothing]), OverallVerdict::Unclear);
        assert_eq!(sum_of(&[&broken(), &unclear, &Verdict::Valid]), OverallVerdict::Broken);
        assert_eq!(sum_of(&[]), OverallVerdict::Unclear);
        let codes = [OverallVerdict::Good, OverallVerdict::Broken, OverallVerdict::Unclear]
            .map(OverallVerdict::exit_code);
        assert_eq!(codes, [0, 1, 2]);
    }

    #[test]
    fn verdicts_are_printed_with_notes_and_a_limited_number_of_violations() {
        let text = format_verdicts(&[judged(broken())]);
        assert!(
            text.starts_with("one-answerer  INVALID, 25 violations\n    2 answers\n"),
            "{text}"
        );
        assert!(text.contains("  ! at 1.500000 s: two answered\n"), "{text}");
        assert!(text.ends_with("  ! and 5 more\n"), "{text}");
    }

    #[test]
    fn an_empty_run_gives_every_checker_nothing_to_judge() {
        for (checker, judged) in all(&Run::default()) {
            let nothing = matches!(judged.verdict, Verdict::Unknown(Doubt::NothingToJudge(_)));
            assert!(nothing, "{}: {judged:?}", checker.name);
        }
    }

    #[test]
    fn a_full_history_makes_a_valid_verdict_inconclusive() {
        let mut run =
            super::super::fixtures::run(Vec::new(), super::super::fixtures::seen(&[(10, 20, 1)]));
        assert_eq!(all(&run)[0].1.verdict, Verdict::Valid);
        run.setup.refused = 3;
        let Verdict::Unknown(Doubt::Unclear(why)) = &all(&run)[0].1.verdict else {
            panic!("expected an unclear verdict")
        };
        assert!(why.starts_with("the history was full, and is missing 3 operations"), "{why}");
    }

    #[test]
    fn a_checker_that_panics_fails_the_run() {
        fn stumble(_: &Run) -> Judged {
            panic!("planted")
        }
        let checker = Checker { judge: stumble, ..CHECKERS[0] };
        let judged = super::super::run_checker(&checker, &Run::default());
        assert_eq!(sum(&[(checker, judged)]), OverallVerdict::Broken);
    }
}
