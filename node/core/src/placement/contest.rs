//! Delays a move until the holder and its rival have both checked the same configuration.
//!
//! A new configuration often affects all directors alike: each fails the new script, or none can
//! program the new service. Their reports arrive one by one, so for a moment one director looks
//! better than the holder. Without this wait, the VIP would move there and perhaps back.

use std::time::Duration;

use leasehold_model::{BootNanos, Cause, Eligibility, NodeId, Revision};

use super::Director;

/// The maximum delay. Without a limit, a hanging check could keep the VIP on the worse director.
pub(super) const CHECKED_WITHIN: Duration = Duration::from_secs(3);

/// A pending move: another director ranks above a holder that still serves.
#[derive(Clone, Copy, Debug)]
pub(super) struct Contest {
    pub(super) rival: NodeId,
    /// The revision at which a rival was first seen. Later revisions are ignored, so that a stream
    /// of changes can't postpone the move.
    revision: Revision,
    pub(super) until: BootNanos,
}

impl Contest {
    /// Continues the group's pending move from the previous round (`before`), or starts a new one.
    pub(super) fn new(
        before: Option<&Self>,
        rival: NodeId,
        revision: Revision,
        now: BootNanos,
    ) -> Self {
        let begun = Self { rival, revision, until: now.after(CHECKED_WITHIN) };
        before.map_or(begun, |before| Self { rival, ..*before })
    }

    /// Whether the group may move from `holder` to the rival for `cause`.
    pub(super) fn is_decided(
        &self,
        directors: &[Director<'_>],
        holder: NodeId,
        cause: Cause,
        now: BootNanos,
    ) -> bool {
        let report = |node| Director::find(directors, node)?.report;
        let mut both = [holder, self.rival].into_iter().filter_map(report);
        now >= self.until || both.all(|report| has_checked(report, cause, self.revision))
    }
}

/// Whether the director has finished the checks relevant to `cause` for `revision`. Older versions
/// do not report this, and count as finished.
fn has_checked(report: &Eligibility, cause: Cause, revision: Revision) -> bool {
    let is_current = |checked: Option<Revision>| checked.is_none_or(|checked| checked >= revision);
    if cause != Cause::Unserviceable {
        return is_current(report.tracked);
    }
    is_current(report.services_checked)
        && is_current(report.ways.as_ref().map(|ways| ways.revision))
}
