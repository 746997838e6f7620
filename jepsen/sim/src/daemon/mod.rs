//! A member's daemon: Leasehold's real consensus, store, governor and lease loop on a simulated
//! machine.

mod alerts;
pub(crate) mod ancestry;
mod attachments;
mod client_probes;
mod formats;
pub(crate) mod joining;
pub(crate) mod keys;
mod machine;
mod migration;
mod proposals;
mod report;
mod socket;
mod spare_vote;
mod stop;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use leasehold_model::{NodeId, Role};
use leasehold_node_lease::{
    LeaseService, Outages, ReportSender, ToLeader, ToVoters, calling_node, forks, governor,
    membership,
};
use leasehold_proto::peer::lease_server::LeaseServer;
use leasehold_raft::lease::Timing;
use leasehold_raft::network::{Channels, RaftService};
use leasehold_raft::node::{RaftNode, RaftSettings};
use leasehold_raft::state::FORMAT;
use leasehold_raft::store;
use serde_json::json;
use tokio::sync::{mpsc, watch};

use keys::HashKeys;
pub(crate) use proposals::{Ledger, OperatorRequest, VIP_OF_COPY, changes};
use socket::{Received, Socket};

use crate::disk::{Disk, Paced};
use crate::network::{DaemonRun, Moved, Network, Wires, address_of};
use crate::plant::Plant;
use crate::shape::Shape;
use crate::world::Shared;

/// The services of one run of the daemon, to which the network delivers calls.
#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) node: RaftNode,
    pub(crate) governor: governor::Handle,
    pub(crate) report: ReportSender,
    pub(crate) raft: RaftService,
    pub(crate) lease: LeaseServer<LeaseService>,
}

/// The components of one run of the daemon.
#[derive(Clone)]
pub(crate) struct Parts {
    pub(crate) life: DaemonRun,
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) shape: Shape,
    pub(crate) moved: Moved,
    /// Set by the signal for a clean stop.
    pub(crate) is_stopping: watch::Sender<bool>,
    pub(crate) timing: Timing,
    /// The log format that this daemon announces.
    pub(crate) format: u8,
    pub(crate) plant: Option<Plant>,
    pub(crate) disk: Disk,
    pub(crate) dir: PathBuf,
    pub(crate) world: Shared,
    pub(crate) network: Network,
    pub(crate) ledger: Arc<Mutex<Ledger>>,
    /// The daemon's gRPC services, set once it has started.
    pub(crate) services: Arc<Mutex<Option<Services>>>,
    pub(crate) ended: Arc<Mutex<Option<String>>>,
}

impl Parts {
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn role(&self) -> Role {
        self.shape.role(self.host())
    }

    fn host(&self) -> usize {
        self.life.0
    }
}

/// Runs the daemon until Raft fails. A simulated crash drops this future with its runtime.
pub(crate) async fn run(
    parts: Parts,
    requests: mpsc::Receiver<OperatorRequest>,
    received: Received,
) {
    let why = match serve(&parts, requests, received).await {
        Ok(why) | Err(why) => why,
    };
    // Keep the directory's path out of the trace.
    let why = why.replace(&parts.dir.display().to_string(), "DIR");
    parts.world.lock().note(parts.host(), "daemon_ends", &json!(why));
    *parts.ended.lock().expect("nothing that holds this lock panics") = Some(why);
}

async fn serve(
    parts: &Parts,
    requests: mpsc::Receiver<OperatorRequest>,
    received: Received,
) -> Result<String, String> {
    let opened = store::open_on(Box::new(parts.disk.clone()), &parts.dir);
    let (opened, writer) = opened.map_err(|error| error.to_string())?;
    tokio::spawn(Paced::new(writer, parts.disk.clone()));
    let settings = RaftSettings {
        node: parts.node,
        name: parts.name.clone(),
        address: address_of(parts.host()),
        timing: parts.timing,
    };
    let wires: Arc<dyn Channels> =
        Arc::new(Wires { life: parts.life, network: parts.network.clone(), moved: parts.moved });
    let raft = RaftNode::start(settings, opened, wires.clone());
    let raft = raft.await.map_err(|error| error.to_string())?;
    let liveness = watch::Sender::default();
    let governor = governor::spawn(raft.clone(), liveness.subscribe());
    let socket = Socket { parts: parts.clone(), state: raft.state(), received };
    let (to_voters, voter, channels) =
        ToVoters::new(raft.clone(), wires.clone(), socket, watch::Sender::default());
    let report = ReportSender::new(machine::first_report(parts.role()));
    let identity = parts.ledger().runs[&parts.life].clone();
    let has_ca_key =
        parts.role() == Role::Director && parts.plant != Some(Plant::ForkStatementsLost);
    tokio::spawn(forks::run(forks::Inputs {
        raft: raft.clone(),
        name: parts.name.clone(),
        incarnation: parts.life.1,
        keys: Arc::new(HashKeys { identity, has_ca_key }),
        channels,
        report: report.clone(),
    }));
    // A sole voter waits for a leader only as long as a real connection can hang.
    parts.network.reset_calls_to(parts.host());
    *parts.services.lock().expect("nothing that holds this lock panics") = Some(Services {
        node: raft.clone(),
        governor: governor.clone(),
        report: report.clone(),
        raft: raft.raft_service(Some(Arc::new(calling_node))),
        lease: LeaseServer::new(LeaseService {
            raft: raft.clone(),
            governor: governor.clone(),
            voter,
            outages: Outages::new((raft.node(), parts.life.1), [].into()),
        }),
    });
    if parts.plant == Some(Plant::LeaderUnreached) {
        tokio::spawn(invent_reports(raft.clone()));
    }
    tokio::spawn(note_leadership(parts.clone(), raft.clone()));
    if parts.format < FORMAT {
        tokio::spawn(formats::judge(parts.clone(), raft.clone()));
    }
    tokio::spawn(membership::reconcile(raft.clone()));
    tokio::spawn(note_voters(parts.clone(), raft.clone()));
    if parts.shape.has_arbiter && parts.role() == Role::Director {
        tokio::spawn(spare_vote::run(parts.clone(), raft.clone(), report.clone()));
    }
    if parts.world.lock().receiver.is_some() {
        let sender = alerts::Sender {
            parts: parts.clone(),
            raft: raft.clone(),
            governor: governor.clone(),
            report: report.clone(),
            liveness: liveness.subscribe(),
            no_quorum: watch::Sender::default(),
        };
        tokio::spawn(sender.run());
    }
    let to_leader = ToLeader::new(governor, &raft, wires);
    tokio::spawn(machine::run(parts.clone(), raft.clone(), to_leader, to_voters, liveness, report));
    tokio::spawn(proposals::run(parts.clone(), raft.clone(), requests));
    Ok(raft.fatal().await)
}

/// Makes a leader believe that every voter reaches it.
async fn invent_reports(raft: RaftNode) {
    loop {
        for voter in raft.members().voters.into_keys() {
            raft.record_report(voter, [].into(), 0);
        }
        tokio::time::sleep(raft.timing().renew_interval).await;
    }
}

/// Writes the applied changes of the voters into the trace.
async fn note_voters(parts: Parts, raft: RaftNode) -> Option<()> {
    let (mut states, mut noted) = (raft.state(), Vec::new());
    loop {
        let state = states.wait_for(|state| state.voters != noted).await.ok()?.clone();
        noted.clone_from(&state.voters);
        parts.world.lock().note(
            parts.host(),
            "voters",
            &json!({"sets": noted, "applied": state.applied}),
        );
    }
}

/// Writes changes of leadership into the trace.
async fn note_leadership(parts: Parts, raft: RaftNode) {
    let (mut leadership, mut noted) = (raft.leadership(), None);
    while leadership.changed().await.is_ok() {
        let term = leadership.borrow_and_update().own_term();
        if std::mem::replace(&mut noted, term) == term {
            continue;
        }
        let what = if term.is_some() { "leads" } else { "deposed" };
        parts.world.lock().note(parts.host(), what, &json!(term));
    }
}
