//! Starts the daemon's tasks and threads, and connects them with [channels](super::channels).
//!
//! Raft runs already. Every member adds these, in this file:
//!
//! - The **governor** grants leases, and **membership** changes the voters, while this member leads.
//! - The **lease** thread renews this member's leases, and opens and closes the fence.
//! - The **guard**, a second process, releases the leases if the daemon dies or hangs.
//! - Tasks record this start, events and outages in the log, and look for clones and forks.
//! - Tasks keep the addresses, the certificate and the timing in the data directory current.
//! - **capacity** watches conntrack and the source ports, and sends the checks' bare probes.
//! - **client-probes** tries the other members' VIPs, **holder-probe** answers a load balancer, and
//!   **disk-reserve** keeps space for the log.
//!
//! A director also runs these, in [`director`]:
//!
//! - **kernel** binds the VIPs, **vrrp** sends adverts, and **cloud** moves cloud addresses.
//! - **services** programs the virtual servers, and **health** checks their real servers.
//! - **tracking** and **connectivity** find out whether this director can serve.
//! - **connections** copies the balanced connections, and **tickles** resets those that end here.
//! - **notify** runs scripts, **migration** stops keepalived, and a task calls a pair's arbiter.
//!
//! Last, [`api`] starts the gRPC servers and **http**, and the tasks for alerts, reloads, reverts
//! and automatic timing.

mod api;
mod director;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use leasehold_dataplane::fence::{Fence, Gate};
use leasehold_dataplane::link::pace::Pace;
use leasehold_model::{MemberReport, Role};
use leasehold_node_core::lease::member::{self, Fencing};
use leasehold_node_lease::holding::{self, Order};
use leasehold_node_lease::{
    Outages, ReportSender, ToLeader, ToVoters, VoterCalls, forks, governor, membership,
};
use leasehold_raft::identity::{Directory, Settings};
use leasehold_raft::lease::{Profile, Timing};
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::State;
use leasehold_raft::store::Probe;
use tokio::net::{TcpListener, UnixListener};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use super::channels::Channels;
use super::start::Http;
use super::stop::Running;
use crate::api::grpc::config::file::LocalFile;
use crate::api::http;
use crate::director::connections::exchange::CopyReceiver;
use crate::director::connections::link::{self, StoreHandle};
use crate::director::guard::pipe::GuardPipe;
use crate::director::tickles::exchange::ListReceiver;
use crate::director::{guard, lease, own_real_servers};
use crate::member::data_dir::DataDir;
use crate::member::datagrams::Sockets;
use crate::member::delivery::Delivery;
use crate::member::dial::Dialer;
use crate::member::events::{self, Reporter};
use crate::member::outages::OutageRecorder;
use crate::member::{
    address, capacity, certificate, client_probes, clones, disk_space, dns, incarnation,
    introduction, saved_outages, timing,
};
use crate::support::paced::{Paced, paced};
use crate::support::thread::{self, Thread};
use crate::support::{paths, priority};

/// The capacity of the lease thread's command queue: one command for every possible group.
const ORDERS: usize = 4096;

/// The resources that the `start` module has opened.
pub(super) struct Parts {
    pub(super) first_report: MemberReport,
    pub(super) dialer: Arc<Dialer>,
    pub(super) directory: Directory,
    pub(super) timing: Timing,
    /// The profiles that this node can't run with, and why.
    pub(super) unfit: BTreeMap<Profile, String>,
    pub(super) fencing: Fencing,
    pub(super) fence: Option<(Fence, Gate)>,
    pub(super) watchdog: Option<PathBuf>,
    pub(super) raft: RaftNode,
    pub(super) listeners: Vec<TcpListener>,
    pub(super) socket: UnixListener,
    pub(super) http: Option<Http>,
    pub(super) holder_probe: Option<SocketAddr>,
    pub(super) cluster_file: Option<PathBuf>,
}

pub(super) fn assemble(parts: Parts, operators: &Handle) -> anyhow::Result<Running> {
    let Parts { dialer, directory, timing, raft, .. } = parts;
    let settings = directory.settings().clone();
    let data_dir = directory.path().to_owned();
    let store = directory.store();
    let directory = DataDir::new(directory);
    let state = raft.state();
    let (orders, orders_reader) = mpsc::channel(ORDERS);
    let (list_receiver, received_lists) = ListReceiver::new(raft.state());
    let (copy_receiver, copy_calls) = CopyReceiver::new();
    let link = link::channels();
    let channels = Channels::default();
    let report = ReportSender::new(parts.first_report);
    let daemon = Daemon {
        governor: governor::spawn(raft.clone(), channels.liveness.reader()),
        pin_dir: parts.fence.is_some().then(|| paths::pin_dir(&dialer.identity)),
        pace: Pace::new(&settings.name, move || state.borrow().config.clone()),
        channels,
        own_report: report.subscribe(),
        report: report.clone(),
        state: paced(raft.state()),
        reporter: Reporter::new(settings.name.clone()),
        outages: saved_outages::restore(&data_dir, (settings.node, settings.incarnation)),
        delivery: Delivery::new(report.clone()),
        orders,
        list_receiver,
        copy_receiver,
        connections: link.0.store.clone(),
        settings,
        timing,
        raft: raft.clone(),
        dialer: dialer.clone(),
        cluster_file: parts.cluster_file.map(|path| LocalFile::new(path, data_dir.clone())),
        data_dir,
    };
    let Settings { node, incarnation, .. } = daemon.settings;
    daemon.start_membership(operators);
    let outages = daemon.start_events(operators);
    daemon.start_probes(parts.holder_probe)?;
    disk_space::watch(&store, report.clone())?;
    let guarded = guard::Settings {
        data_dir: daemon.data_dir.clone(),
        daemon: i32::try_from(std::process::id()).context("converting the process ID")?,
        pin_dir: daemon.pin_dir.clone(),
        watchdog: parts.watchdog,
        hung_after: guard::hung_after(&timing),
    };
    let (pipe, guard) = guard::pipe::spawn(node, &guarded)?;
    let (address, listeners) =
        address::spawn(directory.clone(), raft.clone(), dialer, parts.listeners, report.clone())?;
    daemon.keep_directory_current(&directory);
    let (fence, gate) = parts.fence.unzip();
    let (to_voters, voter) = daemon.to_voters(&address);
    let lease = daemon.start_lease(parts.fencing, gate, pipe, orders_reader, to_voters)?;
    let threads = match daemon.settings.role {
        Role::Director => daemon.start_director(fence, received_lists, copy_calls, link)?,
        Role::Witness => Vec::new(),
    };
    let (control, ending) = daemon.control(daemon.view(address), Probe::new(&store), parts.unfit);
    daemon.start_operator_tasks(&control, operators);
    let serving = daemon.serve(control.clone(), voter, ending, listeners, parts.socket, operators);
    let stopped = serving.stop.subscribe();
    let view = control.view.clone();
    let http =
        parts.http.map(|http| daemon.start_http(http, control, store, stopped)).transpose()?;
    Ok(Running {
        directory,
        node,
        incarnation,
        raft,
        view,
        report,
        orders: daemon.orders.clone(),
        guard,
        lease,
        threads,
        serving,
        http,
        recorder: daemon.recorder(),
        outages,
    })
}

/// The handles and channels that the daemon's threads share.
struct Daemon {
    settings: Settings,
    data_dir: PathBuf,
    /// The timing when the daemon started. Later changes are not reflected here.
    timing: Timing,
    /// Where the fence is pinned, if this node has one.
    pin_dir: Option<PathBuf>,
    raft: RaftNode,
    governor: governor::Handle,
    dialer: Arc<Dialer>,
    channels: Channels,
    pace: Pace,
    report: ReportSender,
    /// Subscribed before any thread starts, so that its clones miss no change.
    own_report: watch::Receiver<MemberReport>,
    state: Paced<Arc<State>>,
    orders: mpsc::Sender<Order>,
    list_receiver: ListReceiver,
    copy_receiver: CopyReceiver,
    connections: StoreHandle,
    reporter: Reporter,
    outages: Outages,
    delivery: Delivery,
    cluster_file: Option<Arc<LocalFile>>,
}

impl Daemon {
    /// Starts the tasks that make this daemon a member.
    fn start_membership(&self, operators: &Handle) {
        let Self { raft, settings, dialer, .. } = self;
        tokio::spawn(membership::reconcile(raft.clone()));
        tokio::spawn(introduction::run(raft.clone(), settings.clone(), settings.incarnation));
        tokio::spawn(introduction::record_spare_addresses(raft.clone(), settings.clone()));
        tokio::spawn(own_real_servers::record(raft.clone(), self.report.subscribe()));
        let search =
            clones::exit_if_original_appears(settings.clone(), dialer.clone(), raft.state());
        // Closing a packet socket blocks, so this stays off Raft's runtime.
        operators.spawn(search);
    }

    /// Starts the tasks that save what the next start needs before it has read the log.
    fn keep_directory_current(&self, directory: &DataDir) {
        let Self { raft, dialer, .. } = self;
        let run = (self.settings.node, self.settings.incarnation);
        tokio::spawn(address::follow_peers(directory.clone(), paced(raft.state())));
        tokio::spawn(dns::refresh(raft.clone(), dialer.clone(), directory.clone()));
        tokio::spawn(incarnation::exit_if_superseded(raft.state(), run, directory.clone()));
        tokio::spawn(certificate::renew_when_due(dialer.clone(), directory.clone(), raft.state()));
        tokio::spawn(timing::save_changes(directory.clone(), self.state.clone(), self.timing, run));
    }

    /// Also starts the task that looks for forks, which shares the sockets.
    fn to_voters(&self, address: &address::Handle) -> (ToVoters<Sockets>, VoterCalls) {
        let Self { channels, raft, dialer, .. } = self;
        let links = (self.settings.role == Role::Director).then(|| channels.links.reader());
        let sockets = Sockets::new(raft.clone(), dialer.clone(), address.listening.clone(), links);
        let (to_voters, calls, channels) =
            ToVoters::new(raft.clone(), dialer.clone(), sockets, channels.paths.writer());
        let Settings { name, incarnation, .. } = self.settings.clone();
        let raft = raft.clone();
        let keys = dialer.identity.clone();
        let report = self.report.clone();
        tokio::spawn(forks::run(forks::Inputs { raft, name, incarnation, keys, channels, report }));
        (to_voters, calls)
    }

    fn start_lease(
        &self,
        fencing: Fencing,
        gate: Option<Gate>,
        guard: GuardPipe,
        orders: mpsc::Receiver<Order>,
        to_voters: ToVoters<Sockets>,
    ) -> anyhow::Result<Thread> {
        let Self { channels, raft, governor, dialer, timing, .. } = self;
        let Settings { node, name, incarnation, .. } = self.settings.clone();
        let machine = lease::Machine {
            settings: member::Settings { node, name, incarnation, timing: *timing, fencing },
            gate,
            guard,
            farewells: channels.farewells.reader(),
            desired: channels.desired.writer(),
            handover: channels.handover.writer(),
            open: channels.open.writer(),
            lateness: channels.lateness.writer(),
            suspends: lease::Suspends::new(),
            load: priority::Load::default(),
            timer: None,
        };
        let inputs = holding::Inputs {
            state: raft.state(),
            leadership: raft.leadership(),
            won_spare: raft.won_spare(),
            own_report: self.own_report.clone(),
            orders,
            programmed: channels.programmed.reader(),
            handed_over: channels.handed_over.reader(),
            to_leader: ToLeader::new(governor.clone(), raft, dialer.clone()),
            to_voters,
            liveness: channels.liveness.writer(),
            outages: self.outages.clone(),
        };
        thread::spawn("lease", move || lease::run(machine, inputs))
    }

    fn holder_probe(&self) -> http::HolderProbe {
        http::HolderProbe {
            node: self.settings.node,
            state: self.raft.state(),
            holding: self.channels.holding(),
        }
    }

    /// Starts the threads that answer a load balancer's probes, watch this host's capacity, and probe
    /// the other members.
    fn start_probes(&self, holder_probe: Option<SocketAddr>) -> anyhow::Result<()> {
        if let Some(address) = holder_probe {
            let probe = self.holder_probe();
            let report = self.report.clone();
            thread::spawn("holder-probe", move || probe.listen(address, report))?;
        }
        let inputs = capacity::Inputs {
            is_director: self.settings.role == Role::Director,
            state: self.raft.state(),
            report: self.report.clone(),
            figures: self.channels.figures.writer(),
        };
        thread::spawn("capacity", move || capacity::run(inputs))?;
        let inputs = client_probes::Inputs {
            node: self.settings.node,
            timing: self.timing,
            state: self.raft.state(),
            liveness: self.channels.liveness.reader(),
            sources: self.dialer.sources.clone(),
            pace: self.pace.clone(),
            report: self.report.clone(),
        };
        thread::spawn("client-probes", move || client_probes::run(inputs)).map(drop)
    }

    fn recorder(&self) -> events::Recorder {
        events::Recorder { reporter: self.reporter.clone(), raft: self.raft.clone() }
    }

    fn start_events(&self, operators: &Handle) -> OutageRecorder {
        operators.spawn(events::run(events::Inputs {
            recorder: self.recorder(),
            governor: self.governor.clone(),
            paths: self.channels.paths.reader(),
            no_quorum: self.channels.no_quorum.writer(),
            report: self.report.clone(),
        }));
        let outages = OutageRecorder {
            outages: self.outages.clone(),
            raft: self.raft.clone(),
            dialer: self.dialer.clone(),
            reporter: self.reporter.clone(),
            open: self.channels.open.reader(),
            taken: self.channels.taken.reader(),
            own_report: self.own_report.clone(),
            data_dir: self.data_dir.clone(),
            saved: Arc::default(),
        };
        operators.spawn(outages.clone().run());
        outages
    }
}
