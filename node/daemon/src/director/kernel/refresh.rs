//! Renews the lifetimes of bound addresses, so that the kernel keeps them.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::plan::Binding;
use leasehold_model::GroupId;
use leasehold_node_core::lease::member::Desired;
use tokio::time::Instant;

use super::lifetime::lifetime;
use super::{KernelThread, routed};

/// With the BPF fence, an address's lifetime is the ttl plus this margin, so that the address
/// outlasts its lease. The margin is short, because an interface that appears after the daemon's
/// death has no fence.
const BEYOND_TTL: Duration = Duration::from_secs(2);

/// How many addresses are renewed without interruption.
const SLICE: usize = 64;

/// Takeovers may interrupt a refresh only during this initial period. After that the refresh runs
/// to completion, or a flood of changes would let addresses expire.
const YIELDS_FOR: Duration = Duration::from_millis(300);

impl KernelThread {
    /// Adopts the timing from the replicated state. Returns true if it changed.
    pub(super) fn update_timing(&mut self) -> bool {
        let timing = self.inputs.state.borrow().longest_timing(self.inputs.timing);
        std::mem::replace(&mut self.inputs.timing, timing) != timing
    }

    pub(super) fn valid_lifetime(&self) -> Duration {
        self.short_lifetime() + BEYOND_TTL
    }

    /// The short lifetime that routed VIPs get: see [`routed`].
    pub(super) fn short_lifetime(&self) -> Duration {
        routed::lifetime(self.inputs.timing.ttl)
    }

    /// Applies `long_vip_lifetime`. It leaves out the VIPs for which expiry is the only safeguard:
    /// those without a fence, and those whose route must end with the lease.
    pub(super) fn update_long_lived(&self, desired: &Desired) {
        let is_wanted =
            desired.state.config.global.long_vip_lifetime && self.kernel.fence.is_some();
        let bindings = is_wanted.then(|| desired.bindings()).into_iter().flatten();
        let vips = bindings.filter(|binding| !self.is_routed(binding)).map(Binding::vip);
        self.kernel.addresses.set_long_lived(vips.collect());
    }

    /// Renews all lifetimes in batches, so that a takeover waits for one batch at most, not for
    /// thousands of addresses.
    pub(super) async fn refresh_in_slices(&mut self) -> anyhow::Result<()> {
        let begun = Instant::now();
        let plans = self.serving.desired().open.iter();
        let all = plans.flat_map(|(group, plan)| (0..plan.bindings.len()).map(|nth| (*group, nth)));
        for slice in Vec::from_iter(all).chunks(SLICE) {
            let desired = self.inputs.desired.borrow().clone();
            let due =
                slice.iter().filter_map(|(group, nth)| desired.open.get(group)?.bindings.get(*nth));
            self.refresh(due, &desired).await;
            let is_ready = self.inputs.services_ready.has_changed().unwrap_or(false);
            let is_new = self.inputs.desired.has_changed().unwrap_or(false);
            if (is_ready || is_new) && begun.elapsed() < YIELDS_FOR {
                self.handle_change().await?;
            }
        }
        Ok(())
    }

    pub(super) async fn refresh_all(&self) {
        let desired = self.inputs.desired.borrow().clone();
        self.refresh(desired.bindings(), &desired).await;
    }

    pub(super) async fn refresh_short_lived(&self) {
        let desired = self.inputs.desired.borrow().clone();
        let due = desired.bindings().filter(|binding| self.short_lived.contains(&binding.vip()));
        self.refresh(due, &desired).await;
    }

    /// Renews the lifetimes of `bindings`, which are from the latest `desired`. Renewing an address
    /// also binds it, so VIPs that no pass has bound are left out.
    async fn refresh(&self, bindings: impl Iterator<Item = &Binding>, desired: &Desired) {
        let bindings = bindings.filter(|binding| {
            self.serving.bound().contains(&binding.vip())
                && !self.is_shared_on_wire(&desired.state, binding)
        });
        let bindings: Vec<Binding> = bindings.cloned().collect();
        let lifetimes = self.lifetimes(&bindings, desired);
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
    /// only if its epoch matches `desired`, because a later lease may cover other addresses.
    pub(super) fn lifetimes(
        &self,
        bindings: &[Binding],
        desired: &Desired,
    ) -> BTreeMap<GroupId, Duration> {
        let groups = bindings.iter().map(|binding| binding.group);
        groups.filter_map(|group| Some((group, self.lifetime_of(group, desired)?))).collect()
    }

    /// The group's entry in [`lifetimes`](Self::lifetimes).
    pub(super) fn lifetime_of(&self, group: GroupId, desired: &Desired) -> Option<Duration> {
        let Some(leases) = &self.inputs.open else { return Some(self.valid_lifetime()) };
        let lease = leases.borrow().get(&group).copied();
        let lease = lease.filter(|lease| desired.epoch(group) == Some(lease.epoch))?;
        lifetime(lease.until, boot_now())
    }
}
