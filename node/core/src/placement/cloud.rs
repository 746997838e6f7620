//! Ranks directors by their access to a cloud provider, and by where the addresses are.
//!
//! A director without access can serve only addresses that it has already.

use leasehold_model::{AttachmentStatus, Code, Condition, Role, Severity};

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
    let other_holder = slot.holder.filter(|holder| *holder != director.node && !slot.over);
    let serving = other_holder
        .and_then(|node| Director::find(all, node))
        .filter(|holder| is_attached(holder, slot));
    let least = match serving {
        Some(_) => Severity::Ineligible,
        None if had_addresses_last(all, director, slot) => Severity::Warning,
        None => Severity::Impaired,
    };
    let mut has_failed = false;
    for failure in conditions.iter_mut().filter(|found| found.code == Code::CloudFailed) {
        (failure.severity, has_failed) = (failure.severity.max(least), true);
    }
    let is_untested = statuses(director, slot).any(|status| !status.is_tested)
        || serving.is_some_and(|holder| has_recent_failure(holder, slot));
    if slot.holder == Some(director.node) {
        let why = "the provider has not confirmed that it has the addresses";
        conditions.extend(
            (!is_attached(director, slot)).then(|| Condition::new(Code::CloudUnattached, why)),
        );
    } else if is_untested && !has_failed {
        // A director that is behind takes nothing from a holder that serves, even if that is drained.
        let severity = if serving.is_some() { Severity::Behind } else { Severity::Impaired };
        let why = "it has yet to show that it has access to the provider";
        conditions.push(Condition::new(Code::CloudUntested, why).with_severity(severity));
    }
}

fn had_addresses_last(all: &[Director<'_>], director: &Director<'_>, slot: &Slot<'_>) -> bool {
    let epoch = |director| statuses(director, slot).map(|status| status.epoch).min().flatten();
    epoch(director).is_some_and(|own| all.iter().filter_map(epoch).all(|other| other <= own))
}

/// Whether the holder's calls fail, and the standbys may not have tried since that began.
fn has_recent_failure(holder: &Director<'_>, slot: &Slot<'_>) -> bool {
    let failures = slot
        .members
        .iter()
        .filter_map(|(name, _)| holder.report?.conditions.find(Some(name), Code::CloudFailed));
    failures.map(|failure| failure.severity).max() == Some(Severity::Warning)
}
