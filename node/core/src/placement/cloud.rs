//! Ranks directors by their access to a cloud provider, and by where the addresses are.
//!
//! A director without access can serve only addresses that it has already. So while nobody else
//! can attach them, the lease belongs where they are, even on a drained director. Only the provider
//! knows that place for certain, so without its confirmation an operator's pin decides.

use leasehold_model::{AttachmentStatus, Code, Condition, Severity};

use super::rank::Health;
use super::{Director, PlacementSlot};

/// What `director` reports for each of the slot's instances in a cloud.
fn statuses(
    director: &Director<'_>,
    slot: &PlacementSlot<'_>,
) -> impl Iterator<Item = AttachmentStatus> {
    let in_cloud = slot.members.iter().filter(|(_, instance)| instance.cloud.is_some());
    in_cloud.map(|(name, _)| {
        director
            .report
            .and_then(|report| report.attachments.get(*name))
            .copied()
            .unwrap_or_default()
    })
}

fn is_attached(holder: &Director<'_>, slot: &PlacementSlot<'_>) -> bool {
    statuses(holder, slot).all(|status| status.confirms(slot.epoch))
}

/// Whether the members' client probes can have reached the holder.
pub(super) fn is_settled(holder: &Director<'_>, slot: &PlacementSlot<'_>) -> bool {
    statuses(holder, slot).all(|status| status.confirms(slot.epoch) && status.is_settled)
}

/// What a director's report says of its access to the provider.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Access {
    fails: bool,
    /// It has failed for so long that the other directors have tried since.
    keeps_failing: bool,
    /// It is the holder, and the provider has not confirmed that it has the addresses.
    is_unattached: bool,
    /// It is an unconfirmed holder whose calls fail, or a standby that fails, is untested or is passed over.
    pub(super) cannot_attach: bool,
    /// Its calls have only just recovered, or it is passed over for repeated failures to attach.
    pub(super) failed_lately: bool,
    /// It is a spare again after such failures, though it is not known to be repaired.
    pub(super) failed_long_ago: bool,
}

impl Access {
    /// A report has each stage of a failure as a code and a severity.
    pub(super) fn of(director: &Director<'_>, slot: &PlacementSlot<'_>) -> Self {
        let Some(report) = slot.report_of(director) else { return Self::default() };
        let holds = slot.holder == Some(director.node);
        let mut is_doubted = statuses(director, slot).any(|status| !status.is_tested);
        let is_unattached = holds && !is_attached(director, slot);
        let mut access = Self { is_unattached, ..Self::default() };
        for found in slot.members.iter().flat_map(|(name, _)| report.conditions.of(Some(name))) {
            match (found.code, found.severity) {
                (Code::CloudFailed, Severity::Warning) => access.fails = true,
                (Code::CloudFailed, _) => (access.fails, access.keeps_failing) = (true, true),
                (Code::CloudAttachFailed, Severity::Notice) => access.failed_long_ago = true,
                (Code::CloudAttachFailed, Severity::Warning) => {}
                (Code::CloudAttachFailed, _) => (access.failed_lately, is_doubted) = (true, true),
                (Code::CloudRecovered, _) => access.failed_lately = true,
                _ => {}
            }
        }
        let cannot_attach =
            if holds { access.fails && is_unattached } else { access.fails || is_doubted };
        Self { cannot_attach, ..access }
    }
}

/// What the place of the addresses means for one director. The default has no effect.
#[derive(Debug, Default)]
pub(super) struct Outlook {
    /// It has an address that the holder can't get, so it may hold although it is drained.
    pub(super) overrides_drain: bool,
    /// Its health at best, if its calls fail.
    pub(super) without_access: Health,
    /// The holder is drained, and keeps the group rather than give it to a doubtful director.
    pub(super) must_wait: bool,
    /// What it has yet to show.
    pub(super) pending: Option<(Condition, Health)>,
}

impl Outlook {
    pub(super) fn of(
        all: &[Director<'_>],
        director: &Director<'_>,
        slot: &PlacementSlot<'_>,
        own: Access,
    ) -> Self {
        if statuses(director, slot).next().is_none() || slot.report_of(director).is_none() {
            return Self::default();
        }
        let holder = slot.holder.filter(|node| *node != director.node);
        let holder = holder.and_then(|node| Director::find(all, node));
        let is_served = !slot.over && holder.is_some_and(|holder| is_attached(holder, slot));
        let holders = holder.map(|holder| Access::of(holder, slot)).unwrap_or_default();
        let must_wait =
            holder.is_some_and(|holder| holder.drained) && slot.pin != Some(director.node);
        let without_access = match had_addresses_last(all, director, slot) {
            _ if is_served => Health::Ineligible,
            true if holders.fails || !must_wait => Health::Healthy,
            _ if must_wait => Health::NotReady,
            _ => Health::Impaired,
        };
        let is_untested = statuses(director, slot).any(|status| !status.is_tested)
            || (is_served && holders.fails && !holders.keeps_failing);
        let pending = if slot.holder == Some(director.node) {
            let why = "the provider has not confirmed that it has the addresses";
            own.is_unattached.then(|| (Condition::new(Code::CloudUnattached, why), Health::Healthy))
        } else {
            let health = if is_served || must_wait { Health::NotReady } else { Health::Impaired };
            let why = "it has yet to show that it has access to the provider";
            (is_untested && !own.fails).then(|| (Condition::new(Code::CloudUntested, why), health))
        };
        let has_any_address = statuses(director, slot).any(|status| status.epoch.is_some());
        let overrides_drain = !is_served && holders.fails && has_any_address;
        Self { overrides_drain, without_access, must_wait, pending }
    }
}

fn had_addresses_last(
    all: &[Director<'_>],
    director: &Director<'_>,
    slot: &PlacementSlot<'_>,
) -> bool {
    let epoch = |director| statuses(director, slot).map(|status| status.epoch).min().flatten();
    epoch(director).is_some_and(|own| all.iter().filter_map(epoch).all(|other| other <= own))
}
