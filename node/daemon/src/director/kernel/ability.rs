//! Reports the instances that this director can't serve. Runs bind probes to find out when these
//! instances can be served again.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use leasehold_dataplane::DataplaneError;
use leasehold_dataplane::fence::{Fence, boot_now};
use leasehold_dataplane::host::{links, sysctl};
use leasehold_dataplane::plan::{Binding, Macvlan, in_any_zone, missing};
use leasehold_model::{Config, GroupId, Instance, Problem, Zoned};
use leasehold_node_core::host::serving::Step;
use leasehold_node_core::lease::member::{Desired, bindings, instances_of, is_left_to_others};
use leasehold_node_core::lease::report::{BindProbes, Fact, Machine, OWN_ADDRESSES_MAX, obstacles};
use leasehold_node_lease::holding::Order;
use leasehold_raft::state::Cause;

use super::KernelThread;
use super::pending_work::{changed, to_reannounce};
use crate::support::wake;

/// By instance: the result of its bind probe.
type Outcomes = BTreeMap<String, Result<(), String>>;

/// What this thread knows about the instances that it can't serve.
#[derive(Default)]
pub(super) struct Ability {
    /// Instances that could not be served, or that need a bind probe first.
    pub(super) probes: BindProbes,
    /// See [`Machine`]. Kept up to date only while an IPv4 VIP is shared.
    pub(super) answers_arp_on: Option<String>,
    /// The last report named an instance that can't be served or is untested, or it is outdated. It is
    /// then renewed at every tick, so that a repair is noticed soon.
    pub(super) has_doubts: bool,
    /// The configuration that was last checked for obstacles. `None` until a configuration is
    /// known.
    checked_config: Option<Arc<Config>>,
    /// VIPs that other nodes' fences drop, each with a message for the operator.
    fenced: BTreeMap<Zoned, Problem>,
    /// VIPs that are this machine's own addresses as well.
    own_vips: BTreeSet<IpAddr>,
}

impl Ability {
    pub(super) fn has_checked(&self, config: &Arc<Config>) -> bool {
        self.checked_config.as_ref().is_some_and(|checked| Arc::ptr_eq(checked, config))
    }
}

impl KernelThread {
    /// The bindings that are missing from the kernel. Returns all bindings if any interface has no
    /// fence.
    pub(super) async fn missing(&mut self, bindings: &[Binding]) -> anyhow::Result<Vec<Binding>> {
        let fence = self.kernel.fence.as_ref().map(Fence::unguarded).transpose();
        if !fence.is_ok_and(|unguarded| unguarded.is_none_or(|some| some.is_empty())) {
            return Ok(bindings.to_vec());
        }
        Ok(missing(bindings, &self.kernel.read().await?))
    }

    /// Reports why these bindings failed, and surrenders their leases to other directors.
    pub(super) fn give_up<'a>(&mut self, lost: impl IntoIterator<Item = (&'a Binding, &'a str)>) {
        let mut lost = lost.into_iter().peekable();
        if lost.peek().is_none() {
            return;
        }
        let state = self.inputs.desired.borrow().state.clone();
        let homes = instances_of(&state.config, &self.inputs.name);
        let now = boot_now();
        let mut groups = BTreeSet::new();
        for (binding, why) in lost {
            if let Some(name) = homes.get(&binding.vip()) {
                self.ability.probes.handle_lease_failure(name, &state.config, why, now);
            }
            groups.insert(binding.group);
        }
        self.report_eligibility();
        self.surrender(groups);
    }

    pub(super) fn surrender(&self, groups: BTreeSet<GroupId>) {
        for group in groups {
            self.order(Order::Surrender(group, Cause::Unserviceable));
        }
    }

    /// Reports that this director can't serve any instance, except those with an open lease here.
    /// Called when unbinding fails and there is no BPF fence. Without the fence, only unbinding can
    /// stop an address's traffic.
    pub(super) fn decline(&mut self, desired: &Desired, why: &str) {
        let config = &desired.state.config;
        let groups = desired.state.groups.iter();
        for (name, _) in groups.filter(|(_, group)| !desired.open.contains_key(group)) {
            self.ability.probes.handle_lease_failure(name, config, why, boot_now());
        }
        self.report_eligibility();
    }

    /// Records the VIPs that another node's fence blocks on this machine, and surrenders the leases
    /// of these VIPs.
    pub(super) fn handle_fenced(&mut self, fenced: BTreeMap<Zoned, Problem>) {
        let added = fenced.iter().filter(|(vip, _)| !self.ability.fenced.contains_key(vip));
        for why in added.map(|(_, why)| why).collect::<BTreeSet<_>>() {
            tracing::error!("{why}");
        }
        if fenced.is_empty() && self.ability.fenced.is_empty() {
            return;
        }
        self.ability.fenced = fenced;
        self.report_eligibility();
        let lost = {
            let desired = self.inputs.desired.borrow();
            let lost = desired
                .bindings()
                .filter(|binding| self.ability.fenced.contains_key(&binding.vip()));
            lost.map(|binding| binding.group).collect()
        };
        self.surrender(lost);
    }

    /// Reads the links, and reports which are up. Returns whether any link has changed.
    pub(super) async fn reread_links(&mut self) -> anyhow::Result<bool> {
        let links = links::list(self.kernel.addresses.handle()).await?;
        wake::if_changed(&self.inputs.interfaces, links.clone());
        let up: BTreeSet<String> =
            links.iter().filter(|(_, link)| link.up).map(|(name, _)| name.clone()).collect();
        let alone = links.iter().filter(|(_, link)| !link.has_neighbours);
        let alone: BTreeSet<String> = alone.map(|(name, _)| name.clone()).collect();
        self.inputs.report.send(Fact::Interfaces { up, without_neighbours: alone });
        self.inputs.pace.handle_links(&links);
        let changed_links = changed(&self.links, &links);
        if !changed_links.is_empty() {
            let concerns = |instance: &Instance| {
                let macvlan = Macvlan::of(instance, &self.inputs.name);
                macvlan.is_some_and(|macvlan| changed_links.contains(&macvlan.name))
                    || !interfaces(instance, &self.inputs.name).is_disjoint(&changed_links)
            };
            self.ability.probes.handle_change(concerns, boot_now());
        }
        // Neighbours on a link that came back may have missed our announcements.
        let unheard = to_reannounce(&self.links, &links);
        self.reannounce(|binding| unheard.contains(&binding.interface));
        Ok(std::mem::replace(&mut self.links, links) != self.links)
    }

    /// Sends the leader this machine's own addresses, and the instances that this director can't
    /// serve.
    pub(super) fn report_eligibility(&mut self) {
        let (state, is_known) = {
            let desired = self.inputs.desired.borrow();
            (desired.state.clone(), desired.serial > 0)
        };
        let config = &state.config;
        let now = boot_now();
        let before =
            std::mem::replace(&mut self.ability.checked_config, is_known.then(|| config.clone()));
        // Bind probes need the BPF fence. Without it, the probed addresses would reply to clients.
        if is_known && before.is_none() && self.kernel.fence.is_some() {
            self.ability.probes.handle_start(config, now);
        }
        self.reconcile_arp_ignore(&state);
        let theirs = self.links.iter().filter(|(_, link)| !link.ours);
        let machine = Machine {
            name: &self.inputs.name,
            interfaces: &theirs.map(|(name, _)| name.as_str()).collect(),
            refuses_ipv6: &sysctl::refuses_ipv6,
            answers_arp_on: self.ability.answers_arp_on.as_deref(),
            fenced: &self.ability.fenced,
        };
        let mut unable = obstacles(config, &machine);
        self.ability.probes.handle_groups(&state.groups);
        self.ability.probes.handle_config(config, now);
        // Read the latest state, because `Desired` is not updated when another director's lease
        // changes.
        let newest = self.inputs.state.borrow().clone();
        let is_unheld = |name: &str| {
            let lease = newest.groups.get(name).and_then(|group| newest.leases.get(group));
            let both = newest.config.instances.get(name).zip(lease);
            let is_free =
                |group| newest.leases.get(group).is_some_and(|lease| lease.holder.is_none());
            newest.shares.get(name).is_some_and(|all| all.values().all(is_free))
                || both.is_some_and(|(instance, lease)| {
                    lease.holder.is_none() && !is_left_to_others(instance, lease)
                })
        };
        self.ability.probes.handle_unheld(is_unheld, now);
        let is_served = |group: &GroupId| self.serving.step(*group) == Some(Step::Serving);
        for (name, _) in state.groups.iter().filter(|(_, group)| is_served(group)) {
            self.ability.probes.handle_served(name);
        }
        let untried = &self.ability.probes.unprobed() | &self.uncleared(config);
        for (name, why) in self.ability.probes.list() {
            unable.entry(name.clone()).or_insert_with(|| why.into());
        }
        let own = self.kernel.own().iter().copied();
        let (vips, non_vips): (Vec<IpAddr>, Vec<IpAddr>) = {
            let desired = self.inputs.desired.borrow();
            own.partition(|address| desired.owned.range(in_any_zone(*address)).next().is_some())
        };
        for address in vips.iter().filter(|vip| !self.ability.own_vips.contains(vip)) {
            tracing::error!(
                "{address} is both a VIP and this host's own address, so its traffic is \
                 blocked here while another director holds the VIP; remove the address from the \
                 configuration or from this host"
            );
        }
        self.ability.own_vips = vips.iter().copied().collect();
        let own_addresses = vips.into_iter().chain(non_vips).take(OWN_ADDRESSES_MAX).collect();
        let never_held = config.never_held_by(&self.inputs.name);
        self.ability.has_doubts =
            unable.keys().chain(&untried).any(|name| !never_held.contains(name.as_str()));
        self.inputs.report.send(Fact::Binding {
            failures: unable,
            untested: untried,
            own_addresses,
        });
    }

    /// Runs the bind probes that are due: binds the VIPs behind the closed fence, then unbinds
    /// them.
    pub(super) async fn run_bind_probes(&mut self) -> anyhow::Result<()> {
        let config = self.inputs.desired.borrow().state.config.clone();
        let now = boot_now();
        let never_held = config.never_held_by(&self.inputs.name);
        let can_try = |name: &String| {
            !never_held.contains(&**name)
                && config.instances.get(name).is_some_and(|instance| {
                    interfaces(instance, &self.inputs.name)
                        .iter()
                        .all(|interface| self.links.contains_key(interface))
                        && !self.is_kept_off_wire(instance)
                })
        };
        let (due, later): (Vec<String>, Vec<String>) =
            self.ability.probes.due(now).into_iter().partition(can_try);
        for name in later {
            self.ability.probes.postpone(&name, now);
        }
        if due.is_empty() {
            return Ok(());
        }
        let mut outcomes = self.probe_bind(&due).await?;
        for name in due {
            let Some(outcome) = outcomes.remove(&name) else {
                self.ability.probes.postpone(&name, now);
                continue;
            };
            match &outcome {
                Ok(()) => tracing::info!("bind probe passed: this director can serve {name}"),
                Err(why) if self.ability.probes.why(&name) == Some(why) => {}
                Err(why) => {
                    tracing::info!("bind probe failed: this director can't serve {name} yet: {why}")
                }
            }
            self.ability.probes.handle_probe(&name, &config, outcome, boot_now());
        }
        self.audit().await
    }

    /// Binds the VIPs of the instances in `names`, and returns the result for each instance.
    ///
    /// An instance is left out of the result if its lease is open but an address is not bound yet.
    /// The result is empty if the fence was already updated for a desired state that this thread
    /// has not seen.
    async fn probe_bind(&mut self, names: &[String]) -> anyhow::Result<Outcomes> {
        let desired = self.inputs.desired.borrow().clone();
        let state = &desired.state;
        if self.kernel.fence.is_none() {
            // Without the fence, a probed VIP would reply to clients. Use the result of the last
            // pass instead of a probe.
            let why = "addresses can't be bound or unbound";
            let outcome = if self.serving.needs_pass() { Err(why.to_owned()) } else { Ok(()) };
            return Ok(names.iter().map(|name| (name.clone(), outcome.clone())).collect());
        }
        let retiring: BTreeSet<IpAddr> =
            state.retiring.iter().map(|entry| entry.vip.address).collect();
        let mut tried = Vec::new();
        let untried = self.ability.probes.unprobed();
        for name in names {
            let instance = state.config.instances.get(name);
            let Some((instance, group)) = instance.zip(state.groups.get(name)) else { continue };
            // If an instance yields to a foreign master and has no holder, its VIPs are not fenced.
            // Such VIPs can't be probed.
            if state.leases.get(group).is_some_and(|lease| is_left_to_others(instance, lease)) {
                continue;
            }
            // A new macvlan sends packets when it comes up. These would divert the traffic for the
            // virtual MAC address from the holder, so the probe binds on the parent interface.
            let macvlan = Macvlan::of(instance, &self.inputs.name);
            let macvlan = if desired.open.contains_key(group) { macvlan.as_ref() } else { None };
            let vips = instance.vips().filter(|vip| !retiring.contains(&vip.address));
            // A routing daemon would announce the probed address, and draw clients to the closed
            // fence. So routed VIPs are probed only after a failure.
            let is_due = |binding: &Binding| !(untried.contains(name) && self.is_routed(binding));
            let all = bindings(instance, macvlan, &self.inputs.name, *group, vips);
            tried.extend(all.into_iter().filter(is_due));
        }
        // Skip new addresses of open leases: `pass` binds them once their services are programmed.
        let left_out = |binding: &Binding| {
            desired.open.contains_key(&binding.group)
                && !self.serving.bound().contains(&binding.vip())
        };
        let closed = tried.iter().filter(|binding| !desired.open.contains_key(&binding.group));
        let all = desired.bindings().chain(closed).filter(|binding| !left_out(binding));
        let all: Vec<Binding> =
            all.filter(|binding| !self.is_shared_on_wire(state, binding)).cloned().collect();
        let homes = instances_of(&state.config, &self.inputs.name);
        let home = |binding: &Binding| homes.get(&binding.vip()).copied();
        let waiting: BTreeSet<&str> =
            tried.iter().filter(|binding| left_out(binding)).filter_map(home).collect();
        let mut outcomes: Outcomes = names.iter().map(|name| (name.clone(), Ok(()))).collect();
        match self.kernel.reconcile(&all, &desired.owned, self.valid_lifetime()).await {
            Ok(_) => {}
            Err(DataplaneError::Unfenced { .. }) => outcomes.clear(),
            Err(error) => {
                let missing = self.missing(&tried).await?;
                let failed = missing.iter().filter_map(home);
                outcomes.extend(failed.map(|name| (name.to_owned(), Err(error.to_string()))));
            }
        }
        outcomes.retain(|name, _| !waiting.contains(name.as_str()));
        Ok(outcomes)
    }
}

/// The interfaces that an instance uses at the director `name`, not counting its macvlan.
fn interfaces(instance: &Instance, name: &str) -> BTreeSet<String> {
    let own = instance.vips().map(|vip| instance.interface_of(vip, name).to_owned());
    own.chain([instance.interface_at(name).to_owned()]).collect()
}
