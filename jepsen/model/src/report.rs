//! Runs a model, and reports what the search found.

use std::fmt;
use std::hash::Hash;
use std::time::{Duration, Instant};

use stateright::{Checker, CheckerBuilder, Expectation, Model};

/// The result of one check.
#[derive(Debug)]
pub struct Report {
    scope: String,
    bounds: String,
    states: usize,
    /// The number of states on the longest path that the search followed.
    depth: usize,
    elapsed: Duration,
    verdicts: Vec<Verdict>,
}

#[derive(Debug)]
struct Verdict {
    property: &'static str,
    always: bool,
    /// A counterexample to an "always" property, or an example of a "sometimes" property.
    path: Option<Vec<String>>,
}

/// The result of a search with one rule removed.
#[derive(Debug)]
pub struct Found {
    pub(crate) fault: String,
    pub(crate) report: Report,
}

impl Report {
    /// Checks `model` with the search that `explore` runs.
    pub(crate) fn of<M, C>(
        model: M,
        scope: String,
        bounds: String,
        explore: impl FnOnce(CheckerBuilder<M>) -> C,
    ) -> Self
    where
        M: Model + Send + Sync + 'static,
        M::State: Clone + Hash + PartialEq + Send + Sync,
        M::Action: Clone + PartialEq + fmt::Debug,
        C: Checker<M>,
    {
        let begun = Instant::now();
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let checker = explore(model.checker().threads(threads));
        let verdicts = checker
            .model()
            .properties()
            .into_iter()
            .map(|property| Verdict {
                property: property.name,
                always: property.expectation == Expectation::Always,
                path: checker.discovery(property.name).map(|path| {
                    path.into_actions().into_iter().map(|action| format!("{action:?}")).collect()
                }),
            })
            .collect();
        let (states, depth) = (checker.unique_state_count(), checker.max_depth());
        Self { scope, bounds, states, depth, elapsed: begun.elapsed(), verdicts }
    }

    #[must_use]
    pub fn is_good(&self) -> bool {
        self.verdicts.iter().all(Verdict::is_good)
    }

    /// The first "always" property that is broken, and the steps that break it.
    pub(crate) fn counterexample(&self) -> Option<(&'static str, &[String])> {
        let mut always = self.verdicts.iter().filter(|verdict| verdict.always);
        always.find_map(|verdict| Some((verdict.property, verdict.path.as_deref()?)))
    }
}

impl Verdict {
    fn is_good(&self) -> bool {
        self.always == self.path.is_none()
    }
}

impl Found {
    pub const HEAD: &str = "| removed rule | scope | bounds | found | steps | states | seconds |\n\
                            | --- | --- | --- | --- | --- | --- | --- |";

    /// The number of steps in the counterexample, if one was found.
    #[must_use]
    pub fn steps(&self) -> Option<usize> {
        self.report.counterexample().map(|(_, steps)| steps.len())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { scope, bounds, states, depth, elapsed, verdicts } = self;
        let elapsed = elapsed.as_secs_f64();
        writeln!(
            f,
            "{scope}: checked {states} states to depth {depth} in {elapsed:.1} s, {bounds}"
        )?;
        for verdict in verdicts {
            let (word, kind) = match (verdict.is_good(), verdict.always) {
                (true, true) => ("holds", "always"),
                (true, false) => ("happens", "sometimes"),
                (false, true) => ("BROKEN", "always"),
                (false, false) => ("NEVER HAPPENS", "sometimes"),
            };
            writeln!(f, "  {kind}: {}: {word}", verdict.property)?;
            if !verdict.is_good() {
                for (number, action) in verdict.path.iter().flatten().enumerate() {
                    writeln!(f, "    {:>2} {action}", number + 1)?;
                }
            }
        }
        Ok(())
    }
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (found, steps) = match self.steps() {
            Some(steps) => ("yes", steps.to_string()),
            None => ("NO", "-".to_owned()),
        };
        let Self { fault, report: Report { scope, bounds, states, elapsed, .. } } = self;
        let elapsed = elapsed.as_secs_f64();
        write!(f, "| {fault} | {scope} | {bounds} | {found} | {steps} | {states} | {elapsed:.1} |")
    }
}
