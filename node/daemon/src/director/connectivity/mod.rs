//! Reports this director's connectivity to clients, so that the leader can compare directors. For
//! each network of a VIP, the report lists the reachable directors, whether the gateways reply, and
//! which addresses and routes are missing.
//!
//! A link can be up and carry no traffic, for example if a switch port has lost its VLAN. To detect
//! that, every director sends a hello frame every 0.4 s on each of these networks, and reports
//! whose hellos it receives. The same frames reveal other clusters, and the links that can
//! carry renewals.

pub(crate) mod added_vips;
mod client_routes;
mod firewall;
mod member_routes;
mod other_clusters;
pub(crate) mod preflight;
mod probes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use leasehold_dataplane::DataplaneError;
use leasehold_dataplane::frame::{Hello, mark_of};
use leasehold_dataplane::host::address::Addresses;
use leasehold_dataplane::host::links::Link;
use leasehold_dataplane::link::hello::{HelloSocket, ReceivedHello};
use leasehold_dataplane::link::pace::Pace;
use leasehold_dataplane::link::vrrp::source_of;
use leasehold_model::{
    Code, Config, Connectivity, ConnectivityFault, Family, GroupId, Instance, NodeId,
    OtherClusters, Revision, Role, Severity,
};
use leasehold_node_core::host::gateways::Gateways;
use leasehold_node_core::host::hello::{CopyFilter, HelloMonitor};
use leasehold_node_core::host::other_clusters::{Clearance, ConflictDetector};
use leasehold_node_core::lease::renewals::{LINKS_MAX, Path, SharedLinks};
use leasehold_node_core::lease::report::{Fact, FaultAges};
use leasehold_node_core::placement::timers::{HELLO_INTERVAL, HELLO_ROUNDS};
use leasehold_node_core::placement::{complaints, interfaces};
use leasehold_node_lease::ReportSender;
use leasehold_node_lease::holding::Order;
use leasehold_raft::clock::boot_now;
use leasehold_raft::lease::Timing;
use leasehold_raft::state::State;
use tokio::sync::{mpsc, watch};

use crate::member::datagrams::LinkPaths;
use crate::support::paced::Paced;
use crate::support::timer::Ticker;
use crate::support::wake;
use client_routes::{KnownNetwork, Needs};
use firewall::FirewallCheck;
use probes::Probes;

/// Addresses and routes are checked once in this many rounds.
const ROUNDS_PER_CHECK: u32 = 2;

pub(crate) struct Inputs {
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) cluster: String,
    /// A counter of the daemon's starts.
    pub(crate) incarnation: u64,
    /// The timing at the start.
    pub(crate) timing: Timing,
    pub(crate) state: Paced<Arc<State>>,
    pub(crate) report: ReportSender,
    pub(crate) clearance: watch::Sender<Clearance>,
    pub(crate) links: watch::Sender<LinkPaths>,
    pub(crate) pace: Pace,
    pub(crate) orders: mpsc::Sender<Order>,
}

/// Runs until the daemon stops. If the sockets can't be opened, this director reports nothing and
/// is left out of the comparison.
pub(crate) async fn run(inputs: Inputs) {
    let opened = HelloSocket::open()
        .and_then(|socket| Ok((socket, Addresses::open()?, KnownNetwork::open()?)));
    let (socket, addresses, network) = match opened {
        Ok(opened) => opened,
        Err(error) => {
            inputs.report.send(Fact::Connectivity(None));
            inputs.report.send(Fact::OtherClusters(None));
            inputs.clearance.send_replace(Clearance::unlimited());
            return tracing::warn!(
                %error,
                "can't open the sockets for connectivity checks, so the checks are disabled"
            );
        }
    };
    let hello = Hello {
        cluster: mark_of(&inputs.cluster),
        director: inputs.node,
        start: Hello::start_of(inputs.incarnation),
    };
    let mut thread = ConnectivityThread {
        inputs,
        socket,
        addresses,
        network,
        hello,
        rounds: 0,
        caught_up: None,
        config: Arc::default(),
        groups: Arc::default(),
        other_clusters: Some(OtherClusters::default()),
        revision: Revision::default(),
        needs: Needs::new(),
        route_faults: Vec::new(),
        fault_ages: FaultAges::default(),
        firewall: FirewallCheck::default(),
        interfaces: BTreeSet::new(),
        untracked: BTreeSet::new(),
        monitors: BTreeMap::new(),
        copies: CopyFilter::default(),
        shared_links: SharedLinks::default(),
        gateways: Gateways::default(),
        awaits_gateways: true,
        probes: Probes::default(),
        conflict_detector: ConflictDetector::default(),
        sources: BTreeMap::new(),
        connectivity: Connectivity { looking: true, ..Connectivity::default() },
        logged: BTreeSet::new(),
    };
    thread.run().await;
}

struct ConnectivityThread {
    inputs: Inputs,
    socket: HelloSocket,
    addresses: Addresses,
    network: KnownNetwork,
    hello: Hello,
    rounds: u32,
    /// The first round that checked an up-to-date configuration.
    caught_up: Option<u32>,
    config: Arc<Config>,
    groups: Arc<BTreeMap<String, GroupId>>,
    /// What was last reported about other clusters.
    other_clusters: Option<OtherClusters>,
    revision: Revision,
    needs: Needs,
    /// The addresses and routes that the last check found missing.
    route_faults: Vec<ConnectivityFault>,
    fault_ages: FaultAges,
    firewall: FirewallCheck,
    /// The interfaces that the instances need on this director.
    interfaces: BTreeSet<String>,
    /// The interfaces of instances with `dont_track_primary`. Hellos are sent on them only so that
    /// other clusters detect this cluster.
    untracked: BTreeSet<String>,
    /// Tracks the hellos of other directors, on each needed interface that has neighbours.
    monitors: BTreeMap<String, HelloMonitor>,
    copies: CopyFilter,
    shared_links: SharedLinks,
    gateways: Gateways,
    /// When the faults were last checked, a gateway had neither replied nor been found down.
    awaits_gateways: bool,
    probes: Probes,
    conflict_detector: ConflictDetector,
    /// By interface: the source address for probing IPv6 gateways, and the state of the link when
    /// that address was read.
    sources: BTreeMap<String, (Link, Ipv6Addr)>,
    /// The report for the leader, which each round updates.
    connectivity: Connectivity,
    /// Problems that were logged and still persist.
    logged: BTreeSet<String>,
}

impl ConnectivityThread {
    async fn run(&mut self) {
        // Don't catch up on missed rounds: the other directors would appear to have missed hellos.
        let mut rounds = Ticker::new(HELLO_INTERVAL);
        while !self.inputs.report.borrow().stopping {
            let outcome = tokio::select! {
                () = rounds.tick() => self.round().await,
                () = wake::at_boot(self.probes.poll_timeout()) => {
                    self.send_delayed_probes();
                    continue;
                }
                changed = self.inputs.state.changed() => {
                    if changed.is_err() { return }
                    // Only a change of instances is handled at once. Other changes wait for the
                    // next round, so a burst of them costs no netlink calls.
                    let state = self.inputs.state.borrow().clone();
                    if self.has_checked(&state) { continue }
                    let outcome = self.handle_config().await;
                    // The first grant of a new group waits for this revision.
                    self.connectivity.revision = self.revision;
                    outcome
                }
            };
            self.report(outcome.err());
            self.report_other_clusters();
        }
    }

    /// Whether the last check was of the same instances and groups as `state` has.
    fn has_checked(&self, state: &State) -> bool {
        self.caught_up.is_some()
            && (Arc::ptr_eq(&state.config, &self.config)
                || (state.config.instances == self.config.instances && state.groups == self.groups))
    }

    async fn round(&mut self) -> Result<(), DataplaneError> {
        // Keep sending hellos after an error, or other directors would report this director as
        // unreachable.
        let followed = self.handle_config().await;
        let links = self.network.links(&self.addresses).await?;
        // Update the revision only once per round, or each change of the configuration would
        // trigger a report.
        self.connectivity.revision = self.revision;
        self.reconcile_monitors(&links);
        let hellos = self.socket.receive_hellos();
        let replies = self.socket.receive_replies();
        self.handle_hellos(&links, &hellos);
        let results = self.probes.handle_round(&links, &replies);
        self.probe_for_other_clusters(&links, &hellos, &replies, &results);
        let state = self.inputs.state.borrow().clone();
        let ttl = state.timing(self.inputs.timing).ttl;
        self.probe_gateways(&results, ttl);
        let probed = self.send_probes_of_round();
        let is_director =
            |node| state.members.get(&node).is_some_and(|member| member.role == Role::Director);
        let is_used = |index| {
            let mut used = self.monitors.keys().filter_map(|name| links.get(name));
            used.any(|link| link.index == index)
        };
        self.shared_links.retain(is_director, is_used);
        let used = self.interfaces.union(&self.untracked).filter_map(|name| links.get(name));
        let used = used.filter(|link| link.up && link.carries_hellos()).take(LINKS_MAX);
        let broadcast =
            used.map(|link| Path::Link { interface: link.index, mac: [0xff; 6] }).collect();
        self.inputs
            .links
            .send_replace(LinkPaths { to_peers: self.shared_links.paths(), broadcast });
        self.connectivity.hearing.clear();
        for (name, monitor) in &mut self.monitors {
            // An interface that is down is reported as a fault already.
            if links.get(name).is_some_and(|link| link.up)
                && let Some(hearing) = monitor.handle_round(ttl, is_director)
            {
                self.connectivity.hearing.insert(name.clone(), hearing);
            }
        }
        self.rounds = self.rounds.wrapping_add(1);
        // After a start, `looking` prevents this director from preempting a holder. The flag is
        // cleared once the other directors and the gateways have responded on every link. It is
        // also cleared once enough rounds have passed to report them as unreachable.
        let waited = self.caught_up.map(|round| self.rounds.wrapping_sub(round));
        self.connectivity.looking &= self.awaits_gateways
            || waited.is_none_or(|rounds| rounds <= HELLO_ROUNDS + ROUNDS_PER_CHECK);
        self.connectivity.looking &= !(waited.is_some()
            && self.gateways.have_all_replied()
            && self.monitors.values().all(HelloMonitor::has_received));
        self.send_hellos(&links)?;
        if self.rounds.is_multiple_of(ROUNDS_PER_CHECK) {
            self.awaits_gateways =
                self.gateways.undecided().any(|interface| self.probes.can_use(interface));
            self.check_faults(&links).await.and(probed)
        } else {
            probed.and(followed)
        }
    }

    /// Applies a new configuration, and immediately checks the links, addresses and routes it
    /// needs.
    async fn handle_config(&mut self) -> Result<(), DataplaneError> {
        let state = self.inputs.state.borrow_and_update().clone();
        let own = state.members.get(&self.inputs.node);
        // The configuration may be outdated until the log contains this daemon's incarnation.
        let caught_up = own.is_some_and(|member| member.incarnation >= self.inputs.incarnation);
        if Arc::ptr_eq(&state.config, &self.config) && self.caught_up.is_some() == caught_up {
            return Ok(());
        }
        (self.config, self.revision) = (state.config.clone(), state.revision);
        self.groups = state.groups.clone();
        let name = self.inputs.name.as_str();
        self.needs = client_routes::needs(&self.config, name);
        self.network.handle_new_needs();
        self.gateways.handle_config(&self.config, name);
        self.conflict_detector.handle_config(&self.config, self.revision, name);
        self.sources.clear();
        let all = self.config.instances.values().flat_map(|instance| interfaces(instance, name));
        self.interfaces = all.map(str::to_owned).collect();
        let untracked =
            self.config.instances.values().filter(|instance| instance.dont_track_primary);
        self.untracked = untracked.map(|instance| instance.interface_at(name).to_owned()).collect();
        let links = self.network.links(&self.addresses).await?;
        self.reconcile_monitors(&links);
        // Send a hello at once. After a restart, the other directors consider this director
        // unreachable until they receive a hello. With a pace, a burst of changes must not do so.
        if self.caught_up.is_none() || self.config.global.garp_interval_us.unwrap_or(0) == 0 {
            self.send_hellos(&links)?;
        }
        self.check_faults(&links).await?;
        self.caught_up = self.caught_up.or(caught_up.then_some(self.rounds));
        self.connectivity.looking &= !(caught_up && self.monitors.is_empty());
        Ok(())
    }

    /// Keeps a hello monitor for each needed interface that has neighbours.
    fn reconcile_monitors(&mut self, links: &BTreeMap<String, Link>) {
        let mut before = std::mem::take(&mut self.monitors);
        for name in &self.interfaces {
            if links.get(name).is_none_or(|link| link.has_neighbours) {
                self.monitors.insert(name.clone(), before.remove(name).unwrap_or_default());
            }
        }
    }

    async fn check_faults(&mut self, links: &BTreeMap<String, Link>) -> Result<(), DataplaneError> {
        // Clear the faults first, so that this director reports none if the check itself fails.
        let before = std::mem::take(&mut self.route_faults);
        self.connectivity.lacks.clear();
        let known = &mut self.network;
        self.route_faults =
            client_routes::check(&self.needs, &self.addresses, known, links, &before).await?;
        self.connectivity.lacks.extend(self.route_faults.iter().cloned());
        self.connectivity.lacks.extend(client_routes::link_down_faults(&self.needs, links));
        self.connectivity.lacks.extend(self.gateways.faults(&self.config, &self.inputs.name));
        let state = self.inputs.state.borrow().clone();
        let Inputs { node, name, .. } = &self.inputs;
        self.connectivity.lacks.extend(self.firewall.faults(&state, *node, name));
        self.connectivity.has_firewalld = self.firewall.has_firewalld();
        self.fault_ages.date(&mut self.connectivity.lacks, self.revision, boot_now());
        Ok(())
    }

    fn handle_hellos(&mut self, links: &BTreeMap<String, Link>, hellos: &[ReceivedHello]) {
        let state = self.inputs.state.borrow().clone();
        for ReceivedHello { interface, hello, from } in hellos {
            let is_receiver =
                |name: &str| links.get(name).is_some_and(|link| link.index == *interface);
            // Ignore our own hellos: a bridge or a bond may loop them back.
            let is_peer = hello.cluster == self.hello.cluster && hello.director != self.inputs.node;
            let is_peer = is_peer
                && state.members.get(&hello.director).is_none_or(|member| {
                    self.copies.admits(
                        hello.director,
                        hello.start,
                        Hello::start_of(member.incarnation),
                    )
                });
            if let Some((_, monitor)) =
                self.monitors.iter_mut().find(|(name, _)| is_peer && is_receiver(name))
            {
                monitor.handle_hello(hello.director, hello.start);
                self.shared_links.handle_hello(hello.director, *interface, from.0);
            }
        }
    }

    fn send_hellos(&mut self, links: &BTreeMap<String, Link>) -> Result<(), DataplaneError> {
        // A recovered cluster would take these hellos for another cluster's, and wait with its VIPs.
        let loss = self.inputs.report.borrow().conditions.find(None, Code::ForkLost).cloned();
        if loss.is_some_and(|loss| loss.severity == Severity::Down) {
            return Ok(());
        }
        let mut outcome = Ok(());
        for name in self.interfaces.union(&self.untracked) {
            if let Some(link) = links.get(name).filter(|link| link.up && link.has_neighbours) {
                outcome = self.socket.send_hello(name, link, &self.hello).and(outcome);
            }
        }
        outcome
    }

    /// Updates the report for the leader, and logs new problems.
    fn report(&mut self, error: Option<DataplaneError>) {
        self.inputs.report.send(Fact::Connectivity(Some(self.connectivity.clone())));
        let state = self.inputs.state.borrow();
        let name =
            |node| state.members.get(&node).map_or_else(String::new, |member| member.name.clone());
        let mut all = complaints(&self.connectivity, name);
        all.extend(error.map(|error| format!("the connectivity check failed: {error}")));
        for problem in all.difference(&self.logged) {
            tracing::info!("{problem}");
        }
        self.logged = all;
    }
}

/// The link-local address of `interface`, cached in `known` until the interface changes.
fn source(
    known: &mut BTreeMap<String, (Link, Ipv6Addr)>,
    config: &Config,
    interface: &str,
    link: &Link,
) -> Ipv6Addr {
    if let Some((_, source)) = known.get(interface).filter(|(of, _)| of == link) {
        return *source;
    }
    let vips = config.instances.values().flat_map(Instance::vips).map(|vip| vip.address).collect();
    let Some(IpAddr::V6(source)) = source_of(interface, Family::Inet6, &vips) else {
        return Ipv6Addr::UNSPECIFIED;
    };
    known.insert(interface.to_owned(), (link.clone(), source));
    source
}
