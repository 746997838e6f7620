//! Ranks directors by their access to a cloud provider, and by where the addresses are.
//!
//! A director without access can serve only addresses that it has already. So while nobody else
//! can attach them, the lease belongs where they are, despite a drain or a pin.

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

/// Whether the holder lacks addresses, and fails to get them.
pub(super) fn cannot_attach(holder: &Candidacy) -> bool {
    holder.has(Code::CloudUnattached) && holder.has(Code::CloudFailed)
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
    let has_addresses = |director: &Director<'_>| {
        is_attached(director, slot) || had_addresses_last(all, director, slot)
    };
    let serving = holder.filter(|holder| !slot.over && has_addresses(holder));
    let holders_failure = holder.and_then(|holder| worst_failure(holder, slot));
    let least = match serving {
        Some(_) => Severity::Ineligible,
        None if has_addresses(director) => {
            conditions.retain(|found| found.code != Code::Drained || holders_failure.is_none());
            Severity::Warning
        }
        None => Severity::Impaired,
    };
    let mut has_failed = false;
    for found in conditions.iter_mut() {
        if found.code == Code::CloudFailed {
            (found.severity, has_failed) = (found.severity.max(least), true);
        } else if (found.code, found.severity) == (Code::CloudAttachFailed, Severity::Suspect)
            && serving.is_some()
            && slot.pin != Some(director.node)
        {
            // Each further try would be an outage, so it is the operator's decision.
            found.severity = Severity::Behind;
        }
    }
    // While the holder's failure is only a warning, the standbys may not have tried since it began.
    let is_untested = statuses(director, slot).any(|status| !status.is_tested)
        || (serving.is_some() && holders_failure == Some(Severity::Warning));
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

fn worst_failure(holder: &Director<'_>, slot: &Slot<'_>) -> Option<Severity> {
    let failures = slot
        .members
        .iter()
        .filter_map(|(name, _)| holder.report?.conditions.find(Some(name), Code::CloudFailed));
    failures.map(|failure| failure.severity).max()
}
