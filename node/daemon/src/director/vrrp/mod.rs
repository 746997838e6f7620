//! The vrrp thread: sends adverts for the instances held here, and listens for other routers.
//!
//! The thread follows the leases and makes no decisions about them, with one exception. When an
//! instance must yield to a foreign master, this thread asks the lease thread to surrender the
//! lease.

mod leases;
mod probes;
mod routers;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::host::links::Link;
use leasehold_dataplane::link::pace::Pace;
use leasehold_dataplane::link::vrrp::wire::{Command, LeaseState, Reason};
use leasehold_dataplane::link::vrrp::{Arrival, Receiver, Transmitter, VrrpError};
use leasehold_model::{BootNanos, Config, ForeignRouter, GroupId, MemberReport, NodeId, Zoned};
use leasehold_node_core::host::yielding::ClaimedVips;
use leasehold_node_core::lease::member::OpenLeases;
use leasehold_node_core::lease::report::Fact;
use leasehold_node_core::placement::has_links_up;
use leasehold_node_core::placement::timers::REPORT_INTERVAL;
use leasehold_node_lease::ReportSender;
use leasehold_node_lease::holding::Order;
use leasehold_raft::node::Leadership;
use leasehold_raft::state::{Cause, State};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::director::adverts::{AdvertParams, Farewells, Sources};
use crate::support::paced::Paced;
use crate::support::timer::Timer;
use crate::support::wake;
use leases::Seen;
use routers::{Instance, Routers};

pub(crate) use view::{InstanceView, VrrpView};

/// The pause before a socket, a multicast group, a source address or a key file is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

pub(crate) struct Inputs {
    pub(crate) node: NodeId,
    pub(crate) incarnation: u64,
    pub(crate) name: String,
    pub(crate) state: Paced<Arc<State>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) open: watch::Receiver<OpenLeases>,
    pub(crate) report: ReportSender,
    pub(crate) orders: mpsc::Sender<Order>,
    /// Addresses that another program of this machine serves.
    pub(crate) claims: watch::Receiver<ClaimedVips>,
    pub(crate) interfaces: watch::Receiver<BTreeMap<String, Link>>,
    /// To the kernel thread: instances to announce again, after an advert of lower priority.
    pub(crate) reannounce: mpsc::Sender<String>,
    /// To the notify thread: instances that received an advert of lower priority.
    pub(crate) lower_adverts: mpsc::Sender<String>,
    pub(crate) vrrp: watch::Sender<VrrpView>,
    /// The adverts of priority 0 that the guard sends if the daemon dies.
    pub(crate) farewells: watch::Sender<Farewells>,
    pub(crate) pace: Pace,
}

/// Runs until the daemon closes the input channels.
pub(crate) async fn run(inputs: Inputs) {
    let (receiver, transmitter) = loop {
        match (Receiver::open(), Transmitter::open()) {
            (Ok(receiver), Ok(transmitter)) => break (receiver, transmitter),
            (Err(error), _) | (_, Err(error)) => pause(&error).await,
        }
        // The lease thread has ended, so the daemon is stopping and waits for this thread.
        if inputs.open.has_changed().is_err() {
            return;
        }
    };
    let reported = inputs.report.subscribe();
    let mut thread = VrrpThread {
        inputs,
        reported,
        receiver,
        transmitter,
        routers: Routers::default(),
        probes: JoinSet::new(),
        joined: BTreeSet::new(),
        built_from: None,
        seen: None,
        retry_at: None,
        is_start_applied: false,
        foreigners: BTreeMap::new(),
        is_unreported: false,
        reported_at: None,
    };
    thread.run().await;
}

/// Waits before a socket is opened again. Not fatal: leases do not depend on adverts.
async fn pause(error: &VrrpError) {
    tracing::warn!(%error, "can't send or receive VRRP adverts; retrying");
    tokio::time::sleep(RETRY_AFTER).await;
}

struct VrrpThread {
    inputs: Inputs,
    reported: watch::Receiver<MemberReport>,
    receiver: Receiver,
    transmitter: Transmitter,
    routers: Routers,
    /// At most one round runs at a time.
    probes: JoinSet<probes::Round>,
    /// The multicast groups that were joined, each with its interface.
    joined: BTreeSet<(String, IpAddr)>,
    built_from: Option<BuiltFrom>,
    /// `None` if the routers are new.
    seen: Option<Seen>,
    retry_at: Option<BootNanos>,
    /// Until this start is applied, the routers have the leases of the last run, and take a newer
    /// holder for a foreign master.
    is_start_applied: bool,
    /// Foreign masters by instance. `is_unreported` is set while a change has not been reported.
    foreigners: BTreeMap<String, ForeignRouter>,
    is_unreported: bool,
    /// When the foreign masters were last reported to the leader.
    reported_at: Option<BootNanos>,
}

/// The inputs from which the routers and their adverts were last built.
struct BuiltFrom {
    config: Arc<Config>,
    groups: Arc<BTreeMap<String, GroupId>>,
    left_vips: Arc<BTreeSet<Zoned>>,
    report: MemberReport,
}

impl BuiltFrom {
    fn is(&self, state: &State, report: &MemberReport) -> bool {
        self.config == state.config
            && self.groups == state.groups
            && self.left_vips == state.left_vips
            && self.report.interfaces_up == report.interfaces_up
            && self.report.priority_delta == report.priority_delta
            && self.report.taken_from_keepalived == report.taken_from_keepalived
    }
}

impl VrrpThread {
    async fn run(&mut self) {
        let mut timer = Timer::new();
        self.reconcile();
        loop {
            let report_at = self.reported_at.map(|at| at.after(REPORT_INTERVAL));
            let report_at = if self.is_unreported { report_at } else { None };
            let due = self.routers.poll_timeout().into_iter().chain(report_at).min();
            tokio::select! {
                biased;
                changed = self.inputs.open.changed() => {
                    if changed.is_err() {
                        self.handle_leases();
                        return;
                    }
                    self.handle_leases();
                }
                changed = self.inputs.state.changed() => {
                    if changed.is_err() { return }
                    self.reconcile();
                }
                changed = self.inputs.leadership.changed() => {
                    if changed.is_err() { return }
                    self.handle_leases();
                }
                changed = self.reported.changed() => {
                    if changed.is_err() { return }
                    self.reconcile();
                }
                // Ignore a closed channel: the kernel thread ends before the vrrp thread.
                Ok(()) = self.inputs.claims.changed() => self.handle_leases(),
                Some(()) = OptionFuture::from(due.map(|due| timer.at(due))) => {
                    self.routers.handle_timeout(boot_now());
                    self.carry_out();
                }
                () = wake::at_boot(self.routers.next_probe()), if self.probes.is_empty() => {
                    self.start_probes();
                }
                Some(Ok(round)) = self.probes.join_next() => {
                    self.routers.handle_probes(&round);
                    self.carry_out();
                }
                arrival = self.receiver.receive() => match arrival {
                    Ok(arrival) => {
                        self.handle_arrival(&arrival);
                        self.carry_out();
                    }
                    Err(error) => self.open_again(&error).await,
                },
                Ok(()) = self.inputs.interfaces.changed() => self.listen_again(),
                () = wake::at_boot(self.retry_at) => {
                    if self.is_incomplete() {
                        self.reconcile();
                    }
                    self.retry_at = None;
                    self.listen_again();
                }
            }
        }
    }

    async fn open_again(&mut self, error: &VrrpError) {
        pause(error).await;
        match Receiver::open() {
            Ok(receiver) => {
                self.receiver = receiver;
                self.joined.clear();
                self.listen();
            }
            Err(error) => {
                tracing::warn!(%error, "can't reopen the socket for receiving VRRP adverts")
            }
        }
    }

    /// Handles a change of the configuration, the leases or this node's interfaces.
    fn reconcile(&mut self) {
        let state = self.inputs.state.borrow_and_update().clone();
        let report = self.reported.borrow_and_update().clone();
        let known = self.built_from.as_ref().is_some_and(|followed| followed.is(&state, &report));
        if !known || (self.retry_at.is_some() && self.is_incomplete()) {
            let followed = BuiltFrom {
                config: state.config.clone(),
                groups: state.groups.clone(),
                left_vips: state.left_vips.clone(),
                report,
            };
            self.compose(&state, &followed);
            self.built_from = Some(followed);
        }
        self.handle_leases();
    }

    /// Whether any instance lacks a source address or a key file. This is polled, because no event
    /// signals either.
    fn is_incomplete(&self) -> bool {
        self.routers.all().iter().any(|instance| instance.adverts.is_incomplete())
    }

    fn compose(&mut self, state: &State, followed: &BuiltFrom) {
        let now = boot_now();
        let config = &state.config;
        let mut sources = Sources::new(config);
        let before = self.routers.take().into_iter();
        let mut before: BTreeMap<_, _> =
            before.map(|instance| (instance.name.clone(), instance)).collect();
        let mut all = Vec::new();
        let own: BTreeMap<_, _> =
            config.instances_at(&self.inputs.name).map(|(name, own)| (&**name, own)).collect();
        for (name, group, ..) in state.instances() {
            let Some(instance) = own.get(name) else { continue };
            let delta = followed.report.priority_delta.get(name).copied().unwrap_or(0);
            let known = before.get(name).map(|known| &known.adverts);
            let up = &followed.report.interfaces_up;
            let director = (self.inputs.name.as_str(), delta);
            let adverts =
                AdvertParams::new(&config.global, instance, director, &mut sources, up, known);
            let mut router = match before.remove(name) {
                Some(mut existing) => {
                    existing.group = group;
                    existing.set_adverts(adverts, now);
                    existing
                }
                None => Instance::new(name.to_owned(), group, adverts, now),
            };
            router.is_beside_keepalived = followed.report.yields_to_keepalived(instance);
            router.is_left_in_log = state.is_left_to_keepalived(instance);
            router.has_links_up = has_links_up(&followed.report, &self.inputs.name, instance);
            all.push(router);
        }
        // Instances that left the configuration stop being master.
        let removed: BTreeSet<String> = before.keys().cloned().collect();
        self.routers = Routers::new(before.into_values().collect());
        self.routers.handle_standings(None, |_| LeaseState::Nobody, now);
        self.carry_out();
        self.inputs.vrrp.send_modify(|view| {
            Arc::make_mut(&mut view.instances).retain(|name, _| !removed.contains(name))
        });
        let heard = self.foreigners.len();
        self.foreigners.retain(|name, _| own.contains_key(&**name));
        self.is_unreported |= self.foreigners.len() != heard;
        if !self.is_start_applied {
            // This must reach the leader before the start makes this director eligible.
            let listening = ForeignRouter { listens: true, ..ForeignRouter::default() };
            let left = all.iter().filter(|instance| instance.is_left());
            let routers = left.map(|instance| (instance.name.clone(), listening.clone()));
            self.is_unreported |= self.inputs.report.send(Fact::ForeignRouters(routers.collect()));
        }
        (self.routers, self.seen) = (Routers::new(all), None);
        self.listen();
    }

    /// Joins the multicast groups that the instances need, and leaves all others.
    fn listen(&mut self) {
        let groups = self.routers.all().iter().filter_map(|instance| {
            Some((instance.adverts.interface.clone(), instance.adverts.group?))
        });
        let wanted: BTreeSet<(String, IpAddr)> = groups.collect();
        for (interface, group) in self.joined.difference(&wanted) {
            self.receiver.leave(interface, *group);
        }
        for (interface, group) in wanted.difference(&self.joined) {
            if let Err(error) = self.receiver.join(interface, *group) {
                tracing::debug!(%error, "can't join the VRRP multicast group yet");
            }
        }
        self.joined = wanted;
        self.listen_again();
    }

    /// Rejoins the multicast groups on interfaces that were missing or have been recreated.
    fn listen_again(&mut self) {
        let errors = self.receiver.refresh();
        if !errors.is_empty() || self.is_incomplete() {
            self.retry_at.get_or_insert(boot_now().after(RETRY_AFTER));
        }
        for error in errors {
            tracing::debug!(%error, "can't join the VRRP multicast group yet");
        }
    }

    fn handle_arrival(&mut self, arrival: &Arrival) {
        let reason = match &arrival.packet {
            Ok(packet) => {
                if self.routers.handle_packet(&arrival.interface, packet, boot_now()) {
                    return;
                }
                Reason::VridUnknown
            }
            Err(malformed) => (*malformed).into(),
        };
        self.inputs.vrrp.send_modify(|view| *view.unknown.entry(reason).or_default() += 1);
    }

    /// Executes the routers' pending commands.
    fn carry_out(&mut self) {
        let dirty = self.routers.take_dirty(boot_now());
        // Report foreign masters before yielding, so that the leader knows why the lease ended.
        for index in &dirty {
            self.check_foreign_master(*index);
        }
        self.report();
        for index in &dirty {
            self.execute_commands(*index);
        }
        if !dirty.is_empty() {
            self.show(&dirty);
        }
    }

    fn execute_commands(&mut self, index: usize) {
        let instance = self.routers.at(index);
        while let Some(command) = instance.router.poll_command() {
            match command {
                Command::Advertise(priority) => {
                    // Send no advert for a lease that expired while this process was frozen. Copy
                    // the lease: a borrow held while sending would block the lease thread.
                    let lease = self.inputs.open.borrow().get(&instance.group).copied();
                    let over = lease.is_none_or(|lease| lease.until <= boot_now());
                    if priority > 0 && over && instance.router.is_open() {
                        continue;
                    }
                    instance.advertise(&mut self.transmitter, priority);
                }
                // If a queue is full, dropping is fine: adverts repeat.
                Command::Announce => {
                    drop(self.inputs.reannounce.try_send(instance.name.clone()));
                    drop(self.inputs.lower_adverts.try_send(instance.name.clone()));
                }
                Command::Yield => {
                    tracing::warn!("{} yields to a master from outside the cluster", instance.name);
                    let order = Order::Surrender(instance.group, Cause::Yielded);
                    // If the queue is full, the next foreign advert repeats the order.
                    let _ = self.inputs.orders.try_send(order);
                }
            }
        }
    }

    /// Records an instance's foreign master for the next report. Logs the foreign master if it
    /// keeps advertising.
    fn check_foreign_master(&mut self, index: usize) {
        let now = boot_now();
        let instance = self.routers.at(index);
        let master = instance.router.foreign_master(now);
        // Wait one advert interval before logging: a new holder's advert may arrive before the Raft
        // log shows the new holder.
        let interval =
            Duration::from_millis(instance.router.settings().expected.interval_ms.into());
        let lasting =
            master.filter(|foreign| now.since(foreign.since) >= interval && self.is_start_applied);
        if let Some(master) =
            lasting.filter(|foreign| instance.logged_master != Some(foreign.source))
        {
            tracing::error!(
                "{}: router {}, outside the cluster, sends adverts for VRID {} with priority {}",
                instance.name,
                master.source,
                instance.router.settings().expected.vrid,
                master.priority
            );
        }
        instance.logged_master = lasting.map(|foreign| foreign.source);
        let foreigner = instance.foreign_router(now);
        if self.foreigners.get(&instance.name) != foreigner.as_ref() {
            self.is_unreported = true;
            match foreigner {
                Some(foreigner) => drop(self.foreigners.insert(instance.name.clone(), foreigner)),
                None => drop(self.foreigners.remove(&instance.name)),
            }
        }
    }

    /// Reports the foreign masters to the leader. Until the first report, the leader takes this
    /// director to be still listening for them.
    fn report(&mut self) {
        let now = boot_now();
        // Rate-limited: each report triggers a renewal, and anybody on the link can send adverts.
        let rests = self.reported_at.is_some_and(|at| now.since(at) < REPORT_INTERVAL);
        if !self.is_unreported || rests || !self.is_start_applied {
            return;
        }
        (self.is_unreported, self.reported_at) = (false, Some(now));
        self.inputs.report.send(Fact::ForeignRouters(self.foreigners.clone()));
    }

    /// Publishes the counters of these routers for `status`.
    fn show(&self, indices: &BTreeSet<usize>) {
        let now = boot_now();
        let instances = indices.iter().map(|index| &self.routers.all()[*index]).map(|instance| {
            let view = InstanceView {
                sent: instance.sent,
                heard: instance.router.counters.received,
                dropped: instance.router.counters.dropped.clone(),
                unsent: instance.adverts.key_error().or(instance.unsent.as_ref()).cloned(),
                foreign: match instance.router.foreign_master(now) {
                    Some(foreign) if self.is_start_applied => {
                        Some((foreign.source, foreign.priority))
                    }
                    Some(_) | None => None,
                },
            };
            (instance.name.clone(), view)
        });
        self.inputs.vrrp.send_modify(|view| Arc::make_mut(&mut view.instances).extend(instances));
    }
}
