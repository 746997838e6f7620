//! Applies a [`Pass`] to the kernel: virtual MAC addresses, VIPs, announcements and routes.

use std::collections::BTreeSet;

use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::plan::Binding;
use leasehold_dataplane::{DataplaneError, Report};
use leasehold_model::{GroupId, Zoned};
use leasehold_node_core::host::serving::{Pass, PassOutcome};
use leasehold_node_core::lease::member::Desired;
use leasehold_node_core::lease::report::Fact;

use super::{KernelThread, repairs};
use crate::support::wake;

impl KernelThread {
    /// Passes the latest inputs to [`Serving`](leasehold_node_core::host::serving::Serving).
    pub(super) fn update_serving(&mut self) {
        let desired = self.inputs.desired.borrow_and_update().clone();
        let now = boot_now();
        self.serving.handle_services_ready(*self.inputs.services_ready.borrow_and_update());
        self.serving.handle_desired(desired, self.inputs.timing.ttl, now);
        let late = self.serving.handle_timeout(now);
        if !late.is_empty() {
            tracing::error!("timed out waiting for virtual servers to be programmed");
            self.inputs.report.send(Fact::ServicesLate(late));
        }
        let leaving = self.serving.give_way(&self.inputs.report.borrow());
        if !leaving.is_empty() {
            tracing::warn!(
                "virtual servers are missing, so their VIPs are left to another director"
            );
            self.surrender(leaving);
        }
    }

    /// Without the fence, and beside another program, only the kernel knows who answers.
    pub(super) fn audits_always(&self) -> bool {
        self.kernel.fence.is_none() || self.serving.may_yield()
    }

    pub(super) async fn pass(&mut self) -> anyhow::Result<()> {
        let desired = self.serving.desired().clone();
        self.reconcile_arp_ignore(&desired.state);
        if self.audits_always() {
            self.serving.request_audit();
        }
        let (mut pass, applied) = loop {
            let mut pass = self.serving.begin_pass();
            match self.apply(&mut pass, &desired).await {
                Some(applied) => break (pass, applied),
                None => self.serving.request_audit(),
            }
        };
        let after = match applied {
            Ok(report) => {
                repairs::report_vip_repairs(&report, self.serving.bound(), &self.inputs.reporter);
                self.repairs.report(&report.fence, &self.links, &self.inputs);
                let outcome = PassOutcome::Applied { newly_bound: &report.bound };
                let after = self.serving.end_pass(&pass, outcome, boot_now());
                self.handle_applied(&pass, &after.forward, &desired).await;
                after
            }
            // The fence already reflects a newer desired state, which will trigger another pass.
            Err(DataplaneError::Unfenced { address, .. }) => {
                tracing::debug!(%address, "not binding an address that was removed from the fence");
                self.repairs.is_attaching = false;
                return Ok(());
            }
            Err(error) => {
                self.repairs.is_attaching = false;
                self.handle_failure(&error, &desired, &mut pass.bindings).await?;
                self.serving.end_pass(&pass, PassOutcome::Failed, boot_now())
            }
        };
        self.publish_taken(&pass.groups);
        self.connections.handle_pass(&after, &desired.owned);
        self.announce_taken(after.announce, &desired).await;
        self.update_short_lived(&desired);
        if pass.is_audit || !pass.groups.is_empty() {
            self.router.handle_addresses(&self.serving, &self.kernel);
        }
        self.router.add_missing(&self.serving).await;
        self.find_stranded_connections();
        Ok(())
    }

    /// Removes the bindings from `pass` that must be withheld, and applies the rest. `None` if the
    /// pass is no audit, and takes one.
    async fn apply(
        &mut self,
        pass: &mut Pass,
        desired: &Desired,
    ) -> Option<Result<Report, DataplaneError>> {
        // Publish the groups before binding: a lease may end while this pass is running.
        let binds = pass.groups.iter().filter(|group| has_vips(desired, **group));
        self.publish_bound(|groups| groups.extend(binds));
        self.refuse_shared_on_wire(&mut pass.bindings, &desired.state);
        self.withhold_uncleared(&mut pass.bindings, desired);
        if pass.is_audit {
            let unfenced = self
                .claims
                .exclude_claimed(pass, &desired.state.config, &self.inputs.name, &self.kernel)
                .await;
            self.announce_claimed(unfenced).await;
        }
        self.router.withdraw(desired).await;
        // Create macvlans first, so that they have the fence before any address is bound to them.
        let failed = self.router.reconcile_macvlans(desired).await;
        let is_stranded = |binding: &mut Binding| failed.contains_key(&binding.interface);
        let stranded: Vec<Binding> = pass.bindings.extract_if(.., is_stranded).collect();
        self.give_up(stranded.iter().map(|binding| (binding, failed[&binding.interface].as_str())));
        self.update_long_lived(desired);
        let lifetimes = self.lifetimes(&pass.bindings, desired);
        pass.bindings.retain(|binding| lifetimes.contains_key(&binding.group));
        let shortest = lifetimes.values().min().copied().unwrap_or(self.valid_lifetime());
        if pass.is_audit {
            Some(self.kernel.reconcile(&pass.bindings, &pass.vips, shortest).await)
        } else {
            self.kernel.change(&pass.bindings, &pass.vips, shortest).await.map(Ok)
        }
    }

    async fn handle_applied(&mut self, pass: &Pass, forward: &BTreeSet<Zoned>, desired: &Desired) {
        if self.inputs.open.is_some() {
            // An address that moved to another group must not keep the old lease's lifetime.
            self.refresh_all().await;
        }
        wake::if_changed(&self.inputs.programmed, desired.serial);
        // Remove groups only on success: after a failure, old addresses may still be bound.
        let unbound = pass.groups.iter().filter(|group| !has_vips(desired, **group));
        self.publish_bound(|groups| unbound.for_each(|group| _ = groups.remove(group)));
        self.update_transit(pass, forward, &desired.state.config);
    }

    fn publish_taken(&self, groups: &BTreeSet<GroupId>) {
        self.inputs.taken.send_if_modified(|taken| {
            let mut has_changed = false;
            for group in groups {
                let epoch = self.serving.taken_epoch(*group);
                let differs = taken.remove(group) != epoch;
                if differs && epoch.is_some() {
                    let group = *group;
                    self.inputs.outages.note(move |times, now| times.handle_ready(group, now));
                }
                has_changed |= differs;
                taken.extend(epoch.map(|epoch| (*group, epoch)));
            }
            has_changed
        });
    }

    /// `change` must only add groups, or only remove them.
    fn publish_bound(&self, change: impl FnOnce(&mut BTreeSet<GroupId>)) {
        self.inputs.bound.send_if_modified(|groups| {
            let before = groups.len();
            change(groups);
            groups.len() != before
        });
    }

    /// After a failed audit: gives up the bindings that are missing, and keeps the rest.
    async fn handle_failure(
        &mut self,
        error: &DataplaneError,
        desired: &Desired,
        bindings: &mut Vec<Binding>,
    ) -> anyhow::Result<()> {
        let missing = self.missing(bindings).await?;
        tracing::error!(%error, missing = missing.len(), "could not update the bound VIPs");
        let why = error.to_string();
        self.give_up(missing.iter().map(|binding| (binding, why.as_str())));
        if self.inputs.open.is_some() && missing.is_empty() {
            self.decline(desired, &why);
        }
        let missing: BTreeSet<Zoned> = missing.iter().map(Binding::vip).collect();
        bindings.retain(|binding| !missing.contains(&binding.vip()));
        Ok(())
    }
}

fn has_vips(desired: &Desired, group: GroupId) -> bool {
    desired.open.get(&group).is_some_and(|plan| !plan.bindings.is_empty())
}
