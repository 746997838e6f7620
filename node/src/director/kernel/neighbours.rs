//! Announces VIPs to the neighbours, by gratuitous ARP or neighbour advertisement.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::plan::{Announced, Binding};
use leasehold_model::{GroupId, Zoned};
use leasehold_node_core::member::{Desired, places};
use leasehold_raft::state::State;

use super::KernelThread;

impl KernelThread {
    /// Announces VIPs that were just taken over, schedules the repeats, and begins the checks.
    pub(super) async fn announce_taken(&mut self, taken: Vec<Binding>, desired: &Desired) {
        if taken.is_empty() {
            return;
        }
        let taken = self.announce(taken, desired).await;
        let repeated = announced(&desired.state, &self.inputs.name, &Vec::from_iter(&taken));
        self.announcements.handle_taken(&repeated, boot_now());
        self.checks.begin(&taken, &self.links);
        self.conflicts.probe(&taken, &self.links);
    }

    pub(super) async fn announce_due(&mut self) {
        let desired = self.inputs.desired.borrow().clone();
        let due = self.announcements.take_due(self.serving.bound(), boot_now());
        let held: BTreeMap<Zoned, &Binding> =
            desired.bindings().map(|binding| (binding.vip(), binding)).collect();
        let due = due.iter().filter_map(|vip| held.get(vip).copied());
        self.announce(due.cloned().collect(), &desired).await;
    }

    /// Another router has advertised this instance: schedules new announcements of its VIPs.
    pub(super) fn reannounce_instance(&mut self, name: &str) {
        let config = self.inputs.desired.borrow().state.config.clone();
        let Some(instance) = config.instances.get(name) else { return };
        let vips: BTreeSet<Zoned> =
            places(instance, &self.inputs.name).map(|(_, vip)| vip).collect();
        self.reannounce(|binding| vips.contains(&binding.vip()));
    }

    pub(super) fn reannounce(&mut self, is_stale: impl Fn(&Binding) -> bool) {
        let desired = self.inputs.desired.borrow().clone();
        let stale: Vec<_> = desired.bindings().filter(|binding| is_stale(binding)).collect();
        if !stale.is_empty() {
            let stale = announced(&desired.state, &self.inputs.name, &stale);
            self.announcements.handle_reannounce(&stale, boot_now());
        }
    }

    /// Announces the bindings whose leases have time left, and returns them. Only a BPF fence would
    /// drop the frames of the others.
    async fn announce(&self, mut bindings: Vec<Binding>, desired: &Desired) -> Vec<Binding> {
        let lasting = self.lifetimes(&bindings, desired);
        bindings.retain(|binding| lasting.contains_key(&binding.group));
        if let Err(error) = self.kernel.announce(&bindings).await {
            // Announcements are repeated anyway.
            tracing::warn!(%error, "could not announce VIPs to the network");
        }
        bindings
    }
}

/// Pairs each binding with its configured announcement settings.
fn announced<'a>(state: &State, director: &str, bindings: &[&'a Binding]) -> Vec<Announced<'a>> {
    let config = &state.config;
    let groups: BTreeSet<GroupId> = bindings.iter().map(|binding| binding.group).collect();
    let concerned = state.instances().filter(|(_, group, ..)| groups.contains(group));
    let garps: BTreeMap<Zoned, _> = concerned
        .flat_map(|(.., instance, _)| {
            places(instance, director).map(|(_, vip)| (vip, instance.garp))
        })
        .collect();
    let apart = |address: IpAddr| {
        let us = match address {
            IpAddr::V4(_) => config.global.garp_interval_us,
            IpAddr::V6(_) => config.global.gna_interval_us,
        };
        Duration::from_micros(us.unwrap_or(0).into())
    };
    let all = bindings.iter().map(|binding| {
        let own = garps.get(&binding.vip()).copied().unwrap_or_default();
        Announced {
            vip: binding.vip(),
            interface: &binding.interface,
            garp: own.or(config.global.garp),
            apart: apart(binding.address),
        }
    });
    all.collect()
}
