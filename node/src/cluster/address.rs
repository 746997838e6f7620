//! Keeps where this node listens and where the cluster looks for it the same, and says so where
//! this machine has lost the address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use leasehold_model::{Instance, NodeId};
use leasehold_node_core::place::{Step, next};
use leasehold_node_lease::Group;
use leasehold_proto::control::StatusRequest;
use leasehold_proto::control::control_client::ControlClient;
use leasehold_proto::peer::ProposeRequest;
use leasehold_proto::peer::lease_client::LeaseClient;
use leasehold_raft::identity::{Directory, Error, Identity, Settings};
use leasehold_raft::state::{Command, FORMAT, Outcome, State};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tonic::transport::Channel;

use super::{certificate, listen};
use crate::dial::Dialer;
use crate::own_address;
use crate::paced::{Paced, paced};

const LOOK_AGAIN: Duration = Duration::from_secs(2);

/// A peer that is up answers a question within this.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// A leader has it committed within this.
const TOLD_WITHIN: Duration = Duration::from_secs(10);

/// What the rest of the daemon has to do with it.
#[derive(Clone, Debug)]
pub(crate) struct Handle {
    orders: mpsc::Sender<Order>,
    notice: watch::Receiver<Option<String>>,
    /// Locked for this process for as long as anybody has it.
    directory: Arc<Mutex<Directory>>,
}

#[derive(Debug)]
struct Order {
    address: String,
    answer: oneshot::Sender<anyhow::Result<()>>,
}

impl Handle {
    /// What keeps the others from this node, and what to do about it.
    pub(crate) fn notice(&self) -> Option<String> {
        self.notice.borrow().clone()
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        lock(&self.directory).path().to_owned()
    }

    pub(crate) fn identity(&self) -> Arc<Identity> {
        lock(&self.directory).identity()
    }

    /// See [`Directory::take_certificate`].
    pub(crate) async fn take_certificate(&self, pem: String) -> anyhow::Result<()> {
        with(&self.directory, move |directory| directory.take_certificate(&pem)).await
    }

    /// Has this node listen at `address` too, and returns once it does, and will after a restart.
    pub(crate) async fn listen(&self, address: String) -> anyhow::Result<()> {
        let (answer, done) = oneshot::channel();
        let stopping = || anyhow!("this node is stopping");
        self.orders.send(Order { address, answer }).await.map_err(|_| stopping())?;
        done.await.map_err(|_| stopping())?
    }
}

/// `first` is where this node listens at its start. Gives all that peers may come in by.
pub(crate) fn spawn(
    directory: Directory,
    group: Group,
    dialer: Arc<Dialer>,
    first: TcpListener,
) -> anyhow::Result<(Handle, mpsc::Receiver<TcpListener>)> {
    let (orders, queue) = mpsc::channel(1);
    let (more, listeners) = mpsc::channel(1);
    let bound = [first.local_addr()?].into();
    more.try_send(first).context("handing the first listener on")?;
    let (say, notice) = watch::channel(None);
    let Settings { node, name, incarnation, listen: listens, .. } = directory.settings().clone();
    let identity = directory.identity();
    let agreed = recorded(&group.state().borrow(), node);
    let directory = Arc::new(Mutex::new(directory));
    tokio::spawn(find_members(Arc::clone(&identity), Arc::clone(&directory), paced(group.state())));
    let handle = Handle { orders, notice, directory: Arc::clone(&directory) };
    if identity.authority().is_err() {
        tokio::spawn(certificate::keep(dialer.clone(), handle.clone(), group.state()));
    }
    let keeper = Keeper {
        directory,
        dialer,
        group,
        more,
        node,
        name,
        incarnation,
        listens,
        bound,
        agreed,
        say,
    };
    tokio::spawn(keeper.run(queue));
    Ok((handle, listeners))
}

/// Has this node look for the others where the log says that they are.
async fn find_members(
    identity: Arc<Identity>,
    directory: Arc<Mutex<Directory>>,
    mut state: Paced<Arc<State>>,
) {
    let mut noted = lock(&directory).settings().moved.clone();
    loop {
        let now = state.borrow_and_update().clone();
        if !now.members.is_empty() {
            let members = now.members.iter().map(|(id, one)| (*id, one.address.as_str()));
            let moved = identity.locate(&members.collect::<BTreeMap<_, _>>());
            if moved != noted {
                noted.clone_from(&moved);
                if let Err(error) =
                    with(&directory, |one| one.update(|settings| settings.moved = moved)).await
                {
                    tracing::warn!("{error:#}");
                }
            }
        }
        if state.changed().await.is_err() {
            return;
        }
    }
}

/// Works on the data directory, apart from the runtime's threads: that waits for the disk.
async fn with<T: Send + 'static>(
    directory: &Arc<Mutex<Directory>>,
    work: impl FnOnce(&mut Directory) -> Result<T, Error> + Send + 'static,
) -> anyhow::Result<T> {
    let directory = Arc::clone(directory);
    Ok(tokio::task::spawn_blocking(move || work(&mut lock(&directory))).await??)
}

fn lock(directory: &Mutex<Directory>) -> MutexGuard<'_, Directory> {
    directory.lock().unwrap_or_else(PoisonError::into_inner)
}

fn recorded(state: &State, node: NodeId) -> Option<String> {
    state.members.get(&node).map(|one| one.address.clone())
}

struct Keeper {
    directory: Arc<Mutex<Directory>>,
    dialer: Arc<Dialer>,
    group: Group,
    more: mpsc::Sender<TcpListener>,
    node: NodeId,
    name: String,
    incarnation: u64,
    listens: String,
    /// All that it listens on until its next start.
    bound: BTreeSet<SocketAddr>,
    /// Where the cluster looked for this node when that was last seen to agree with `listens`.
    agreed: Option<String>,
    say: watch::Sender<Option<String>>,
}

impl Keeper {
    async fn run(mut self, mut orders: mpsc::Receiver<Order>) {
        loop {
            let said = self.look().await.unwrap_or_else(|error| Some(format!("{error:#}")));
            if *self.say.borrow() != said {
                if let Some(why) = &said {
                    tracing::warn!("{why}");
                }
                self.say.send_replace(said);
            }
            tokio::select! {
                order = orders.recv() => {
                    let Some(Order { address, answer }) = order else { return };
                    // Whoever asked may have gone.
                    let _ = answer.send(self.listen(address).await);
                }
                () = tokio::time::sleep(LOOK_AGAIN) => {}
            }
        }
    }

    /// Does what can be done, and gives what is left for a person to do.
    async fn look(&mut self) -> anyhow::Result<Option<String>> {
        let state = self.group.state().borrow().clone();
        let peers = self.peers(&state);
        let notice = self.notice(&state, &peers).await?;
        let Some(recorded) = self.record(&state, &peers).await else { return Ok(notice) };
        match next(&self.listens, self.agreed.as_deref(), &recorded) {
            Step::Rest => self.agreed = Some(recorded),
            Step::Follow(address) => {
                // Where this machine lacks that address, whoever recorded it was mistaken.
                self.agreed = Some(recorded);
                if own_address::lacks(&address).is_none() {
                    self.listen(address).await?;
                    return Ok(None);
                }
            }
            Step::Tell if notice.is_none() => {
                self.tell(&peers).await.with_context(|| {
                    let (name, listens) = (&self.name, &self.listens);
                    format!("{name} listens at {listens}, and the cluster does not know it yet")
                })?;
                tracing::info!("the others reach {} at {} now", self.name, self.listens);
            }
            Step::Tell => {}
        }
        Ok(notice)
    }

    /// Apart from the runtime's threads, since a resolver may take its time.
    async fn notice(
        &self,
        state: &State,
        peers: &[(NodeId, String)],
    ) -> anyhow::Result<Option<String>> {
        let all = state.config.instances.values().flat_map(Instance::vips);
        let vips: BTreeSet<IpAddr> = all.map(|vip| vip.address).collect();
        let (name, listens) = (self.name.clone(), self.listens.clone());
        let peers: Vec<String> = peers.iter().map(|(_, address)| address.clone()).collect();
        let look =
            move || own_address::notice(&name, &listens, peers.iter().map(String::as_str), &vips);
        tokio::task::spawn_blocking(look).await.context("looking at this machine's addresses")
    }

    /// Where the others are. A node that never heard a leader knows whom it met when it joined.
    fn peers(&self, state: &State) -> Vec<(NodeId, String)> {
        let members = state.members.iter().map(|(id, one)| (*id, one.address.clone()));
        let mut peers: Vec<_> = members.collect();
        if peers.is_empty() {
            let directory = lock(&self.directory);
            let known = directory.settings().peers.iter();
            peers = known.map(|one| (one.id, one.address.clone())).collect();
        }
        peers.retain(|(id, _)| *id != self.node);
        peers
    }

    /// Where the cluster looks for this node. The log tells while a leader reaches this node; one
    /// that is looked for elsewhere has to ask.
    async fn record(&self, state: &State, peers: &[(NodeId, String)]) -> Option<String> {
        let committed = self.group.status().committed;
        if self.group.has_leader() && committed.is_some_and(|index| state.applied >= index) {
            return recorded(state, self.node);
        }
        for (peer, address) in peers {
            let asked = async {
                let mut client = ControlClient::new(self.connect(*peer, address).await.ok()?);
                let answer = client.status(StatusRequest {}).await.ok()?;
                serde_json::from_str::<Value>(&answer.into_inner().json).ok()
            };
            let Ok(Some(status)) = timeout(ANSWER_WITHIN, asked).await else { continue };
            let cluster = &status["cluster"];
            // One that lags, or has no leader either, may tell of what is over.
            if cluster["applied"].as_u64() < Some(state.applied) || cluster["leader"].is_null() {
                continue;
            }
            let mut nodes = status["nodes"].as_array()?.iter();
            let own = nodes.find(|one| one["id"].as_u64() == Some(self.node.0))?;
            return own["address"].as_str().map(str::to_owned);
        }
        None
    }

    async fn connect(&self, peer: NodeId, address: &str) -> anyhow::Result<Channel> {
        self.dialer.open(peer, address, self.group.silence()).await
    }

    /// Has the leader record where this node listens. Which of the peers leads is not known here:
    /// the others refuse.
    async fn tell(&self, peers: &[(NodeId, String)]) -> anyhow::Result<()> {
        let command = Command::Address { node: self.node, address: self.listens.clone() };
        if self.group.leadership().borrow().is_leader {
            return accepted(self.group.propose_local(command).await?.outcome);
        }
        // The log may know only an earlier version of this node, which could not read the command.
        let started =
            Command::Started { node: self.node, incarnation: self.incarnation, format: FORMAT };
        let requests = [
            ProposeRequest { command: serde_json::to_vec(&started)? },
            ProposeRequest { command: serde_json::to_vec(&command)? },
        ];
        let mut why = anyhow!("nobody else is known");
        for (peer, address) in peers {
            let told = async {
                let channel = timeout(ANSWER_WITHIN, self.connect(*peer, address)).await??;
                let mut leader = LeaseClient::new(channel);
                let mut outcome = Vec::new();
                for request in requests.clone() {
                    let answer = leader.propose(request).await;
                    let answer = answer.map_err(|status| anyhow!("{}", status.message()))?;
                    outcome = answer.into_inner().outcome;
                }
                anyhow::Ok(serde_json::from_slice(&outcome)?)
            };
            match timeout(TOLD_WITHIN, told).await {
                Ok(Ok(outcome)) => return accepted(outcome),
                Ok(Err(error)) => why = error.context(address.clone()),
                Err(_) => why = anyhow!("{address}: no answer within {TOLD_WITHIN:?}"),
            }
        }
        Err(why)
    }

    /// Listens at `address` too, and notes it as this node's. Connections that there are, and
    /// peers that have not heard of it yet, go on at the old one until the next start.
    async fn listen(&mut self, address: String) -> anyhow::Result<()> {
        if address == self.listens {
            return Ok(());
        }
        own_address::check_here(&address)?;
        // Back to one that it has not left yet, or the same under another name.
        let mut named = address.to_socket_addrs()?;
        let more = match named.any(|one| self.bound.contains(&one)) {
            true => None,
            false => Some(listen::bind(&address)?),
        };
        let listen = address.clone();
        with(&self.directory, |one| one.update(|settings| settings.listen = listen)).await?;
        if let Some(listener) = more {
            self.bound.insert(listener.local_addr()?);
            self.more.send(listener).await.context("the service of peers has ended")?;
        }
        tracing::info!("{} listens at {address} now", self.name);
        self.listens = address;
        Ok(())
    }
}

fn accepted(outcome: Outcome) -> anyhow::Result<()> {
    match outcome {
        Outcome::Done => Ok(()),
        Outcome::Refused(why) => bail!(why),
        other @ (Outcome::Applied { .. }
        | Outcome::Admitted { .. }
        | Outcome::Conflict { .. }
        | Outcome::Each(_)
        | Outcome::Stale) => bail!("an unexpected answer: {other:?}"),
    }
}
