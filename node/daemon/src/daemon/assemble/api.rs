//! Starts what operators and peers call: the gRPC servers, HTTP, and the tasks that go with them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use leasehold_model::Role;
use leasehold_node_lease::{LeaseService, VoterCalls};
use leasehold_raft::identity::RefusalLog;
use leasehold_raft::lease::Profile;
use leasehold_raft::store::Probe;
use tokio::net::{TcpListener, UnixListener};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, watch};

use super::Daemon;
use crate::api::alerts::{self, AlertSender};
use crate::api::grpc::config::file::{follow, reload};
use crate::api::grpc::config::watch::{MAX_WATCHERS, Watchers};
use crate::api::grpc::config::{ConfigService, confirm};
use crate::api::grpc::control::ControlService;
use crate::api::grpc::members::admission::{AdmissionService, MAX_CONCURRENT_JOINS};
use crate::api::grpc::transport::author::Authors;
use crate::api::grpc::transport::serve::{self, Services};
use crate::api::grpc::transport::standard_services;
use crate::api::peers::Peers;
use crate::api::status::state_dump;
use crate::api::status::view::View;
use crate::api::timing::ClusterTiming;
use crate::api::timing::change::tune;
use crate::api::{http, metrics};
use crate::daemon::start::Http;
use crate::daemon::stop::Serving;
use crate::member::address;
use crate::support::priority;
use crate::support::thread::{self, Thread};

impl Daemon {
    /// Starts the tasks that inform an operator, or change the cluster as one would.
    pub(super) fn start_operator_tasks(&self, control: &ControlService, operators: &Handle) {
        let ControlService { view, config, timing, alerts, watching, .. } = control;
        operators.spawn(state_dump::on_signal(view.clone()));
        operators.spawn(tune(timing.clone()));
        operators.spawn(alerts::run(alerts.clone(), self.state.clone(), watching.stopping.clone()));
        operators.spawn(reload::on_sighup(config.clone()));
        if view.is_director {
            operators.spawn(confirm::revert_when_due(self.raft.clone(), self.settings.incarnation));
        }
        let Some(file) = self.cluster_file.clone() else { return };
        let settings = self.settings.clone();
        let report = self.report.clone();
        operators.spawn(crate::member::secret::watch(file.path.clone(), settings, report));
        operators.spawn(follow::run(config.clone(), file, self.report.clone()));
    }

    pub(super) fn start_http(
        &self,
        http: Http,
        control: ControlService,
        store: PathBuf,
        mut stopped: watch::Receiver<bool>,
    ) -> anyhow::Result<Thread> {
        let sources = metrics::Sources {
            view: control.view,
            store,
            pin_dir: self.pin_dir.clone(),
            tallies: self.channels.tallies.reader(),
            tracked: self.channels.tracked.reader(),
            keepalived_names: http.keepalived_names,
        };
        let routes = http::Routes::new(sources, self.holder_probe(), control.watching.stopping);
        thread::spawn("http", async move || {
            // HTTP is unauthenticated, so its clients must not take CPU time from heartbeats.
            priority::lower_thread();
            tokio::select! {
                () = http::run(http.address, routes) => {}
                _ = stopped.wait_for(|stop| *stop) => {}
            }
        })
    }

    pub(super) fn view(&self, address: address::Handle) -> View {
        let channels = &self.channels;
        View {
            node: self.settings.node,
            name: self.settings.name.clone(),
            incarnation: self.settings.incarnation,
            is_director: self.settings.role == Role::Director,
            raft: self.raft.clone(),
            governor: self.governor.clone(),
            peers: Peers::new(self.dialer.clone(), self.raft.clone()),
            holder_calls: Default::default(),
            identity: self.dialer.identity.clone(),
            address,
            data_dir: self.data_dir.clone(),
            arbiter: self.cluster_file.as_ref().map(|file| file.arbiter.subscribe()),
            open: channels.open.reader(),
            lateness: channels.lateness.reader(),
            health: channels.health.reader(),
            reasons: channels.reasons.reader(),
            check_results: channels.check_results.clone(),
            tracked_results: channels.tracked_results.clone(),
            no_quorum: channels.no_quorum.reader(),
            liveness: channels.liveness.reader(),
            paths: channels.paths.reader(),
            outages: self.outages.clone(),
            outbox: self.reporter.outbox(),
            figures: channels.figures.reader(),
            loads: channels.loads.reader(),
            connections: self.connections.clone(),
            vrrp: channels.vrrp.reader(),
            own_report: self.own_report.clone(),
        }
    }

    /// Builds the control service, and the sender that notifies it when the daemon stops.
    pub(super) fn control(
        &self,
        view: View,
        disk: Probe,
        unfit: BTreeMap<Profile, String>,
    ) -> (ControlService, watch::Sender<bool>) {
        let Self { raft, dialer, .. } = self;
        let (ending, ends) = watch::channel(false);
        let permits = Arc::new(Semaphore::new(MAX_WATCHERS));
        let peers = view.peers.clone();
        let timing = ClusterTiming {
            node: self.settings.node,
            name: self.settings.name.clone(),
            raft: raft.clone(),
            peers: peers.clone(),
            lateness: self.channels.lateness.reader(),
            claim_time: self.channels.claim_time.reader(),
            disk,
            last_disk_test: Arc::default(),
            unfit,
        };
        let config = ConfigService {
            raft: raft.clone(),
            view: view.clone(),
            peers: peers.clone(),
            timing: timing.clone(),
            file: self.cluster_file.clone(),
            writers: Arc::default(),
            tracked: self.channels.tracked.reader(),
            holding: self.channels.holding(),
            sources: dialer.sources.clone(),
            pace: self.pace.clone(),
        };
        let control = ControlService {
            watching: Watchers { state: raft.state(), stopping: ends, permits },
            alerts: AlertSender { view: view.clone(), delivery: self.delivery.clone() },
            raft: raft.clone(),
            view,
            peers,
            authors: Authors::default(),
            config,
            timing,
        };
        (control, ending)
    }

    /// Starts the gRPC servers: the TLS port for peers and operators, and the Unix socket for
    /// operators.
    pub(super) fn serve(
        &self,
        control: ControlService,
        voter: VoterCalls,
        ending: watch::Sender<bool>,
        listeners: mpsc::Receiver<TcpListener>,
        socket: UnixListener,
        operators: &Handle,
    ) -> Serving {
        let raft = self.raft.clone();
        let outages = self.outages.clone();
        let governor = self.governor.clone();
        let services = Services {
            lease: LeaseService { raft: raft.clone(), governor, voter, outages },
            lists: self.list_receiver.clone(),
            copies: self.copy_receiver.clone(),
            admission: AdmissionService {
                raft: raft.clone(),
                dialer: self.dialer.clone(),
                settings: self.settings.clone(),
                cluster_file: self.cluster_file.as_ref().map(|file| file.path.clone()),
                refusals: RefusalLog::default(),
                join_permits: Semaphore::new(MAX_CONCURRENT_JOINS),
            },
            control: control.clone(),
            operators: operators.clone(),
        };
        let stop = watch::Sender::new(false);
        let until_stop = || {
            let mut stopped = stop.subscribe();
            // A dropped sender also means stop.
            async move { drop(stopped.wait_for(|stop| *stop).await) }
        };
        let paced = raft.clone();
        let health =
            standard_services::health(move || raft.has_leader(), move |span| paced.pause(span));
        let local = operators.spawn(serve::local(socket, control, health.clone(), until_stop()));
        let peers = tokio::spawn(serve::peers(listeners, services, health, until_stop()));
        Serving { peers, local, stop, stopping: ending }
    }
}
