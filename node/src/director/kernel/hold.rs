//! Delays binding a new VIP until its services are programmed, so that clients are not refused.

use std::collections::BTreeSet;

use leasehold_dataplane::plan::Binding;
use leasehold_model::{GroupId, Zoned};
use leasehold_node_core::member::Desired;
use leasehold_node_core::report::Fact;
use leasehold_node_core::timers::services_within;
use tokio::time::Instant;

use super::KernelThread;

/// New addresses that wait for their services.
pub(super) struct Hold {
    /// At this time the addresses are bound, even if their services are still missing.
    pub(super) until: Instant,
    /// The serial of the first desired state that had all of `vips`.
    serial: u64,
    vips: BTreeSet<Zoned>,
}

impl KernelThread {
    /// Removes new addresses from `desired` until their services are in the kernel. Binding earlier
    /// would refuse clients. The wait is limited, because partial service is better than none.
    /// After the timeout the instance is reported as impaired, so that it moves to a healthier
    /// director.
    pub(super) fn hold_back(&mut self, desired: &mut Desired) {
        if desired.state.config.virtual_servers.is_empty() {
            self.hold = None;
            return;
        }
        let new = |binding: &Binding| !self.bound.contains(&binding.vip());
        let added: BTreeSet<Zoned> =
            desired.bindings.iter().filter(|binding| new(binding)).map(Binding::vip).collect();
        let hold = match self.hold.take() {
            Some(hold) if added.is_subset(&hold.vips) => hold,
            earlier => Hold {
                until: earlier.map_or_else(
                    || Instant::now() + services_within(self.timing.ttl),
                    |hold| hold.until,
                ),
                serial: desired.serial,
                vips: added.clone(),
            },
        };
        // Wait for the hold's serial, not the newest: services may keep changing for ever.
        if added.is_empty() || *self.services_ready.borrow_and_update() >= hold.serial {
            return;
        }
        if Instant::now() < hold.until {
            desired.bindings.retain(|binding| !new(binding));
            self.hold = Some(hold);
            return;
        }
        tracing::error!(
            "timed out waiting for virtual servers to be programmed, so their VIPs are bound \
             without them"
        );
        let added = desired.bindings.iter().filter(|binding| new(binding));
        let groups: BTreeSet<GroupId> = added.map(|binding| binding.group).collect();
        let late = desired.state.groups.iter().filter(|(_, group)| groups.contains(group));
        self.report.send(Fact::ServicesLate(late.map(|(name, _)| name.clone()).collect()));
    }
}
