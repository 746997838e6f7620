//! Decides which directors serve a shared instance.
//!
//! Every eligible director serves, whatever its priority. A director that is impaired or lags
//! serves only if no healthy director can. As with any instance, a director is asked to leave only
//! if another director serves.
//!
//! IPVS picks the same real server on two directors only if both have the same real servers up. A
//! director that has just started has checked none yet, so it joins only when its results match
//! those of a serving director.

use leasehold_model::{Cause, NodeId, RealName, Service, Severity};

use super::decide::{Board, Unfit, why_not};
use super::{Candidacy, Director, Lag};

/// The next action for one share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Stay,
    Join,
    /// The director could join, but its real server checks differ from those of the serving
    /// directors.
    Disagrees,
    /// The director stops serving. `to` is another director that keeps serving the instance.
    Leave {
        to: NodeId,
        cause: Cause,
    },
}

/// A director's state and eligibility for its own share.
#[derive(Clone, Copy)]
pub(super) struct Share<'a> {
    pub(super) slot: usize,
    pub(super) node: NodeId,
    pub(super) candidacy: &'a Candidacy,
    /// The director has the lease, and has not been asked to give it up.
    pub(super) serves: bool,
    /// The director keeps up with the log, so it has learned of its grant.
    follows: bool,
}

impl Share<'_> {
    fn is_sound(&self) -> bool {
        self.candidacy.severity() < Severity::Impaired
    }
}

impl Board<'_> {
    /// All shares of the instance that `slot` belongs to.
    pub(super) fn shares(&self, slot: usize) -> Vec<Share<'_>> {
        let name = self.slots[slot].name;
        let is_alike =
            |index: &usize| self.slots[*index].owner.is_some() && self.slots[*index].name == name;
        let first = (0..=slot).rev().take_while(is_alike).last().unwrap_or(slot);
        let share = |slot: usize| {
            let state = &self.slots[slot];
            let (node, serves) = (state.owner?, !state.over && state.handover.is_none());
            let lag = Director::find(self.directors, node)?.lag;
            let follows = matches!(lag, Lag::None | Lag::Probation);
            Some(Share { slot, node, candidacy: self.candidacy(slot, node)?, serves, follows })
        };
        (first..self.slots.len()).take_while(is_alike).filter_map(share).collect()
    }

    pub(super) fn step(&self, slot: usize) -> Step {
        let all = self.shares(slot);
        let Some(own) = all.iter().find(|share| share.slot == slot) else { return Step::Stay };
        let reliable = || all.iter().filter(|share| share.follows && share.candidacy.eligible());
        let serving = || reliable().filter(|share| share.serves);
        if own.serves {
            let (to, cause) = match why_not(own.candidacy) {
                Some(Unfit::Because(cause)) => (serving().next(), cause),
                None if !own.is_sound() => {
                    (serving().find(|share| share.is_sound()), Cause::Unserviceable)
                }
                // An unreachable holder can't be asked to leave. It keeps its share while it renews.
                Some(Unfit::Silent) | None => return Step::Stay,
            };
            return to.map_or(Step::Stay, |to| Step::Leave { to: to.node, cause });
        }
        let is_needed = own.is_sound() || !reliable().any(Share::is_sound);
        if !(self.slots[slot].over && own.candidacy.eligible() && is_needed) {
            return Step::Stay;
        }
        let mut sound = serving().filter(|share| share.is_sound()).peekable();
        let agrees =
            sound.peek().is_none() || sound.any(|share| self.down(share) == self.down(own));
        if agrees { Step::Join } else { Step::Disagrees }
    }

    /// The real servers that the share's director reports as failed, limited to servers that may
    /// belong to the instance. The number counts further failures that did not fit in the report.
    /// `None` until the director has reported.
    fn down(&self, share: &Share<'_>) -> Option<(Vec<&RealName>, u32)> {
        let director = Director::find(self.directors, share.node)?;
        let down = director.report?.down.as_ref()?;
        let (_, instance) = self.slots[share.slot].members[0];
        let matters = |name: &&RealName| match &name.service {
            Service::Address(at) => instance.vips().any(|vip| vip.address == at.ip()),
            Service::Fwmark(_) | Service::Group(_) => true,
        };
        Some((down.named.keys().filter(matters).collect(), down.unnamed))
    }
}
