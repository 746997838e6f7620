//! The kernel thread: reconciles addresses with the desired state, and announces them.
//!
//! The thread is level-triggered: every pass compares the desired with the actual state, so a
//! missed event does no harm. A slow pass is safe, because only the fence decides which VIPs carry
//! traffic, and this thread never opens the fence.

mod ability;
mod address_conflicts;
mod claims;
mod clearance;
mod hold;
pub(crate) mod lifetime;
mod neighbours;
mod pending_work;
mod refresh;
mod repairs;
mod routed;
mod routing;
mod shared;
mod subnet_routes;
mod takeover_checks;
mod transit;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::fence::{Fence, boot_now};
use leasehold_dataplane::links::Link;
use leasehold_dataplane::plan::{Announcements, Binding};
use leasehold_dataplane::{DataplaneError, Kernel, Sources, Watch};
use leasehold_model::{Config, Epoch, GroupId, Zoned};
use leasehold_node_core::displacements::Displacements;
use leasehold_node_core::member::{Desired, OpenLeases, places};
use leasehold_node_core::other_clusters::Clearance;
use leasehold_node_core::report::{BindProbes, Fact};
use leasehold_node_core::timers::SCAN_INTERVAL;
use leasehold_node_lease::ReportSender;
use leasehold_node_lease::holding::Order;
use leasehold_raft::lease::Timing;
use leasehold_raft::state::State;
use tokio::sync::{mpsc, watch};

use crate::member::events::Reporter;
use crate::support::thread::die;
use crate::support::wake;
use address_conflicts::AddressConflicts;
use claims::Claims;
use hold::Hold;
use neighbours::{announced, taken};
use pending_work::PendingWork;
use routing::Router;
use takeover_checks::TakeoverChecks;
use transit::JustUnbound;

const REFRESH_EVERY: Duration = Duration::from_secs(1);

/// The thread's settings and channels.
pub(crate) struct Inputs {
    /// This director's name in the configuration.
    pub(crate) name: String,
    pub(crate) state: watch::Receiver<Arc<State>>,
    pub(crate) desired: watch::Receiver<Desired>,
    pub(crate) programmed: watch::Sender<u64>,
    pub(crate) report: ReportSender,
    pub(crate) orders: mpsc::Sender<Order>,
    pub(crate) fence: Option<Fence>,
    /// The directory where the fence is pinned.
    pub(crate) pin_dir: Option<PathBuf>,
    /// The leases' deadlines. Present only with `--fence address-lifetime`.
    pub(crate) open: Option<watch::Receiver<OpenLeases>>,
    /// The last serial of `desired` for which programming the services has succeeded or failed.
    pub(crate) services_ready: watch::Receiver<u64>,
    pub(crate) clearance: watch::Receiver<Clearance>,
    /// Instances to announce again, because neighbours may have learned another router's MAC.
    pub(crate) reannounce: mpsc::Receiver<String>,
    /// The groups that may have addresses on an interface here.
    pub(crate) bound: watch::Sender<BTreeSet<GroupId>>,
    /// The VIPs that another program on this machine has bound.
    pub(crate) claims: watch::Sender<BTreeSet<IpAddr>>,
    /// The initial timing, used until the log sets another.
    pub(crate) timing: Timing,
    pub(crate) sources: Sources,
    pub(crate) reporter: Reporter,
}

/// Runs until the lease thread ends.
pub(crate) async fn run(inputs: Inputs) {
    let thread = KernelThread::open(inputs);
    let mut thread =
        thread.unwrap_or_else(|error| die(&format!("can't open a netlink socket: {error}")));
    if let Err(error) = thread.run().await {
        die(&format!("can't manage the kernel's addresses: {error:#}"));
    }
    if let Err(error) = thread.leave_in_transit().await {
        tracing::warn!(
            %error,
            "the VIPs stay blocked here; run `leasehold close --all` to unblock them"
        );
    }
}

struct KernelThread {
    name: String,
    kernel: Kernel,
    router: Router,
    timing: Timing,
    /// The routed VIPs that get a short lifetime, so that their route ends with the lease: see
    /// [`routed`].
    short_lived: BTreeSet<Zoned>,
    state: watch::Receiver<Arc<State>>,
    desired: watch::Receiver<Desired>,
    programmed: watch::Sender<u64>,
    report: ReportSender,
    orders: mpsc::Sender<Order>,
    open: Option<watch::Receiver<OpenLeases>>,
    services_ready: watch::Receiver<u64>,
    clearance: watch::Receiver<Clearance>,
    reannounce: mpsc::Receiver<String>,
    bound_groups: watch::Sender<BTreeSet<GroupId>>,
    claims: Claims,
    /// The VIPs that the last pass left bound.
    bound: BTreeSet<Zoned>,
    just_unbound: JustUnbound,
    /// The leases that were open in the last pass.
    taken: BTreeMap<GroupId, Epoch>,
    /// The desired state of the last pass, if that pass applied it completely.
    applied: Option<Desired>,
    /// The new addresses that wait for their services.
    hold: Option<Hold>,
    announcements: Announcements,
    /// Instances that could not be served, or that need a bind probe first.
    probes: BindProbes,
    /// The configuration that was last checked for obstacles. `None` until a configuration is
    /// known.
    checked_config: Option<Arc<Config>>,
    /// The interfaces as they were last seen.
    links: BTreeMap<String, Link>,
    /// See [`Machine`](leasehold_node_core::report::Machine). Kept up to date only while an IPv4 VIP is shared.
    answers_arp_on: Option<String>,
    /// The indices of the interfaces that had the fence after the last pass.
    guarded: BTreeSet<u32>,
    /// The last pass ran out of time before it had attached the fence to all interfaces.
    is_attaching: bool,
    displacements: Displacements,
    /// VIPs that other nodes' fences drop, each with a message for the operator.
    fenced: BTreeMap<Zoned, String>,
    /// VIPs that are this machine's own addresses as well.
    own_vips: BTreeSet<IpAddr>,
    checks: TakeoverChecks,
    conflicts: AddressConflicts,
    reporter: Reporter,
}

impl KernelThread {
    /// Must be called on the kernel thread, inside its tokio runtime.
    fn open(inputs: Inputs) -> Result<Self, DataplaneError> {
        let Inputs { desired, programmed, report, orders, .. } = inputs;
        let Inputs { name, pin_dir, open, services_ready, reannounce, bound, claims, .. } = inputs;
        let mut kernel = Kernel::open(inputs.fence)?;
        kernel.sources = inputs.sources;
        let router = Router::open(&kernel.addresses)?;
        Ok(Self {
            name,
            kernel,
            router,
            timing: inputs.timing,
            short_lived: BTreeSet::new(),
            conflicts: AddressConflicts::new(desired.clone(), report.clone()),
            checks: TakeoverChecks::new(desired.clone(), pin_dir),
            state: inputs.state,
            desired,
            programmed,
            report,
            orders,
            open,
            services_ready,
            clearance: inputs.clearance,
            reannounce,
            bound_groups: bound,
            claims: Claims::new(claims),
            bound: BTreeSet::new(),
            just_unbound: JustUnbound::default(),
            taken: BTreeMap::new(),
            applied: None,
            hold: None,
            announcements: Announcements::default(),
            probes: BindProbes::default(),
            checked_config: None,
            links: BTreeMap::new(),
            answers_arp_on: None,
            guarded: BTreeSet::new(),
            is_attaching: false,
            displacements: Displacements::default(),
            fenced: BTreeMap::new(),
            own_vips: BTreeSet::new(),
            reporter: inputs.reporter,
        })
    }

    async fn run(&mut self) -> anyhow::Result<()> {
        let mut changes = Watch::open()?;
        let mut refresh = tokio::time::interval(REFRESH_EVERY);
        refresh.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut brief = tokio::time::Instant::now();
        let mut scan = tokio::time::interval(SCAN_INTERVAL);
        scan.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut pending = PendingWork::default();
        // Report unprobed instances before the interfaces, or this node could preempt their
        // holders.
        self.report_eligibility();
        self.report_interfaces().await?;
        let report = self.report.clone();
        // May block: the test for IPVS runs `modprobe`.
        tokio::task::spawn_blocking(move || {
            report.send(Fact::HasIpvs(leasehold_dataplane::ipvs::is_available()));
        });
        loop {
            let (announce, held) =
                (self.announcements.poll_timeout(), self.hold.as_ref().map(|hold| hold.until));
            tokio::select! {
                biased;
                // Before all other work: an address whose lifetime is not refreshed expires.
                () = tokio::time::sleep_until(brief), if !self.short_lived.is_empty() => {
                    self.refresh(&self.short_lived).await;
                    // Count from the end of the refresh, or slow refreshes would starve other work.
                    brief = tokio::time::Instant::now() + self.short_lifetime() / routed::REFRESHES;
                }
                _ = refresh.tick() => {
                    if self.update_timing() {
                        brief = tokio::time::Instant::now();
                    }
                    // Poll, because events can be missed, and removing a tcx link causes no event.
                    self.reconcile_and_report(true).await?;
                    self.refresh_in_slices().await?;
                }
                changed = self.desired.changed() => {
                    if changed.is_err() { return Ok(()) }
                    self.handle_desired().await?;
                }
                changed = self.services_ready.changed(), if held.is_some() => {
                    if changed.is_err() { return Ok(()) }
                    self.pass().await?;
                }
                () = wake::at(held) => self.pass().await?,
                Ok(()) = self.clearance.changed() => self.reconcile_and_report(false).await?,
                () = wake::at(self.just_unbound.poll_timeout()) => self.pass().await?,
                changed = renewed(&mut self.open) => {
                    if changed.is_err() { return Ok(()) }
                    self.refresh(&self.bound).await;
                }
                event = changes.next() => {
                    pending.reconcile |= self.claims.is_released_by(&event);
                    let owned = |address: &IpAddr| is_among(&self.desired.borrow().owned, address);
                    pending.handle_event(event, &self.bound, owned);
                }
                () = tokio::task::yield_now(), if pending.reconcile || self.is_attaching => {
                    let links = std::mem::take(&mut pending).reread_links;
                    self.reconcile_and_report(links).await?;
                }
                () = wake::at_boot(self.probes.poll_timeout()) => self.run_bind_probes().await?,
                _ = scan.tick() => {
                    self.checks.scan_for_other_fences();
                    self.conflicts.probe_next(&self.links);
                }
                Some(fenced) = self.checks.fenced() => self.handle_fenced(fenced),
                Some(name) = self.reannounce.recv() => self.reannounce_instance(&name),
                () = wake::at_boot(announce) => self.announce_due().await,
            }
        }
    }

    /// Reconciles, and updates this node's report. If `links` is set, rereads the interfaces first.
    async fn reconcile_and_report(&mut self, links: bool) -> anyhow::Result<()> {
        let unheard = if links { self.report_interfaces().await? } else { BTreeSet::new() };
        self.pass().await?;
        self.report_eligibility();
        // Neighbours on a link that came back may have missed our announcements.
        let desired = self.desired.borrow().clone();
        let stale: Vec<_> = desired
            .bindings
            .iter()
            .filter(|binding| unheard.contains(&binding.interface))
            .collect();
        self.announcements
            .handle_reannounce(&announced(&desired.state, &self.name, &stale), boot_now());
        Ok(())
    }

    /// Another router has advertised this instance: schedules new announcements of its VIPs.
    fn reannounce_instance(&mut self, name: &str) {
        let desired = self.desired.borrow().clone();
        let Some(instance) = desired.state.config.instances.get(name) else { return };
        let theirs: BTreeSet<Zoned> = places(instance, &self.name).map(|(_, vip)| vip).collect();
        let stale: Vec<_> =
            desired.bindings.iter().filter(|binding| theirs.contains(&binding.vip())).collect();
        self.announcements
            .handle_reannounce(&announced(&desired.state, &self.name, &stale), boot_now());
    }

    async fn announce_due(&mut self) {
        let Desired { bindings, open, .. } = self.desired.borrow().clone();
        // Without the BPF fence nothing drops a late announcement, so check the deadline here.
        let lasting = self.lifetimes(&bindings, &open);
        let held: BTreeMap<Zoned, &Binding> = bindings
            .iter()
            .filter(|binding| {
                lasting.contains_key(&binding.group) && self.bound.contains(&binding.vip())
            })
            .map(|binding| (binding.vip(), binding))
            .collect();
        let due = self.announcements.take_due(&held.keys().copied().collect(), boot_now());
        let due: Vec<Binding> = due.iter().map(|vip| held[vip].clone()).collect();
        self.announce(&due).await;
    }

    /// Handles a new desired state. Skips the reconcile pass if only virtual servers changed. The
    /// pass does run if a VIP awaits removal from the fence, because only a pass can confirm that
    /// the VIP is unbound.
    async fn handle_desired(&mut self) -> anyhow::Result<()> {
        let serial = {
            let desired = self.desired.borrow_and_update();
            let seen =
                |done: &Desired| done.serial >= desired.awaited && done.has_same_bindings(&desired);
            self.applied.as_ref().is_some_and(seen).then_some(desired.serial)
        };
        match serial {
            Some(serial) => drop(self.programmed.send_replace(serial)),
            None => self.pass().await?,
        }
        let judged = self.checked_config.as_ref().map(Arc::as_ptr);
        if judged != Some(Arc::as_ptr(&self.desired.borrow().state.config)) {
            self.report_eligibility();
        }
        Ok(())
    }

    async fn pass(&mut self) -> anyhow::Result<()> {
        let whole = self.desired.borrow_and_update().clone();
        self.applied = None;
        let mut desired = whole.clone();
        // Publish the groups before binding: a lease may end while this pass is running.
        let wanted: BTreeSet<GroupId> =
            desired.bindings.iter().map(|binding| binding.group).collect();
        self.bound_groups.send_if_modified(|groups| {
            let before = groups.len();
            groups.extend(&wanted);
            groups.len() != before
        });
        self.refuse_shared_on_wire(&mut desired);
        self.withhold_uncleared(&mut desired);
        self.hold_back(&mut desired);
        self.claims.exclude_claimed(&mut desired, &self.kernel).await;
        self.router.withdraw(&whole.routing).await;
        // Create macvlans first, so that they have the fence before any address is bound to them.
        let failed = self.router.reconcile_macvlans(&whole.macvlans).await;
        let (stranded, usable): (Vec<Binding>, Vec<Binding>) = desired
            .bindings
            .into_iter()
            .partition(|binding| failed.contains_key(&binding.interface));
        desired.bindings = usable;
        self.give_up(stranded.iter().map(|binding| (binding, failed[&binding.interface].as_str())));
        let lifetimes = self.lifetimes(&desired.bindings, &desired.open);
        desired.bindings.retain(|binding| lifetimes.contains_key(&binding.group));
        let shortest = lifetimes.values().min().copied().unwrap_or(self.valid_lifetime());
        let bound = desired.bindings.iter().map(Binding::vip).collect();
        let before = std::mem::replace(&mut self.bound, bound);
        self.just_unbound.handle_pass(before.difference(&self.bound));
        let whole_done = desired.bindings.len() == whole.bindings.len();
        let was_attaching = std::mem::take(&mut self.is_attaching);
        let made = self.kernel.reconcile(&desired.bindings, &desired.owned, shortest).await;
        let whole_done = whole_done && made.is_ok();
        let added: Vec<Binding> = match made {
            Ok(report) => {
                if self.open.is_some() {
                    // An address that moved to another group must not keep the old lease's
                    // lifetime.
                    self.refresh(&self.bound).await;
                }
                self.programmed.send_replace(desired.serial);
                // Remove groups only on success: after a failure, old addresses may still be bound.
                self.bound_groups.send_if_modified(|groups| {
                    let before = groups.len();
                    groups.retain(|group| wanted.contains(group));
                    groups.len() != before
                });
                repairs::report_vip_repairs(&report, &before, &self.reporter);
                self.report_fence_repairs(&report.fence, was_attaching);
                self.reconcile_transit(&whole);
                let bound: BTreeSet<Zoned> = report.bound.into_iter().collect();
                taken(&desired, &bound, &self.taken)
            }
            // The fence already reflects a newer desired state, which will trigger another pass.
            Err(DataplaneError::Unfenced { address, .. }) => {
                tracing::debug!(%address, "not binding an address that was removed from the fence");
                return Ok(());
            }
            Err(error) => {
                self.handle_failure(&error, &whole, &mut desired.bindings).await?;
                // Announce all remaining bindings, since some of them may be new.
                std::mem::take(&mut desired.bindings)
            }
        };
        self.taken.clone_from(&whole.open);
        self.short_lived = routed::short_lived(&whole.bindings, |binding| self.is_routed(binding));
        self.announce_taken(added, &desired).await;
        self.router.add_missing(&whole.routing, &whole.bindings, &self.bound).await;
        self.applied = whole_done.then_some(whole);
        Ok(())
    }

    async fn announce_taken(&mut self, mut added: Vec<Binding>, desired: &Desired) {
        if added.is_empty() {
            return;
        }
        // A lease may have expired during binding, and only a BPF fence would drop its frames.
        let lasting = self.lifetimes(&added, &desired.open);
        added.retain(|binding| lasting.contains_key(&binding.group));
        self.announce(&added).await;
        let taken: Vec<_> = added.iter().collect();
        self.announcements.handle_taken(&announced(&desired.state, &self.name, &taken), boot_now());
        self.checks.begin(&added, &self.links);
        self.conflicts.probe(&added, &self.links);
    }

    /// After a failed reconcile: gives up the bindings that are missing, and keeps the rest.
    async fn handle_failure(
        &mut self,
        error: &DataplaneError,
        whole: &Desired,
        bindings: &mut Vec<Binding>,
    ) -> anyhow::Result<()> {
        let missing = self.missing(bindings).await?;
        tracing::error!(%error, missing = missing.len(), "could not update the bound VIPs");
        let why = error.to_string();
        self.give_up(missing.iter().map(|binding| (binding, why.as_str())));
        if self.open.is_some() && missing.is_empty() {
            self.decline(whole, &why);
        }
        let missing: BTreeSet<Zoned> = missing.iter().map(Binding::vip).collect();
        self.bound.retain(|vip| !missing.contains(vip));
        bindings.retain(|binding| !missing.contains(&binding.vip()));
        Ok(())
    }

    async fn announce(&self, bindings: &[Binding]) {
        if let Err(error) = self.kernel.announce(bindings).await {
            // Announcements are repeated anyway.
            tracing::warn!(%error, "could not announce VIPs to the network");
        }
    }

    fn order(&self, order: Order) {
        // If the queue is full, the next pass repeats the order.
        let _ = self.orders.try_send(order);
    }
}

/// Whether `vips` contains `address` in any zone. Address events don't name their link.
fn is_among(vips: &BTreeSet<Zoned>, address: &IpAddr) -> bool {
    let at = |zone| Zoned { address: *address, zone };
    vips.range(at(0)..=at(u32::MAX)).next().is_some()
}

/// Resolves when a lease's deadline changes. Never resolves with the BPF fence.
async fn renewed(
    leases: &mut Option<watch::Receiver<OpenLeases>>,
) -> Result<(), watch::error::RecvError> {
    match leases {
        Some(leases) => leases.changed().await,
        None => std::future::pending().await,
    }
}
