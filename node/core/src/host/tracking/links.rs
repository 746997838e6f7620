//! Tells the checks of a service, which a pause overrides, from the checks of a link.

use std::collections::BTreeMap;

use leasehold_model::{Code, Condition, ConditionCause, Severity};

use super::{Evaluator, INTERFACE, Item, ItemState, SCRIPT, Verdict};

/// The subject of a tracking condition to which an interface or a BFD session contributes.
pub(crate) const LINK: &str = "link";

/// What the tracked interfaces and BFD sessions contribute to a verdict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Links {
    #[default]
    Up,
    /// A link that has a weight is down.
    Weighted,
    Fault,
}

/// Whether the condition comes from the checks of a service.
pub(crate) fn is_service_check(condition: &Condition) -> bool {
    let may_be_of_link =
        [Code::TrackingFault, Code::ScriptFailed, Code::TrackingPending, Code::RoleStandby];
    matches!(condition.code, Code::TooFewRealServers | Code::ScriptCannotStart)
        || (may_be_of_link.contains(&condition.code) && condition.subject != LINK)
}

impl Verdict {
    /// Whether a holder must release the instance even during a pause.
    #[must_use]
    pub fn overrides_pause(&self) -> bool {
        self.conditions()
            .any(|found| found.severity >= Severity::Ineligible && !is_service_check(&found))
    }
}

/// The [`Verdict::causes`] of a verdict with so many `faults` and `remarks`.
pub(super) fn causes(
    items: &[Item<'_>],
    faults: usize,
    remarks: usize,
) -> BTreeMap<Code, ConditionCause> {
    let cause = |item: &Item<'_>| {
        let is_down = item.kind == INTERFACE && !item.reverse && item.state != ItemState::Healthy;
        let (code, count) = match item.weight {
            0 => (Code::TrackingFault, faults),
            _ => (Code::TrackingWarning, remarks),
        };
        (is_down && count == 1).then(|| (code, ConditionCause::Interface(item.name.to_owned())))
    };
    items.iter().filter_map(cause).collect()
}

fn runs_bfd(command: &str) -> bool {
    let mut words = command.split_whitespace();
    let program = words.next().and_then(|path| path.rsplit('/').next());
    (program, words.next()) == (Some("leasehold"), Some("bfd"))
}

impl Evaluator<'_> {
    pub(super) fn links(&self, items: &[Item<'_>]) -> Links {
        let is_bfd = |name| {
            let script = self.config.scripts.get(name).map(|script| script.at(self.director));
            script.is_some_and(|script| runs_bfd(&script.command))
        };
        let links = items
            .iter()
            .filter(|item| item.kind == INTERFACE || (item.kind == SCRIPT && is_bfd(item.name)));
        let judge = |link: &Item<'_>| match self.effect(link) {
            Err((code, _)) if code != Code::TrackingPending => Links::Fault,
            Ok(_) if !link.reverse && matches!(link.state, ItemState::Failed(_)) => Links::Weighted,
            Ok(_) | Err(_) => Links::Up,
        };
        links.map(judge).max().unwrap_or_default()
    }
}
