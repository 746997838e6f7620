//! The one rule for waiting: a decision that nothing forces waits until the directors concerned
//! have checked the configuration.
//!
//! A new configuration often affects all directors alike: each fails the new script, or none can
//! program the new service. Their reports arrive one by one, so for a moment one director looks
//! better than the others. Without the wait, a VIP would go there and then move again.

use std::mem::discriminant;
use std::time::Duration;

use leasehold_model::{BootNanos, Cause, Code, Instance, MemberReport, NodeId, Revision};

use super::{Director, Foreign, Lag, PlacementSlot};
use crate::placement::timers::{CHECKED_WITHIN, time_to_blame};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// The first grant of a new group.
    FirstGrant,
    /// A move from a holder that still serves.
    MoveTo(NodeId),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    pub(super) decision: Decision,
    /// The revision at which the wait began. Later revisions are ignored, so that a stream of
    /// changes can't postpone the decision.
    revision: Revision,
    pub(super) since: BootNanos,
    pub(super) until: BootNanos,
}

impl Wait {
    /// Continues the group's wait from the previous round (`before`), or starts a new wait.
    pub(super) fn new(
        before: Option<&Self>,
        decision: Decision,
        revision: Revision,
        ttl: Duration,
        now: BootNanos,
    ) -> Self {
        let limit = match decision {
            Decision::FirstGrant => CHECKED_WITHIN,
            // The rival may only be paused, and find the same fault when it goes on.
            Decision::MoveTo(_) => time_to_blame(CHECKED_WITHIN, ttl),
        };
        // A move to another director than before continues the wait.
        match before.filter(|before| discriminant(&before.decision) == discriminant(&decision)) {
            Some(same_kind) => Self { decision, ..*same_kind },
            None => Self { decision, revision, since: now, until: now.after(limit) },
        }
    }

    /// Whether the decision for `cause` may be made.
    pub(super) fn is_over(
        &self,
        directors: &[Director<'_>],
        slot: &PlacementSlot<'_>,
        cause: Cause,
        now: BootNanos,
    ) -> bool {
        let is_concerned = |director: &&Director<'_>| match self.decision {
            Decision::MoveTo(next) if is_by_operator(cause) => director.node == next,
            Decision::MoveTo(rival) => director.node == rival || slot.holder == Some(director.node),
            Decision::FirstGrant if slot.excludes(director.name) => false,
            Decision::FirstGrant => !director.drained && director.lag == Lag::None,
        };
        let mut reports = directors.iter().filter(is_concerned).filter_map(|found| found.report);
        now >= self.until
            || (slot.foreign != Some(Foreign::PossiblyKeepalived)
                && reports.all(|report| self.has_checked(report, slot, cause)))
    }

    /// Whether the director has finished the checks that can change a decision for `cause`. Older
    /// versions do not report this, and count as finished.
    fn has_checked(&self, report: &MemberReport, slot: &PlacementSlot<'_>, cause: Cause) -> bool {
        let is_current = |checked: Option<Revision>| checked.is_none_or(|at| at >= self.revision);
        let priority = is_current(report.tracked);
        let health = is_current(report.services_checked)
            && is_current(report.ways.as_ref().map(|ways| ways.revision));
        let is_tested = |(name, instance): &(&str, &Instance)| {
            report.conditions.find(Some(name), Code::BindUntested).is_none()
                && (instance.cloud.is_none()
                    || report.attachments.get(*name).is_some_and(|status| status.is_tested))
        };
        match self.decision {
            Decision::MoveTo(_) if cause == Cause::Unserviceable => health,
            // An operator's order needs no ranking, but a director that has just started binds
            // nothing until it has listened for other clusters.
            Decision::MoveTo(_) if is_by_operator(cause) => {
                is_current(report.other_clusters_checked)
            }
            Decision::MoveTo(_) => priority,
            Decision::FirstGrant => {
                priority
                    && health
                    && is_current(report.other_clusters_checked)
                    && report.ways.as_ref().is_none_or(|ways| !ways.looking)
                    && slot.members.iter().all(is_tested)
            }
        }
    }
}

pub(super) fn is_by_operator(cause: Cause) -> bool {
    matches!(cause, Cause::Moved | Cause::Drained)
}
