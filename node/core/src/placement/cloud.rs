//! Ranks directors by their access to a cloud provider, and by where the addresses are.
//!
//! A director without access can serve only addresses that it has already. So while nobody else
//! can attach them, the lease belongs where they are, even on a drained director. Only the provider
//! knows that place for certain, so without its confirmation an operator's pin decides.

use leasehold_model::{AttachmentStatus, Code, Condition, Role, Severity};

use super::candidacy::Candidacy;
use super::{Director, Slot};

/// What `director` reports for each of the slot's instances in a cloud.
fn statuses(director: &Director<'_>, slot: &Slot<'_>) -> impl Iterator<Item = AttachmentStatus> {
    let in_cloud = slot.members.iter().filter(|(_, instance)| instance.cloud.is_some());
    in_cloud.map(|(name, _)| {
        director
            .report
            .and_then(|report| report.attachments.get(*name))
            .copied()
            .unwrap_or_default()
    })
}

fn is_attached(holder: &Director<'_>, slot: &Slot<'_>) -> bool {
    statuses(holder, slot).all(|status| status.confirms(slot.epoch))
}

/// Whether the members' client probes can have reached the holder.
pub(super) fn is_settled(holder: &Director<'_>, slot: &Slot<'_>) -> bool {
    statuses(holder, slot).all(|status| status.confirms(slot.epoch) && status.is_settled)
}

/// Whether the holder fails to get the addresses, while `rival` has access.
pub(super) fn only_rival_can_attach(holder: &Candidacy, rival: &Candidacy) -> bool {
    holder.has(Code::CloudUnattached)
        && holder.has(Code::CloudFailed)
        && !rival.has(Code::CloudFailed)
}

/// Whether a standby is a spare again after repeated failures to attach, though it is not known to
/// be repaired.
pub(super) fn has_failed_long_ago(standby: &Candidacy) -> bool {
    let mut all = standby.conditions.iter();
    all.any(|found| found.code == Code::CloudAttachFailed && found.severity == Severity::Notice)
}

/// Whether a standby has lately failed to attach so often that it is passed over.
pub(super) fn is_repeated_failure(condition: &Condition) -> bool {
    condition.code == Code::CloudAttachFailed && condition.severity >= Severity::Suspect
}

/// Weighs the failures among the director's `conditions`, and adds what it has yet to show.
pub(super) fn judge(
    all: &[Director<'_>],
    director: &Director<'_>,
    slot: &Slot<'_>,
    conditions: &mut Vec<Condition>,
) {
    let is_candidate = director.role == Role::Director && director.report.is_some();
    if statuses(director, slot).next().is_none() || !is_candidate || slot.excludes(director.name) {
        return;
    }
    let holder = slot
        .holder
        .filter(|node| *node != director.node)
        .and_then(|node| Director::find(all, node));
    let is_served = !slot.over && holder.is_some_and(|holder| is_attached(holder, slot));
    let holders_failure = holder.and_then(|holder| worst_failure(holder, slot));
    let has_any_address = statuses(director, slot).any(|status| status.epoch.is_some());
    if !is_served && holders_failure.is_some() && has_any_address {
        conditions.retain(|found| found.code != Code::Drained);
    }
    // A director that is behind takes nothing from a drained holder.
    let must_wait = holder.is_some_and(|holder| holder.drained) && slot.pin != Some(director.node);
    let is_last = had_addresses_last(all, director, slot);
    let least = if is_served {
        Severity::Ineligible
    } else if must_wait && (holders_failure.is_none() || !is_last) {
        Severity::Behind
    } else if is_last {
        Severity::Warning
    } else {
        Severity::Impaired
    };
    let mut has_failed = false;
    for found in conditions.iter_mut() {
        if found.code == Code::CloudFailed {
            (found.severity, has_failed) = (found.severity.max(least), true);
        } else if must_wait && is_repeated_failure(found) {
            found.severity = Severity::Behind;
        }
    }
    // While the holder's failure is only a warning, the standbys may not have tried since it began.
    let is_untested = statuses(director, slot).any(|status| !status.is_tested)
        || (is_served && holders_failure == Some(Severity::Warning));
    if slot.holder == Some(director.node) {
        let why = "the provider has not confirmed that it has the addresses";
        conditions.extend(
            (!is_attached(director, slot)).then(|| Condition::new(Code::CloudUnattached, why)),
        );
    } else if is_untested && !has_failed {
        let severity = if is_served || must_wait { Severity::Behind } else { Severity::Impaired };
        let why = "it has yet to show that it has access to the provider";
        conditions.push(Condition::new(Code::CloudUntested, why).with_severity(severity));
    }
}

fn had_addresses_last(all: &[Director<'_>], director: &Director<'_>, slot: &Slot<'_>) -> bool {
    let epoch = |director| statuses(director, slot).map(|status| status.epoch).min().flatten();
    epoch(director).is_some_and(|own| all.iter().filter_map(epoch).all(|other| other <= own))
}

fn worst_failure(holder: &Director<'_>, slot: &Slot<'_>) -> Option<Severity> {
    let failures = slot
        .members
        .iter()
        .filter_map(|(name, _)| holder.report?.conditions.find(Some(name), Code::CloudFailed));
    failures.map(|failure| failure.severity).max()
}
