//! Computes, for each fault, when it was certainly active and when it was possibly active.
//!
//! Checkers use the `certain` interval to prove a violation, and the `possible` interval to excuse
//! a violation.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::history::{F, Fault, Kind, Nanos, Op, Process};

/// The time span of a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    pub fault: Fault,
    /// When the fault was certainly active: from its confirmed injection until its heal began.
    /// `None` if the injection was never confirmed.
    pub certain: Option<Range<Nanos>>,
    /// When the fault was possibly active: from the start of its injection until its confirmed
    /// heal.
    pub possible: Range<Nanos>,
    /// When the heal was confirmed.
    pub healed_ns: Option<Nanos>,
}

/// Every fault that was not skipped, in the order of injection. A fault without a heal never ends.
#[must_use]
pub fn spans(history: &[Op]) -> Vec<Span> {
    let mut found: BTreeMap<u64, Span> = BTreeMap::new();
    let mut order: Vec<u64> = Vec::new();
    for op in history.iter().filter(|op| op.process == Process::Nemesis) {
        match (&op.f, op.kind) {
            (F::Start(fault), Kind::Invoke) => {
                order.push(fault.id);
                let possible = op.time_ns..Nanos::MAX;
                let fault = fault.clone();
                found.insert(fault.id, Span { fault, certain: None, possible, healed_ns: None });
            }
            (F::Start(fault), Kind::Ok | Kind::Fail | Kind::Info) => {
                let Some(span) = found.get_mut(&fault.id) else { continue };
                if fault.is_skipped() {
                    found.remove(&fault.id);
                    continue;
                }
                span.fault = fault.clone();
                if fault.is_installed() {
                    span.certain = Some(op.time_ns..Nanos::MAX);
                }
            }
            (F::Stop(fault), Kind::Invoke) => {
                let Some(span) = found.get_mut(&fault.id) else { continue };
                if let Some(certain) = &mut span.certain {
                    certain.end = certain.end.min(op.time_ns);
                }
            }
            (F::Stop(fault), Kind::Ok | Kind::Fail | Kind::Info) => {
                let Some(span) = found.get_mut(&fault.id) else { continue };
                if fault.is_installed() {
                    span.possible.end = op.time_ns;
                    span.healed_ns = Some(op.time_ns);
                }
            }
            (
                F::Read(_)
                | F::Write(_)
                | F::Cas(_)
                | F::Get(_)
                | F::Command(_)
                | F::Voters(_)
                | F::Provisional(_),
                Kind::Invoke | Kind::Ok | Kind::Fail | Kind::Info,
            ) => {}
        }
    }
    order.iter().filter_map(|id| found.get(id).cloned()).collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::HistoryBuilder;
    use super::*;
    use crate::history::{Effect, Outcome};

    fn only_span(builder: &HistoryBuilder) -> Span {
        let spans = spans(&builder.history());
        let [span] = spans.as_slice() else { panic!("expected one span, not {spans:?}") };
        span.clone()
    }

    fn fault() -> Fault {
        Fault::new(3, "kill").with(Effect::down(&["ds1"]))
    }

    #[test]
    fn a_fault_is_certain_from_its_confirmation_until_its_heal_begins() {
        let mut builder = HistoryBuilder::default();
        builder.at(10).invoke_start(&fault());
        builder.at(20).done_start(&fault(), Outcome::Installed);
        builder.at(30).invoke_stop(&fault());
        builder.at(40).done_stop(&fault(), Outcome::Installed);
        let span = only_span(&builder);
        assert_eq!((span.certain, span.possible, span.healed_ns), (Some(20..30), 10..40, Some(40)));
    }

    #[test]
    fn a_skipped_fault_has_no_span_and_one_in_doubt_is_only_possible() {
        let skipped = || Outcome::Skipped { reason: "no such node".to_owned() };
        let doubt = || Outcome::Indeterminate { reason: "timeout".to_owned() };
        let mut builder = HistoryBuilder::default();
        builder.at(10).invoke_start(&fault());
        builder.at(20).done_start(&fault(), skipped());
        builder.at(30).invoke_stop(&fault());
        assert_eq!(spans(&builder.history()), []);
        let mut builder = HistoryBuilder::default();
        builder.at(10).invoke_start(&fault());
        builder.at(20).done_start(&fault(), doubt());
        assert_eq!(
            (only_span(&builder).certain, only_span(&builder).possible),
            (None, 10..Nanos::MAX)
        );
        let mut builder = HistoryBuilder::default();
        builder.at(10).invoke_start(&fault());
        builder.at(20).done_start(&fault(), Outcome::Installed);
        builder.at(30).invoke_stop(&fault());
        builder.at(40).done_stop(&fault(), doubt());
        let span = only_span(&builder);
        let wanted = (Some(20..30), 10..Nanos::MAX, None);
        assert_eq!((span.certain, span.possible, span.healed_ns), wanted, "a heal in doubt");
    }
}
