//! Delays a move until the reports behind it are about the same configuration.
//!
//! A new configuration often affects all directors alike: each fails the new script, or none can
//! program the new service. Their reports arrive one by one, so for a moment one director looks
//! better than the holder. Without this wait, the VIP would move there and perhaps back.

use std::time::Duration;

use leasehold_model::{BootNanos, Cause, Eligibility, NodeId, Revision};

use super::Director;

/// The longest wait. A check may hang, and the holder may really be the worse director.
pub(super) const CHECKED_WITHIN: Duration = Duration::from_secs(3);

/// A director looks better than a holder that still serves.
#[derive(Clone, Copy, Debug)]
pub(super) struct Contest {
    pub(super) rival: NodeId,
    /// The revision when a rival was first seen. Later ones do not count, so that a stream of
    /// changes can't put the move off.
    revision: Revision,
    pub(super) until: BootNanos,
}

impl Contest {
    /// Goes on with the group's contest of the round `before`, or begins one.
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
        now >= self.until || both.all(|one| has_checked(one, cause, self.revision))
    }
}

/// Whether the checks that bear on `cause` are done for `revision`. An older version does not say,
/// and is not waited for.
fn has_checked(report: &Eligibility, cause: Cause, revision: Revision) -> bool {
    let is_current = |checked: Option<Revision>| checked.is_none_or(|one| one >= revision);
    if cause != Cause::Unserviceable {
        return is_current(report.tracked);
    }
    is_current(report.services_checked) && is_current(report.ways.as_ref().map(|one| one.revision))
}
