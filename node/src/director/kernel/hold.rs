//! Delays binding a new VIP until its services are programmed, so that clients are not refused.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_dataplane::plan::Binding;
use leasehold_model::{GroupId, Zoned};
use leasehold_node_core::member::Desired;
use tokio::time::Instant;

use super::KernelThread;

/// How long a new address waits for its services. On a busy machine `nft` can need a second.
fn services_within(ttl: Duration) -> Duration {
    ttl.max(Duration::from_secs(1)) * 2
}

/// The minimum time between two reports that a group's services are late. If all directors are
/// slow, as with a large nftables table, frequent reports would move the VIPs from one director to
/// the next for ever.
const LATE_REPORT_INTERVAL: Duration = Duration::from_secs(600);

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
        self.reported_late.retain(|_, at| at.elapsed() < LATE_REPORT_INTERVAL);
        let groups =
            desired.bindings.iter().filter(|binding| new(binding)).map(|binding| binding.group);
        let groups: BTreeSet<GroupId> =
            groups.filter(|group| !self.reported_late.contains_key(group)).collect();
        self.reported_late.extend(groups.iter().map(|group| (*group, Instant::now())));
        let late = desired.state.groups.iter().filter(|(_, group)| groups.contains(group));
        let why = "its virtual servers are not in the kernel yet";
        let late: Vec<_> = late.map(|(name, _)| (name.clone(), why.to_owned())).collect();
        // The services thread withdraws this report when it catches up.
        self.eligibility.send_if_modified(|eligibility| {
            let before = eligibility.impaired.len();
            eligibility.impaired.extend(late);
            eligibility.impaired.len() != before
        });
    }
}
