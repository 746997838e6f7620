//! Starts the threads that only a director has.

use anyhow::Context;
use leasehold_dataplane::fence::Fence;
use leasehold_node_core::host::tickles::ByVip;
use tokio::sync::mpsc;

use super::Daemon;
use crate::director::connections::exchange::Call;
use crate::director::connections::link::{FromServices, ToConnections};
use crate::director::health::{source_vips, summary};
use crate::director::services::VirtualServers;
use crate::director::tickles::exchange::ReceivedLists;
use crate::director::{
    after_fork, cloud, connections, connectivity, health, kernel, migration, notify, services,
    tickles, tracking, vrrp,
};
use crate::member::arbiter;
use crate::support::paths;
use crate::support::thread::{self, Thread};

/// The capacity of the queues for foreign adverts. Dropping the excess is safe, as adverts repeat.
const ADVERTS: usize = 256;

impl Daemon {
    /// Returns the threads to join at shutdown, in the order in which they exit.
    pub(super) fn start_director(
        &self,
        fence: Option<Fence>,
        received_lists: ReceivedLists,
        copy_calls: mpsc::Receiver<Call>,
        (to_connections, from_services): (ToConnections, FromServices),
    ) -> anyhow::Result<Vec<(&'static str, Thread)>> {
        let Self { channels, settings, .. } = self;
        let reannounce = mpsc::channel(ADVERTS);
        let lower_adverts = mpsc::channel(ADVERTS);
        let server_changes = notify::server_changes();
        let reports = self.own_report.clone();
        tokio::spawn(after_fork::announce(self.raft.clone(), reports, reannounce.0.clone()));
        self.start_arbiter()?;
        self.start_tracking()?;
        self.start_migration()?;
        let stranded = mpsc::channel(tickles::QUEUED_LISTS);
        let tickles = self.start_tickles(stranded.1, received_lists)?;
        let connections = self.start_connections(from_services, copy_calls)?;
        self.start_cloud()?;
        self.start_checks(server_changes.0)?;
        let services = self.start_services(to_connections)?;
        let kernel = self.start_kernel(fence, reannounce.1, stranded.0)?;
        let notify = notify::spawn(notify::Inputs {
            name: settings.name.clone(),
            state: self.state.clone(),
            open: channels.open.reader(),
            bound: channels.bound.reader(),
            own_report: self.own_report.clone(),
            claims: channels.claims.reader(),
            lower_adverts: lower_adverts.1,
            server_changes: server_changes.1,
            reporter: self.reporter.clone(),
            report: self.report.clone(),
            delivery: self.delivery.clone(),
            tallies: channels.tallies.writer(),
        })?;
        let inputs = vrrp::Inputs {
            node: settings.node,
            incarnation: settings.incarnation,
            name: settings.name.clone(),
            state: self.state.clone(),
            leadership: self.raft.leadership(),
            open: channels.open.reader(),
            claims: channels.claims.reader(),
            interfaces: channels.interfaces.reader(),
            report: self.report.clone(),
            vrrp: channels.vrrp.writer(),
            farewells: channels.farewells.writer(),
            reannounce: reannounce.0,
            lower_adverts: lower_adverts.0,
            pace: self.pace.clone(),
            orders: self.orders.clone(),
        };
        let vrrp = thread::spawn("vrrp", move || vrrp::run(inputs))?;
        // The notify thread exits last: it reports STOP after the leases are closed.
        Ok(vec![
            ("kernel", kernel),
            ("vrrp", vrrp),
            ("services", services),
            ("tickles", tickles),
            ("connections", connections),
            ("notify", notify),
        ])
    }

    fn start_kernel(
        &self,
        fence: Option<Fence>,
        reannounce: mpsc::Receiver<String>,
        stranded: mpsc::Sender<ByVip>,
    ) -> anyhow::Result<Thread> {
        let Self { channels, settings, .. } = self;
        let inputs = kernel::Inputs {
            node: settings.node,
            name: settings.name.clone(),
            fence,
            pin_dir: self.pin_dir.clone(),
            timing: self.timing,
            sources: self.dialer.sources.clone(),
            state: self.raft.state(),
            desired: channels.desired.reader(),
            open: self.pin_dir.is_none().then(|| channels.open.reader()),
            services_ready: channels.services_ready.reader(),
            clearance: channels.clearance.reader(),
            reannounce,
            stranded,
            pace: self.pace.clone(),
            programmed: channels.programmed.writer(),
            report: self.report.clone(),
            bound: channels.bound.writer(),
            taken: channels.taken.writer(),
            outages: self.outages.clone(),
            claims: channels.claims.writer(),
            interfaces: channels.interfaces.writer(),
            reporter: self.reporter.clone(),
            orders: self.orders.clone(),
        };
        thread::spawn("kernel", move || kernel::run(inputs))
    }

    fn start_tickles(
        &self,
        stranded: mpsc::Receiver<ByVip>,
        received: ReceivedLists,
    ) -> anyhow::Result<Thread> {
        let inputs = tickles::Inputs {
            raft: self.raft.clone(),
            dialer: self.dialer.clone(),
            data_dir: self.data_dir.clone(),
            desired: self.channels.desired.reader(),
            holding: self.channels.holding(),
            received,
            stranded,
        };
        thread::spawn("tickles", move || tickles::run(inputs))
    }

    fn start_connections(
        &self,
        services: FromServices,
        calls: mpsc::Receiver<Call>,
    ) -> anyhow::Result<Thread> {
        let channels = &self.channels;
        let inputs = connections::Inputs {
            raft: self.raft.clone(),
            dialer: self.dialer.clone(),
            services,
            calls,
            desired: channels.desired.reader(),
            holding: channels.holding(),
            liveness: channels.liveness.reader(),
            handover: channels.handover.reader(),
            handed_over: channels.handed_over.writer(),
            report: self.report.clone(),
        };
        thread::spawn("connections", move || connections::run(inputs))
    }

    fn start_arbiter(&self) -> anyhow::Result<()> {
        let inputs = arbiter::task::Inputs {
            raft: self.raft.clone(),
            incarnation: self.settings.incarnation,
            state: self.state.clone(),
            sources: self.dialer.sources.clone(),
            data_dir: self.data_dir.clone(),
            report: self.report.clone(),
            claim_time: self.channels.claim_time.writer(),
        };
        let file = self.cluster_file.as_ref();
        arbiter::task::spawn(inputs, file.map(|file| (file.path.clone(), file.arbiter.subscribe())))
    }

    fn start_migration(&self) -> anyhow::Result<()> {
        let inputs = migration::Inputs {
            name: self.settings.name.clone(),
            incarnation: self.settings.incarnation,
            raft: self.raft.clone(),
            state: self.state.clone(),
            holding: self.channels.holding(),
            report: self.report.clone(),
        };
        thread::spawn("migration", move || migration::run(inputs)).map(drop)
    }

    fn start_cloud(&self) -> anyhow::Result<()> {
        let inputs = cloud::Inputs {
            name: self.settings.name.clone(),
            state: self.state.clone(),
            holding: self.channels.holding(),
            outages: self.outages.clone(),
            liveness: self.channels.liveness.reader(),
            sources: self.dialer.sources.clone(),
            report: self.report.clone(),
            reporter: self.reporter.clone(),
        };
        let data_dir = self.data_dir.clone();
        thread::spawn("cloud", move || cloud::run(inputs, data_dir)).map(drop)
    }

    /// Starts the tracking and connectivity threads, which determine this director's eligibility.
    fn start_tracking(&self) -> anyhow::Result<()> {
        let Self { channels, settings, .. } = self;
        let inputs = tracking::Inputs {
            node: settings.node,
            name: settings.name.clone(),
            state: self.state.clone(),
            report: self.report.clone(),
            sources: self.dialer.sources.clone(),
            numbers: channels.numbers.writer(),
            tracked: channels.tracked.writer(),
            tracked_results: channels.tracked_results.clone(),
            outages: self.outages.clone(),
            orders: self.orders.clone(),
        };
        thread::spawn("tracking", move || tracking::run(inputs))?;
        let inputs = connectivity::Inputs {
            node: settings.node,
            name: settings.name.clone(),
            cluster: self.dialer.identity.cluster().to_owned(),
            incarnation: settings.incarnation,
            timing: self.timing,
            state: self.state.clone(),
            report: self.report.clone(),
            clearance: channels.clearance.writer(),
            links: channels.links.writer(),
            pace: self.pace.clone(),
            orders: self.orders.clone(),
        };
        thread::spawn("connectivity", move || connectivity::run(inputs)).map(drop)
    }

    /// Starts the thread that checks real servers and reports the failed servers to the leader.
    fn start_checks(&self, server_changes: notify::ServerChangeSender) -> anyhow::Result<()> {
        let channels = &self.channels;
        let summary = summary::Inputs {
            timing: self.timing,
            state: self.state.clone(),
            health: channels.health.reader(),
            reasons: channels.reasons.reader(),
            report: self.report.clone(),
            served: tokio::sync::watch::Sender::default(),
        };
        tokio::spawn(summary::record_served(self.raft.clone(), summary.served.subscribe()));
        let inputs = health::Inputs {
            node: self.settings.node,
            sources: self.dialer.sources.clone(),
            sockets: health::socket_limit()?,
            state: self.state.clone(),
            open: channels.open.reader(),
            numbers: channels.numbers.reader(),
            health: channels.health.writer(),
            reasons: channels.reasons.writer(),
            check_results: channels.check_results.clone(),
            server_changes,
        };
        let source_vips = source_vips::Inputs {
            state: self.state.clone(),
            health: channels.health.reader(),
            holding: channels.holding(),
            own_report: self.own_report.clone(),
            sources: self.dialer.sources.clone(),
            report: self.report.clone(),
        };
        let all = async move || {
            tokio::join!(health::run(inputs), summary::run(summary), source_vips::run(source_vips));
        };
        thread::spawn("health", all).map(drop)
    }

    fn start_services(&self, connections: ToConnections) -> anyhow::Result<Thread> {
        let channels = &self.channels;
        let journal = paths::services_journal(&self.dialer.identity);
        let servers = VirtualServers::open(
            self.settings.node,
            &journal,
            channels.loads.writer(),
            connections,
            self.reporter.clone(),
        );
        let inputs = services::Inputs {
            servers: servers.with_context(|| journal.display().to_string())?,
            desired: channels.desired.reader(),
            programmed: channels.programmed.reader(),
            health: channels.health.reader(),
            report: self.report.clone(),
            services_ready: channels.services_ready.writer(),
        };
        thread::spawn("services", move || services::run(inputs))
    }
}
