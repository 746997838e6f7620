//! The steps by which a director takes up one group's VIPs, and gives them up again.

use std::collections::BTreeSet;

use leasehold_model::{BootNanos, Epoch, Zoned};

use crate::lease::member::GroupPlan;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Step {
    /// New VIPs wait until their services are programmed, or clients would be refused.
    AwaitingServices(ServicesWait),
    /// The services are missing, and the lease is being given up, so that another director serves the
    /// group. No VIP is bound.
    GivingWay,
    /// The next pass binds the VIPs and announces them. The group stays at this step while a VIP is
    /// withheld, and each audit tries again.
    #[default]
    Binding,
    /// Every VIP is bound, and was announced in the lease's epoch.
    Serving,
    /// The lease has closed, and its VIPs may still be bound.
    Releasing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServicesWait {
    /// The desired state whose services are awaited. Later states do not count, because services
    /// may keep changing for ever.
    pub(super) serial: u64,
    /// At this time the VIPs are bound anyway: partial service is better than none.
    pub(super) until: BootNanos,
    /// Replaces `until`, once that has passed, for a group that [may give way](Group::may_give_way).
    /// It matters only if the delay is not reported, since the group otherwise gives way at once.
    pub(super) at_last: BootNanos,
}

#[derive(Debug, Default)]
pub(super) struct Group {
    pub(super) step: Step,
    /// The VIPs of the current plan, and of the earlier plans that no pass has replaced yet.
    pub(super) vips: Vec<Zoned>,
    /// The epoch of the last pass. Under another epoch, another director may have held the VIPs.
    pub(super) announced: Option<Epoch>,
    /// The epoch of the open lease, once the group has reached [`Step::Serving`] under it.
    pub(super) taken: Option<Epoch>,
}

impl Group {
    /// `plan` is `None` if the lease has closed. `wait` is set if new VIPs lack their services.
    pub(super) fn handle_plan(&mut self, plan: Option<&GroupPlan>, wait: Option<ServicesWait>) {
        self.vips.extend(plan.into_iter().flat_map(GroupPlan::vips));
        self.taken.take_if(|taken| plan.is_none_or(|plan| plan.epoch != *taken));
        self.step = match (plan, wait) {
            (None, _) => Step::Releasing,
            (Some(_), None) => Step::Binding,
            (Some(_), Some(wait)) => {
                let earlier = self.wait().unwrap_or(wait);
                Step::AwaitingServices(ServicesWait { serial: wait.serial, ..earlier })
            }
        };
    }

    /// Whether the group could go to another director without a VIP being unbound here.
    pub(super) fn may_give_way(&self, plan: Option<&GroupPlan>, bound: &BTreeSet<Zoned>) -> bool {
        plan.is_some_and(|plan| plan.has_substitute)
            && self.taken.is_none()
            && !self.vips.iter().any(|vip| bound.contains(vip))
    }

    /// Whether VIPs that are not bound yet must stay unbound.
    pub(super) fn holds_back(&self) -> bool {
        matches!(self.step, Step::AwaitingServices(_) | Step::GivingWay)
    }

    /// Records a pass for an open lease. `is_bound` tells whether the pass left a VIP bound.
    pub(super) fn handle_pass(&mut self, plan: &GroupPlan, is_bound: impl Fn(&Zoned) -> bool) {
        self.vips = plan.vips().collect();
        self.announced = Some(plan.epoch);
        if !self.holds_back() {
            self.step = if self.vips.iter().all(is_bound) { Step::Serving } else { Step::Binding };
        }
        if self.step == Step::Serving {
            self.taken = Some(plan.epoch);
        }
    }

    pub(super) fn wait(&self) -> Option<ServicesWait> {
        if let Step::AwaitingServices(wait) = self.step { Some(wait) } else { None }
    }
}
