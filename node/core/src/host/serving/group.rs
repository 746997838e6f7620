//! The steps by which a director takes up one group's VIPs, and gives them up again.

use leasehold_model::{BootNanos, Epoch, Zoned};

use crate::lease::member::GroupPlan;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Step {
    /// New VIPs wait until their services are programmed, or clients would be refused.
    AwaitingServices(ServicesWait),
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
                let until = self.wait().map_or(wait.until, |earlier| earlier.until);
                Step::AwaitingServices(ServicesWait { until, ..wait })
            }
        };
    }

    /// Ends the wait for services if it `is_over`. Returns whether it did.
    pub(super) fn end_wait(&mut self, is_over: impl Fn(ServicesWait) -> bool) -> bool {
        let ends = self.wait().is_some_and(is_over);
        if ends {
            self.step = Step::Binding;
        }
        ends
    }

    /// Records a pass for an open lease. `is_bound` tells whether the pass left a VIP bound.
    pub(super) fn handle_pass(&mut self, plan: &GroupPlan, is_bound: impl Fn(&Zoned) -> bool) {
        self.vips = plan.vips().collect();
        self.announced = Some(plan.epoch);
        if self.wait().is_none() {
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
