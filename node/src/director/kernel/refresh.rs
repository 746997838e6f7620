//! Renews the lifetimes of bound addresses, so that the kernel keeps them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::plan::Binding;
use leasehold_model::{Epoch, GroupId, Zoned};
use tokio::time::Instant;

use super::lifetime::lifetime;
use super::{KernelThread, routed};

/// With the BPF fence, an address's lifetime is the ttl plus this margin, so that the address
/// outlasts its lease. The margin is short, because an interface that appears after the daemon's
/// death has no fence.
const BEYOND_TTL: Duration = Duration::from_secs(2);

/// How many addresses are renewed in one batch, without interruption.
const SLICE: usize = 64;

/// Takeovers may interrupt a refresh only during this initial period. After that the refresh runs
/// to completion, or a flood of changes would let addresses expire.
const YIELDS_FOR: Duration = Duration::from_millis(300);

impl KernelThread {
    /// Adopts the timing from the replicated state. Returns true if it changed.
    pub(super) fn update_timing(&mut self) -> bool {
        let timing = self.state.borrow().longest_timing(self.timing);
        std::mem::replace(&mut self.timing, timing) != timing
    }

    pub(super) fn valid_lifetime(&self) -> Duration {
        self.short_lifetime() + BEYOND_TTL
    }

    /// The short lifetime that routed VIPs get: see [`routed`].
    pub(super) fn short_lifetime(&self) -> Duration {
        routed::lifetime(self.timing.ttl)
    }

    /// Renews all lifetimes in batches, so that a takeover waits for one batch at most, not for
    /// thousands of addresses.
    pub(super) async fn refresh_in_slices(&mut self) -> anyhow::Result<()> {
        let begun = Instant::now();
        let all: Vec<Zoned> = self.bound.iter().copied().collect();
        for slice in all.chunks(SLICE) {
            self.refresh(&slice.iter().copied().collect()).await;
            let is_ready =
                self.hold.is_some() && self.services_ready.has_changed().unwrap_or(false);
            let is_new = self.desired.has_changed().unwrap_or(false);
            if (is_ready || is_new) && begun.elapsed() < YIELDS_FOR {
                self.handle_desired().await?;
            }
        }
        Ok(())
    }

    /// Renews the lifetimes of `vips`. Renewing an address also binds it, so only VIPs that are
    /// both desired and already bound are renewed.
    pub(super) async fn refresh(&self, vips: &BTreeSet<Zoned>) {
        let (bindings, lifetimes) = {
            let desired = self.desired.borrow();
            let is_due = |vip: Zoned| vips.contains(&vip) && self.bound.contains(&vip);
            let due = desired.bindings.iter().filter(|binding| is_due(binding.vip()));
            let bindings: Vec<_> = due
                .filter(|binding| !self.is_shared_on_wire(&desired.state, binding))
                .cloned()
                .collect();
            let lifetimes = self.lifetimes(&bindings, &desired.open);
            (bindings, lifetimes)
        };
        let mut by_lifetime: BTreeMap<Duration, Vec<Binding>> = BTreeMap::new();
        for binding in bindings {
            if let Some(left) = lifetimes.get(&binding.group) {
                let most = if self.short_lived.contains(&binding.vip()) {
                    self.short_lifetime()
                } else {
                    *left
                };
                by_lifetime.entry(most.min(*left)).or_default().push(binding);
            }
        }
        for (left, some) in by_lifetime {
            if let Err(error) = self.kernel.refresh(&some, left).await {
                tracing::warn!(%error, "could not renew the lifetimes of the bound VIPs");
            }
        }
    }

    /// The address lifetime for each group. Groups with no time left are omitted. A lease is used
    /// only if its epoch matches `open`, because a later lease may cover other addresses.
    pub(super) fn lifetimes(
        &self,
        bindings: &[Binding],
        open: &BTreeMap<GroupId, Epoch>,
    ) -> BTreeMap<GroupId, Duration> {
        let groups = bindings.iter().map(|binding| binding.group);
        let Some(leases) = &self.open else {
            return groups.map(|group| (group, self.valid_lifetime())).collect();
        };
        let (leases, now) = (leases.borrow(), boot_now());
        let left = groups.filter_map(|group| {
            let lease =
                leases.get(&group).filter(|lease| open.get(&group) == Some(&lease.epoch))?;
            Some((group, lifetime(lease.until, now)?))
        });
        left.collect()
    }
}
