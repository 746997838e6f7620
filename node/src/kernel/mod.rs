//! The thread that makes the kernel's addresses what the lease thread wants, and announces them.
//!
//! It is driven by levels, never by events alone: every pass compares what should be with what is.
//! It may be slow, since the fence, which it never touches, decides what answers.

mod ability;
mod aftercare;
mod claims;
mod hold;
pub(crate) mod lifetime;
mod lookout;
mod neighbours;
mod obstacles;
mod refresh;
mod routing;
mod unable;
mod way_home;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::links::Link;
use leasehold_dataplane::plan::{Announcements, Binding};
use leasehold_dataplane::{DataplaneError, Kernel, Report, Sources, Watch};
use leasehold_model::{Config, Eligibility, Epoch, GroupId, Zoned};
use leasehold_node_core::member::{Desired, OpenLeases, places};
use leasehold_node_lease::holding::Order;
use leasehold_raft::state::State;
use tokio::sync::{mpsc, watch};

use crate::thread::die;
use crate::wake;
use aftercare::Aftercare;
use claims::Claims;
use hold::Hold;
use lookout::Lookout;
use neighbours::{announced, taken};
use routing::Router;
use unable::Unable;

/// An address outlives whoever renews it by the ttl and this, so it answers until its lease ends. An
/// interface that appears after the daemon's death has no fence, so this is short.
const BEYOND_TTL: Duration = Duration::from_secs(2);
const REFRESH_EVERY: Duration = Duration::from_secs(1);

/// Between two looks for fences of other nodes, of which no event tells.
const OTHERS_EVERY: Duration = Duration::from_secs(5);

/// What the thread hears and tells.
pub(crate) struct Inputs {
    /// As the configuration calls this director.
    pub(crate) name: String,
    pub(crate) state: watch::Receiver<Arc<State>>,
    pub(crate) desired: watch::Receiver<Desired>,
    pub(crate) programmed: watch::Sender<u64>,
    pub(crate) eligibility: watch::Sender<Eligibility>,
    pub(crate) orders: mpsc::Sender<Order>,
    /// Where this node's fence is pinned, if it has one.
    pub(crate) pin_dir: Option<PathBuf>,
    /// Where the addresses' lifetime is the fence: until when each lease is good.
    pub(crate) open: Option<watch::Receiver<OpenLeases>>,
    /// The serial of the wishes whose services are in the kernel, or can't be.
    pub(crate) services_ready: watch::Receiver<u64>,
    /// Instances whose neighbours may believe another.
    pub(crate) reannounce: mpsc::Receiver<String>,
    /// The groups that may have addresses on an interface here.
    pub(crate) bound: watch::Sender<BTreeSet<GroupId>>,
    /// The VIPs that another program on this machine has bound.
    pub(crate) claims: watch::Sender<BTreeSet<IpAddr>>,
    pub(crate) ttl: Duration,
    pub(crate) sources: Sources,
}

/// Runs until the lease thread ends.
pub(crate) async fn run(inputs: Inputs) {
    let thread = KernelThread::open(inputs);
    let thread = thread.unwrap_or_else(|error| die(&format!("no netlink: {error}")));
    if let Err(error) = thread.run().await {
        die(&format!("the kernel can't be driven: {error:#}"));
    }
}

struct KernelThread {
    name: String,
    kernel: Kernel,
    router: Router,
    valid_lifetime: Duration,
    state: watch::Receiver<Arc<State>>,
    desired: watch::Receiver<Desired>,
    programmed: watch::Sender<u64>,
    eligibility: watch::Sender<Eligibility>,
    orders: mpsc::Sender<Order>,
    open: Option<watch::Receiver<OpenLeases>>,
    services_ready: watch::Receiver<u64>,
    reannounce: mpsc::Receiver<String>,
    bound_groups: watch::Sender<BTreeSet<GroupId>>,
    claims: Claims,
    /// What the last pass left bound.
    bound: BTreeSet<Zoned>,
    /// The leases that it was for.
    taken: BTreeMap<GroupId, Epoch>,
    /// What the last pass was asked for, where it did all of it.
    carried_out: Option<Desired>,
    /// The new addresses that wait for their services.
    hold: Option<Hold>,
    announcements: Announcements,
    /// Instances that could not be served, or have to be tried first.
    unable: Unable,
    /// What was last compared with this machine. Absent: the configuration is not known yet.
    judged: Option<Arc<Config>>,
    /// The interfaces as they were last seen.
    links: BTreeMap<String, Link>,
    /// VIPs that the fences of other nodes drop, and the words for it.
    fenced: BTreeMap<Zoned, String>,
    /// VIPs that are this machine's own addresses as well.
    own_vips: BTreeSet<IpAddr>,
    aftercare: Aftercare,
}

impl KernelThread {
    /// To be called on the thread itself, and within its runtime.
    fn open(inputs: Inputs) -> Result<Self, DataplaneError> {
        let Inputs { desired, programmed, eligibility, orders, .. } = inputs;
        let Inputs { name, pin_dir, open, services_ready, reannounce, bound, claims, .. } = inputs;
        let mut kernel = Kernel::open(pin_dir.as_deref())?;
        kernel.sources = inputs.sources;
        let router = Router::open(&kernel.addresses)?;
        Ok(Self {
            name,
            kernel,
            router,
            valid_lifetime: inputs.ttl + BEYOND_TTL,
            aftercare: Aftercare::new(desired.clone(), pin_dir),
            state: inputs.state,
            desired,
            programmed,
            eligibility,
            orders,
            open,
            services_ready,
            reannounce,
            bound_groups: bound,
            claims: Claims::new(claims),
            bound: BTreeSet::new(),
            taken: BTreeMap::new(),
            carried_out: None,
            hold: None,
            announcements: Announcements::default(),
            unable: Unable::default(),
            judged: None,
            links: BTreeMap::new(),
            fenced: BTreeMap::new(),
            own_vips: BTreeSet::new(),
        })
    }

    async fn run(mut self) -> anyhow::Result<()> {
        let mut changes = Watch::open()?;
        let mut refresh = tokio::time::interval(REFRESH_EVERY);
        refresh.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut others = tokio::time::interval(OTHERS_EVERY);
        others.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut lookout = Lookout::default();
        // Before the interfaces: what was not tried here yet is not to be taken from others.
        self.tell_ability();
        self.report_interfaces().await?;
        let eligibility = self.eligibility.clone();
        // It asks a program.
        tokio::task::spawn_blocking(move || {
            let ipvs = Some(leasehold_dataplane::ipvs::is_available());
            eligibility.send_modify(|one| one.ipvs = ipvs);
        });
        loop {
            let (announce, held) =
                (self.announcements.poll_timeout(), self.hold.as_ref().map(|hold| hold.until));
            tokio::select! {
                biased;
                // Whatever else there is to do: what is not refreshed goes.
                _ = refresh.tick() => {
                    // Whatever event was missed; that a tcx link went has none.
                    self.look(true).await?;
                    self.refresh_in_slices().await?;
                }
                changed = self.desired.changed() => {
                    if changed.is_err() { return Ok(()) }
                    self.follow().await?;
                }
                changed = self.services_ready.changed(), if held.is_some() => {
                    if changed.is_err() { return Ok(()) }
                    self.pass().await?;
                }
                () = wake::at(held) => self.pass().await?,
                changed = renewed(&mut self.open) => {
                    if changed.is_err() { return Ok(()) }
                    self.refresh(&self.bound).await;
                }
                event = changes.next() => {
                    lookout.look |= self.claims.ends_with(&event);
                    let owned = |address: &IpAddr| is_among(&self.desired.borrow().owned, address);
                    lookout.hear(event, &self.bound, owned);
                }
                () = tokio::task::yield_now(), if lookout.look => {
                    let links = std::mem::take(&mut lookout).links;
                    self.look(links).await?;
                }
                () = wake::at(self.unable.poll_timeout()) => self.try_out().await?,
                _ = others.tick() => self.aftercare.look_for_other_fences(),
                Some(fenced) = self.aftercare.fenced() => self.handle_fenced(fenced),
                Some(name) = self.reannounce.recv() => self.doubt(&name),
                () = wake::at_boot(announce) => self.announce_due().await,
            }
        }
    }

    /// Compares everything with what it should be.
    async fn look(&mut self, links: bool) -> anyhow::Result<()> {
        let unheard = if links { self.report_interfaces().await? } else { BTreeSet::new() };
        self.pass().await?;
        self.tell_ability();
        // Neighbours behind a link that came back may have missed us.
        let desired = self.desired.borrow().clone();
        let doubted: Vec<_> =
            desired.bindings.iter().filter(|one| unheard.contains(&one.interface)).collect();
        self.announcements
            .handle_doubt(&announced(&desired.state, &self.name, &doubted), boot_now());
        Ok(())
    }

    /// Another announced the addresses of this instance.
    fn doubt(&mut self, name: &str) {
        let desired = self.desired.borrow().clone();
        let Some(instance) = desired.state.config.instances.get(name) else { return };
        let theirs: BTreeSet<Zoned> = places(instance, &self.name).map(|(_, vip)| vip).collect();
        let doubted: Vec<_> =
            desired.bindings.iter().filter(|one| theirs.contains(&one.vip())).collect();
        self.announcements
            .handle_doubt(&announced(&desired.state, &self.name, &doubted), boot_now());
    }

    async fn announce_due(&mut self) {
        let Desired { bindings, open, .. } = self.desired.borrow().clone();
        // Where no fence stops a frame, the lifetime that is left does.
        let lasting = self.lifetimes(&bindings, &open);
        let held: BTreeMap<Zoned, &Binding> = bindings
            .iter()
            .filter(|one| lasting.contains_key(&one.group) && self.bound.contains(&one.vip()))
            .map(|one| (one.vip(), one))
            .collect();
        let due = self.announcements.take_due(&held.keys().copied().collect(), boot_now());
        let due: Vec<Binding> = due.iter().map(|vip| held[vip].clone()).collect();
        self.announce(&due).await;
    }

    /// New wishes. Where they differ in what is behind the addresses only, nothing is to be done.
    /// That an address which leaves the fence is gone is not believed without a look.
    async fn follow(&mut self) -> anyhow::Result<()> {
        let serial = {
            let wishes = self.desired.borrow_and_update();
            let seen = |done: &Desired| done.serial >= wishes.awaited && done.binds_as(&wishes);
            self.carried_out.as_ref().is_some_and(seen).then_some(wishes.serial)
        };
        match serial {
            Some(serial) => drop(self.programmed.send_replace(serial)),
            None => self.pass().await?,
        }
        let judged = self.judged.as_ref().map(Arc::as_ptr);
        if judged != Some(Arc::as_ptr(&self.desired.borrow().state.config)) {
            self.tell_ability();
        }
        Ok(())
    }

    async fn pass(&mut self) -> anyhow::Result<()> {
        let whole = self.desired.borrow_and_update().clone();
        self.carried_out = None;
        let mut desired = whole.clone();
        // What is bound now may be lost before it is said to be bound.
        let wanted: BTreeSet<GroupId> = desired.bindings.iter().map(|one| one.group).collect();
        self.bound_groups.send_if_modified(|told| {
            let before = told.len();
            told.extend(wanted);
            told.len() != before
        });
        self.hold_back(&mut desired);
        self.claims.leave(&mut desired, &self.kernel).await;
        self.router.withdraw(&whole.routing).await;
        // The fence is hung on new ones before anything is bound there.
        let failed = self.router.raise(&whole.macvlans).await;
        let (stranded, others): (Vec<Binding>, Vec<Binding>) =
            desired.bindings.into_iter().partition(|one| failed.contains_key(&one.interface));
        desired.bindings = others;
        self.give_up(stranded.iter().map(|one| (one, failed[&one.interface].as_str())));
        let lifetimes = self.lifetimes(&desired.bindings, &desired.open);
        desired.bindings.retain(|one| lifetimes.contains_key(&one.group));
        let shortest = lifetimes.values().min().copied().unwrap_or(self.valid_lifetime);
        let bound = desired.bindings.iter().map(Binding::vip).collect();
        let before = std::mem::replace(&mut self.bound, bound);
        let whole_done = desired.bindings.len() == whole.bindings.len();
        let made = self.kernel.reconcile(&desired.bindings, &desired.owned, shortest).await;
        let whole_done = whole_done && made.is_ok();
        let added: Vec<Binding> = match made {
            Ok(report) => {
                if self.open.is_some() {
                    // No address may go on living on the time of a lease that it has left.
                    self.refresh(&self.bound).await;
                }
                self.programmed.send_replace(desired.serial);
                // Where something went wrong, nobody knows what is left of what was bound before.
                self.bound_groups.send_if_modified(|told| {
                    let before = told.len();
                    told.retain(|group| whole.bindings.iter().any(|one| one.group == *group));
                    told.len() != before
                });
                told(&report, &before);
                let bound: BTreeSet<Zoned> = report.bound.into_iter().collect();
                taken(&desired, &bound, &self.taken)
            }
            // The fence was given newer wishes already. They are on their way here too.
            Err(DataplaneError::Unfenced { address, .. }) => {
                tracing::debug!(%address, "not behind the fence any more");
                return Ok(());
            }
            Err(error) => {
                self.handle_failure(&error, &whole, &mut desired.bindings).await?;
                // Among the rest are some that were bound just now.
                desired.bindings
            }
        };
        self.taken.clone_from(&whole.open);
        if !added.is_empty() {
            // Binding took time, and where no fence stops a frame, time may be up.
            let lasting = self.lifetimes(&added, &desired.open);
            let added: Vec<_> =
                added.into_iter().filter(|one| lasting.contains_key(&one.group)).collect();
            self.announce(&added).await;
            let taken: Vec<_> = added.iter().collect();
            self.announcements
                .handle_taken(&announced(&desired.state, &self.name, &taken), boot_now());
            self.aftercare.begin(&added);
        }
        self.router.lay(&whole.routing, &whole.bindings, &self.bound).await;
        self.carried_out = whole_done.then_some(whole);
        Ok(())
    }

    /// Not all was bound or unbound: leaves those of `bindings` that are.
    async fn handle_failure(
        &mut self,
        error: &DataplaneError,
        whole: &Desired,
        bindings: &mut Vec<Binding>,
    ) -> anyhow::Result<()> {
        let missing = self.missing(bindings).await?;
        tracing::error!(%error, missing = missing.len(), "addresses can't be served");
        let why = error.to_string();
        self.give_up(missing.iter().map(|one| (one, why.as_str())));
        if self.open.is_some() && missing.is_empty() {
            self.decline(whole, &why);
        }
        let missing: BTreeSet<Zoned> = missing.iter().map(Binding::vip).collect();
        self.bound.retain(|vip| !missing.contains(vip));
        bindings.retain(|one| !missing.contains(&one.vip()));
        Ok(())
    }

    async fn announce(&self, bindings: &[Binding]) {
        if let Err(error) = self.kernel.announce(bindings).await {
            // It is repeated anyway.
            tracing::warn!(%error, "announcement failed");
        }
    }

    fn order(&self, order: Order) {
        // Where the queue is full, the surrender comes again with the next pass.
        let _ = self.orders.try_send(order);
    }
}

/// Says what others did to addresses that were bound `before`.
fn told(report: &Report, before: &BTreeSet<Zoned>) {
    let changed = |vip: &Zoned| report.unbound.contains(vip);
    let gone = report.bound.iter().filter(|one| before.contains(*one) && !changed(one));
    for Zoned { address, .. } in gone {
        tracing::warn!(
            "{address} was gone, with its interface or by another's hand: it is bound again"
        );
    }
    for Zoned { address, .. } in &report.reordered {
        tracing::info!(
            "{address} stood before this machine's own address, and stands behind it now"
        );
    }
}

/// Events of addresses don't say on which link.
fn is_among(vips: &BTreeSet<Zoned>, address: &IpAddr) -> bool {
    let at = |zone| Zoned { address: *address, zone };
    vips.range(at(0)..=at(u32::MAX)).next().is_some()
}

/// Resolves when a lease was renewed whose addresses' lifetime has to follow.
async fn renewed(
    leases: &mut Option<watch::Receiver<OpenLeases>>,
) -> Result<(), watch::error::RecvError> {
    match leases {
        Some(leases) => leases.changed().await,
        None => std::future::pending().await,
    }
}
