//! Keeps a planned move from breaking connections of which the next holder has no copy yet.

use leasehold_model::{Cause, CopyState, GroupId, NodeId};

use super::decide::{Awaited, Round, Ruling};
use super::wait::is_by_operator;
use super::{Director, PlacementSlot};
use crate::placement::timers::{COPIED_FOR_FAILBACK_WITHIN, COPIED_FOR_MOVE_WITHIN};

impl Round<'_> {
    /// Like [`move_once_checked`](Self::move_once_checked), for a move that no fault calls for.
    pub(super) fn move_once_copied(
        &mut self,
        slot: &PlacementSlot<'_>,
        to: NodeId,
        cause: Cause,
    ) -> Ruling {
        let ruling = self.move_once_checked(slot, to, cause);
        let limit =
            if is_by_operator(cause) { COPIED_FOR_MOVE_WITHIN } else { COPIED_FOR_FAILBACK_WITHIN };
        let until = self.waits[&slot.group].since.after(limit);
        let find = |node| Director::find(self.board.directors, node);
        let copy = || find(slot.holder?)?.copy_on(find(to)?, slot.group);
        match ruling {
            Ruling::Move { .. } if self.now < until && copy() == Some(CopyState::Behind) => {
                Ruling::WaitUntil(until, Awaited::Copy)
            }
            Ruling::Move { .. } | Ruling::WaitUntil(..) | Ruling::Stay(_) => ruling,
        }
    }
}

impl Director<'_> {
    /// How far `standby` is with this holder's connections of `group`. `None` if those are not copied.
    fn copy_on(&self, standby: &Self, group: GroupId) -> Option<CopyState> {
        let report = self.report?.copies.as_ref().filter(|it| it.groups.contains(&group))?;
        Some(report.state_of(standby.node, standby.incarnation))
    }
}
