//! The kernel thread: binds, announces and unbinds the VIPs, as [`Serving`] decides.
//!
//! A move makes kernel calls only for its own groups. Audits compare the whole desired state with the
//! kernel's, so a missed event does no lasting harm. A slow pass is safe, because only the fence
//! decides which VIPs carry traffic, and this thread never opens the fence.

mod ability;
mod address_conflicts;
mod claims;
mod clearance;
pub mod lifetime;
mod neighbours;
mod own_connections;
mod pass;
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
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::fence::Fence;
use leasehold_dataplane::host::links::Link;
use leasehold_dataplane::link::pace::{Backlog, Pace};
use leasehold_dataplane::plan::Announcements;
use leasehold_dataplane::{DataplaneError, Kernel, Sources, Watch};
use leasehold_model::{Epoch, GroupId, NodeId, Zoned};
use leasehold_node_core::host::other_clusters::Clearance;
use leasehold_node_core::host::serving::Serving;
use leasehold_node_core::host::tickles::ByVip;
use leasehold_node_core::host::yielding::ClaimedVips;
use leasehold_node_core::lease::member::{Desired, OpenLeases};
use leasehold_node_core::lease::report::Fact;
use leasehold_node_core::placement::timers::SCAN_INTERVAL;
use leasehold_node_lease::holding::Order;
use leasehold_node_lease::{Outages, ReportSender};
use leasehold_raft::lease::Timing;
use leasehold_raft::state::State;
use tokio::sync::{mpsc, watch};

use crate::member::events::Reporter;
use crate::support::thread::die;
use crate::support::timer::Ticker;
use crate::support::wake;
use ability::Ability;
use address_conflicts::AddressConflicts;
use claims::Claims;
use neighbours::Announcement;
use own_connections::OwnConnections;
use pending_work::PendingWork;
use repairs::FenceRepairs;
use routing::Router;
use takeover_checks::TakeoverChecks;
use transit::Transit;

/// How often lifetimes are renewed, and the links, the fence and the routes are checked.
const TICK: Duration = Duration::from_secs(1);

/// The thread's settings and channels.
pub(crate) struct Inputs {
    pub(crate) node: NodeId,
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
    /// See [`Serving::taken_epoch`].
    pub(crate) taken: watch::Sender<BTreeMap<GroupId, Epoch>>,
    /// The VIPs that another program on this machine has bound.
    pub(crate) claims: watch::Sender<ClaimedVips>,
    /// The connections of VIPs that have left, for the next holder to tickle.
    pub(crate) stranded: mpsc::Sender<ByVip>,
    pub(crate) interfaces: watch::Sender<BTreeMap<String, Link>>,
    /// The initial timing. The thread replaces it when the log sets another.
    pub(crate) timing: Timing,
    pub(crate) sources: Sources,
    pub(crate) pace: Pace,
    pub(crate) reporter: Reporter,
    pub(crate) outages: Outages,
}

/// Runs until the lease thread ends.
pub(crate) async fn run(inputs: Inputs) {
    let thread = KernelThread::open(inputs);
    let mut thread =
        thread.unwrap_or_else(|error| die(&format!("can't open a netlink socket: {error}")));
    if let Err(error) = thread.run().await {
        die(&format!("can't manage the kernel's addresses: {error:#}"));
    }
    thread.finish_resets().await;
    if let Err(error) = thread.leave_in_transit().await {
        tracing::warn!(
            %error,
            "the VIPs stay blocked here; run `leasehold remove-fence` to unblock them"
        );
    }
}

struct KernelThread {
    inputs: Inputs,
    serving: Serving,
    kernel: Kernel,
    router: Router,
    /// The interfaces as they were last seen.
    links: BTreeMap<String, Link>,
    /// The routed VIPs that get a short lifetime, so that their route ends with the lease: see
    /// [`routed`].
    short_lived: BTreeSet<Zoned>,
    announcements: Announcements,
    /// The announcements that are due, and wait for the pace.
    backlog: Backlog<Announcement>,
    transit: Transit,
    claims: Claims,
    ability: Ability,
    repairs: FenceRepairs,
    checks: TakeoverChecks,
    conflicts: AddressConflicts,
    connections: OwnConnections,
}

impl KernelThread {
    /// Must be called on the kernel thread, inside its tokio runtime.
    fn open(mut inputs: Inputs) -> Result<Self, DataplaneError> {
        let mut kernel = Kernel::open(inputs.fence.take())?;
        kernel.sources = inputs.sources.clone();
        Ok(Self {
            serving: Serving::new(),
            router: Router::open(&kernel.addresses)?,
            kernel,
            links: BTreeMap::new(),
            short_lived: BTreeSet::new(),
            announcements: Announcements::default(),
            backlog: Backlog::default(),
            transit: Transit::default(),
            claims: Claims::new(inputs.claims.clone()),
            ability: Ability::default(),
            repairs: FenceRepairs::default(),
            checks: TakeoverChecks::new(inputs.desired.clone(), inputs.pin_dir.take()),
            conflicts: AddressConflicts::new(
                inputs.desired.clone(),
                inputs.report.clone(),
                inputs.pace.clone(),
            ),
            connections: OwnConnections::default(),
            inputs,
        })
    }

    async fn run(&mut self) -> anyhow::Result<()> {
        let mut changes = Watch::open()?;
        let mut tick = Ticker::new(TICK);
        let mut brief = tokio::time::Instant::now();
        let mut scan = Ticker::new(SCAN_INTERVAL);
        let mut pending = PendingWork::default();
        self.send_first_reports().await?;
        loop {
            let announce = self.announcements.poll_timeout();
            let due = self.serving.poll_timeout();
            tokio::select! {
                biased;
                // Before all other work: an address whose lifetime is not refreshed expires.
                () = tokio::time::sleep_until(brief), if !self.short_lived.is_empty() => {
                    self.refresh_short_lived().await;
                    // Count from the end of the refresh, or slow refreshes would starve other work.
                    brief = tokio::time::Instant::now() + self.short_lifetime() / routed::REFRESHES;
                }
                () = tick.tick() => {
                    if self.update_timing() {
                        brief = tokio::time::Instant::now();
                    }
                    self.handle_tick().await?;
                    self.refresh_in_slices().await?;
                }
                changed = self.inputs.desired.changed() => {
                    if changed.is_err() { return Ok(()) }
                    self.handle_change().await?;
                }
                changed = self.inputs.services_ready.changed(), if due.is_some() => {
                    if changed.is_err() { return Ok(()) }
                    self.handle_change().await?;
                }
                () = wake::at_boot(due) => self.handle_change().await?,
                Ok(()) = self.inputs.clearance.changed() => self.audit().await?,
                changed = renewed(&mut self.inputs.open) => {
                    if changed.is_err() { return Ok(()) }
                    self.refresh_all().await;
                }
                event = changes.next() => {
                    pending.handle_event(event, |address| self.kernel.has_address(address));
                }
                () = tokio::task::yield_now(), if pending.audit || self.repairs.is_attaching => {
                    if std::mem::take(&mut pending).reread_links {
                        self.reread_links().await?;
                    }
                    self.audit().await?;
                }
                () = wake::at_boot(self.ability.probes.poll_timeout()) => {
                    self.run_bind_probes().await?;
                }
                () = scan.tick() => {
                    self.checks.scan_for_other_fences();
                    self.conflicts.probe_next(&self.links);
                }
                Some(fenced) = self.checks.fenced() => self.handle_fenced(fenced),
                Some(name) = self.inputs.reannounce.recv() => self.reannounce_instance(&name),
                () = wake::at_boot(announce) => self.announce_due().await,
                () = wake::at_boot(self.backlog.poll_timeout()) => self.announce_backlog().await,
                Some(found) = self.connections.job_ended() => self.reset_connections(found),
                Ok(()) = self.inputs.state.changed(), if self.connections.awaits_holders() => {
                    self.find_stranded_connections();
                }
            }
        }
    }

    async fn send_first_reports(&mut self) -> anyhow::Result<()> {
        // Report unprobed instances before the interfaces, or this node could preempt their
        // holders.
        self.report_eligibility();
        self.reread_links().await?;
        let report = self.inputs.report.clone();
        // May block: the test for IPVS runs `modprobe`.
        tokio::task::spawn_blocking(move || {
            report.send(Fact::HasIpvs(leasehold_dataplane::host::ipvs_module::is_available()));
        });
        Ok(())
    }

    /// Follows the desired state, the services and the timers of [`Serving`].
    async fn handle_change(&mut self) -> anyhow::Result<()> {
        self.update_serving();
        if self.serving.needs_pass() {
            self.pass().await?;
        } else {
            wake::if_changed(&self.inputs.programmed, self.serving.desired().serial);
        }
        if !self.ability.has_checked(&self.serving.desired().state.config) {
            self.report_eligibility();
        }
        Ok(())
    }

    /// Polls, because events can be missed, and removing a tcx link or a route causes none. Even a
    /// pass without groups checks the fence and the routes.
    async fn handle_tick(&mut self) -> anyhow::Result<()> {
        let links_changed = self.reread_links().await?;
        self.report_erased_marks();
        self.update_serving();
        let is_due = self.serving.handle_tick();
        if is_due || links_changed || self.ability.has_doubts || self.audits_always() {
            self.audit().await?;
        } else {
            self.pass().await?;
        }
        let refused = self.router.check_refused(self.serving.desired(), &self.inputs.name).await;
        if let Some(reasons) = refused {
            self.inputs.report.send(Fact::RefusedRoutes(reasons));
        }
        Ok(())
    }

    /// Compares everything with the kernel's state, and updates this node's report.
    async fn audit(&mut self) -> anyhow::Result<()> {
        self.update_serving();
        self.serving.request_audit();
        self.pass().await?;
        self.report_eligibility();
        Ok(())
    }

    fn order(&self, order: Order) {
        // If the queue is full, the next pass repeats the order.
        let _ = self.inputs.orders.try_send(order);
    }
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
