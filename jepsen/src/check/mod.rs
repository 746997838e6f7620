//! The checkers: pure functions of a run's records, one invariant per file.
//!
//! A checker reports only proven violations. If the records allow a correct explanation within the
//! observer's stated error, there is no violation. If the explanation needs data that the records
//! lack, the verdict is `unknown`, never `valid`. A checker also reports when it had nothing to
//! check, since a run in which nothing happens proves nothing.

mod availability;
mod calls;
mod confirmation;
mod convergence;
mod durability;
mod epochs;
mod faults;
#[cfg(test)]
mod fixtures;
mod forks;
mod linearizable;
mod majority;
mod one_answerer;
mod one_history;
mod quorum;
mod real_servers;
mod recorded_outages;
mod streams;
mod summary;
mod versions;
mod way_out;

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::history::{Final, Folder, FolderError, Nanos, Observations, Op, Setup};

pub use availability::{Event, Outage, drop_excused_limits, outages};
pub use calls::{Call, calls};
pub use faults::{Span, spans};
pub use forks::{YIELDS_WITHIN, without_losers};
pub use majority::SERVES_WITHIN;
pub use one_answerer::{Overlap, overlaps};
pub(crate) use real_servers::broken_promises;
pub use summary::{OverallVerdict, format_verdicts, sum};
pub use way_out::{RETURNS_AFTER_CHECKS_WITHIN, RETURNS_WITHIN};

/// All the records of a run.
#[derive(Clone, Debug, Default)]
pub struct Run {
    pub setup: Setup,
    pub history: Vec<Op>,
    pub observations: Observations,
    /// The final state; `None` if the run ended before it was read.
    pub end: Option<Final>,
}

/// A checker's conclusion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Valid,
    /// At least one violation, sorted by time.
    Invalid(Vec<Violation>),
    Unknown(Doubt),
}

/// Why there is no verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The run contained nothing that this checker examines.
    NothingToJudge(String),
    /// The records are not sufficient for a verdict.
    Unclear(String),
}

/// A violation of a guarantee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// When the violation was observed; 0 if it has no particular time.
    pub at_ns: Nanos,
    pub what: String,
}

/// A verdict, with notes on the evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judged {
    pub verdict: Verdict,
    /// How much was checked, at what resolution, and what was skipped.
    pub notes: Vec<String>,
}

/// A named checker.
#[derive(Clone, Copy)]
pub struct Checker {
    pub name: &'static str,
    /// The guarantee that it checks.
    pub guarantee: &'static str,
    pub judge: fn(&Run) -> Judged,
    /// Whether the replies of a side that later loses a fork count, as they do for a client.
    pub sees_losers: bool,
}

/// Every checker.
pub const CHECKERS: [Checker; 15] = [
    Checker {
        name: "one-answerer",
        guarantee: "two directors never reply for one VIP at the same time",
        judge: one_answerer::judge,
        sees_losers: false,
    },
    Checker {
        name: "quorum",
        guarantee: "a director without a quorum stops replying when its leases expire",
        judge: quorum::judge,
        sees_losers: false,
    },
    Checker {
        name: "availability",
        guarantee: "every VIP replies in time after each heal, and while the leader is behind a \
             firewall",
        judge: availability::judge,
        sees_losers: true,
    },
    Checker {
        name: "majority",
        guarantee: "any majority of the machines serves every VIP",
        judge: majority::judge,
        sees_losers: false,
    },
    Checker {
        name: "way-out",
        guarantee: "every VIP returns in time, by itself or by the commands that `status` prints",
        judge: way_out::judge,
        sees_losers: false,
    },
    Checker {
        name: "recorded-outages",
        guarantee: "the outages in the events are those that a client saw",
        judge: recorded_outages::judge,
        sees_losers: true,
    },
    Checker {
        name: "real-servers",
        guarantee: "a failed real server costs no request, and only a dead one's connections end",
        judge: real_servers::judge,
        sees_losers: true,
    },
    Checker {
        name: "streams",
        guarantee: "balanced connections outlive their director, and no byte is wrong",
        judge: streams::judge,
        sees_losers: true,
    },
    Checker {
        name: "one-history",
        guarantee: "the same applied index means the same state, and the loser of a fork says so",
        judge: one_history::judge,
        sees_losers: false,
    },
    Checker {
        name: "versions",
        guarantee: "the configuration is linearizable, checked by the order of revisions",
        judge: versions::judge,
        sees_losers: false,
    },
    Checker {
        name: "linearizable",
        guarantee: "the configuration is linearizable, checked in small windows by stateright",
        judge: linearizable::judge,
        sees_losers: false,
    },
    Checker {
        name: "durability",
        guarantee: "every acknowledged change is in every member's history",
        judge: durability::judge,
        sees_losers: false,
    },
    Checker {
        name: "confirmation",
        guarantee: "a change that waits for confirmation is rolled back unless it is confirmed",
        judge: confirmation::judge,
        sees_losers: false,
    },
    Checker {
        name: "epochs",
        guarantee: "a group's epochs strictly increase, and each epoch has one holder",
        judge: epochs::judge,
        sees_losers: false,
    },
    Checker {
        name: "convergence",
        guarantee: "each kernel ends with the expected addresses, fence and IPVS table",
        judge: convergence::judge,
        sees_losers: false,
    },
];

impl Run {
    /// Reads a saved run.
    ///
    /// # Errors
    /// If a file in the folder can't be read.
    pub fn read(folder: &Folder) -> Result<Run, FolderError> {
        Ok(Run {
            setup: folder.setup()?,
            history: folder.history()?,
            observations: folder.observations()?,
            end: folder.end()?,
        })
    }
}

/// Runs every checker on `run`.
#[must_use]
pub fn all(run: &Run) -> Vec<(Checker, Judged)> {
    let winners = without_losers(run);
    let input = |checker: &Checker| if checker.sees_losers { run } else { &*winners };
    CHECKERS.iter().map(|checker| (*checker, run_checker(checker, input(checker)))).collect()
}

fn run_checker(checker: &Checker, run: &Run) -> Judged {
    // A panic may hide a violation, so it fails the run. The other checkers still give their verdicts.
    let mut judged = catch_unwind(AssertUnwindSafe(|| (checker.judge)(run))).unwrap_or_else(|_| {
        let panicked = Violation::new(0, "the checker panicked; see its message above");
        Judged::by(vec![panicked], &[], Vec::new())
    });
    let refused = run.setup.refused;
    if refused > 0 && judged.verdict == Verdict::Valid {
        let why = format!("the history was full, and is missing {}", plural(refused, "operation"));
        judged.verdict = Verdict::Unknown(Doubt::Unclear(why));
    }
    judged
}

impl Judged {
    fn unclear(why: impl Into<String>) -> Judged {
        Judged { verdict: Verdict::Unknown(Doubt::Unclear(why.into())), notes: Vec::new() }
    }

    fn nothing(why: impl Into<String>) -> Judged {
        Judged { verdict: Verdict::Unknown(Doubt::NothingToJudge(why.into())), notes: Vec::new() }
    }

    /// Invalid if there are violations, otherwise unknown if there are doubts, otherwise valid.
    fn by(mut violations: Vec<Violation>, doubts: &[String], notes: Vec<String>) -> Judged {
        violations.sort_by_key(|violation| violation.at_ns);
        let verdict = if !violations.is_empty() {
            Verdict::Invalid(violations)
        } else if doubts.is_empty() {
            Verdict::Valid
        } else {
            Verdict::Unknown(Doubt::Unclear(doubts.join("; ")))
        };
        Judged { verdict, notes }
    }

    fn with_notes(mut self, notes: impl IntoIterator<Item = String>) -> Judged {
        self.notes.extend(notes);
        self
    }
}

impl Violation {
    fn new(at_ns: Nanos, what: impl Into<String>) -> Violation {
        Violation { at_ns, what: what.into() }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Valid => f.write_str("valid"),
            Verdict::Invalid(violations) => {
                write!(f, "INVALID, {}", plural(violations.len(), "violation"))
            }
            Verdict::Unknown(Doubt::NothingToJudge(why)) => write!(f, "nothing to judge: {why}"),
            Verdict::Unknown(Doubt::Unclear(why)) => write!(f, "unknown: {why}"),
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.at_ns > 0 {
            write!(f, "at {:.6} s: ", self.at_ns as f64 / 1e9)?;
        }
        f.write_str(&self.what)
    }
}

/// Formats nanoseconds as milliseconds.
fn ms(ns: Nanos) -> String {
    format!("{:.1} ms", ns as f64 / 1e6)
}

/// Formats a count with its noun: "1 reply", "2 replies", "3 probes".
pub(crate) fn plural(count: impl fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    match noun.strip_suffix('y') {
        _ if count == "1" => format!("1 {noun}"),
        Some(stem) => format!("{count} {stem}ies"),
        None => format!("{count} {noun}s"),
    }
}
