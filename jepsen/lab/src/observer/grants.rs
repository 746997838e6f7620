//! Grants record who may use a VIP from what time. Observed frames are checked against them.

use crate::Mac;

/// One epoch of a group's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    pub epoch: u64,
    /// `None` for a release: nobody holds the group in this epoch.
    pub holder: Option<Mac>,
    /// The holder can't have used the grant before this instant.
    pub earliest_ns: u64,
    /// When the first member could act on the grant. All older epochs had ended by then.
    pub cleared_ns: u64,
}

/// The newest grant that was cleared before `at_ns`.
pub(super) fn current_grant(grants: &[Grant], at_ns: u64) -> Option<&Grant> {
    grants.iter().filter(|grant| grant.cleared_ns < at_ns).max_by_key(|grant| grant.epoch)
}

/// The oldest epoch that allowed `mac` to send a frame between `from_ns` and `until_ns`.
/// `least_epoch` is a lower bound, known from earlier frames.
pub(super) fn explaining_epoch(
    grants: &[Grant],
    mac: Mac,
    least_epoch: u64,
    (from_ns, until_ns): (u64, u64),
) -> Option<u64> {
    let least_epoch =
        current_grant(grants, from_ns).map_or(0, |grant| grant.epoch).max(least_epoch);
    let own = grants.iter().filter(|grant| grant.holder == Some(mac));
    own.filter(|grant| grant.epoch >= least_epoch && grant.earliest_ns <= until_ns)
        .map(|grant| grant.epoch)
        .min()
}
