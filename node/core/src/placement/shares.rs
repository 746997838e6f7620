//! Decides which directors serve a shared instance.
//!
//! Every eligible director serves, whatever its priority. A director that is impaired or lags
//! serves only if no healthy director can. As with any instance, a director is asked to leave only
//! if another director serves.
//!
//! IPVS picks the same real server on two directors only if both have the same real servers up. A
//! director that has just started has checked none yet, so it joins only when its results match
//! those of a serving director.

use leasehold_model::{Cause, NodeId, RealName, Service};

use super::board::Board;
use super::decide::{Awaited, Round, Ruling, Stay};
use super::rank::{Health, Rank};
use super::{Director, Lag, PlacementSlot};
use crate::placement::timers::AGREES_WITHIN;

/// A director's state and eligibility for its own share.
#[derive(Clone, Copy)]
pub(super) struct Share<'a> {
    pub(super) slot: usize,
    pub(super) node: NodeId,
    rank: &'a Rank,
    /// The director has the lease, and has not been asked to give it up.
    serves: bool,
    /// The director keeps up with the log, so it has learned of its grant.
    follows: bool,
}

impl Share<'_> {
    fn is_sound(&self) -> bool {
        self.rank.health < Health::Impaired
    }
}

impl Round<'_> {
    /// A handover ends the share, and names another director that keeps serving the instance.
    pub(super) fn share(&mut self, index: usize, slot: &PlacementSlot<'_>) -> Ruling {
        let all = self.board.shares(index);
        let Some(own) = all.iter().find(|share| share.slot == index) else {
            return Ruling::SETTLED;
        };
        let reliable = || all.iter().filter(|share| share.follows && share.rank.may_hold());
        let serving = || reliable().filter(|share| share.serves);
        let sound = || serving().filter(|share| share.is_sound());
        if own.serves {
            let nodes = [serving().next(), sound().next()].map(|share| Some(share?.node));
            return match (own.rank.leaves_for, nodes) {
                _ if own.rank.is_silent => Ruling::Stay(Stay::HolderSilent),
                (Some(cause), [Some(to), _]) => Ruling::Move { to, cause },
                (Some(_), [None, _]) => Ruling::Stay(Stay::NoSuccessor),
                (None, [_, Some(to)]) if !own.is_sound() => {
                    self.move_once_checked(slot, to, Cause::Unserviceable)
                }
                (None, _) => Ruling::SETTLED,
            };
        }
        let is_needed = own.is_sound() || !reliable().any(Share::is_sound);
        if !(slot.over && own.rank.may_hold() && is_needed) {
            return Ruling::SETTLED;
        }
        let agrees = |share| self.board.down(share) == self.board.down(own);
        let agrees_by = self.due(slot, own.node, AGREES_WITHIN);
        if self.now < agrees_by && sound().next().is_some() && !sound().any(agrees) {
            return Ruling::WaitUntil(agrees_by, Awaited::RealServers);
        }
        Ruling::grant(slot, own.node)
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
            let node = state.owner?;
            let serves = !state.over && state.handover.is_none();
            let lag = Director::find(self.directors, node)?.lag;
            let follows = matches!(lag, Lag::None | Lag::Probation);
            Some(Share { slot, node, rank: self.rank(slot, node)?, serves, follows })
        };
        (first..self.slots.len()).take_while(is_alike).filter_map(share).collect()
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
