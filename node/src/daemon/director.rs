//! The threads that a director has and a witness has not: they carry out what the lease thread
//! decides, and report what it should know.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::Sources;
use leasehold_dataplane::service::Health;
use leasehold_model::{Down, Eligibility, Role};
use leasehold_node_core::member::{Desired, OpenLeases};
use leasehold_node_lease::holding::Order;
use leasehold_raft::group::Leadership;
use leasehold_raft::identity::Identity;
use leasehold_raft::state::State;
use tokio::sync::{mpsc, watch};

use super::balancing;
use super::claims::Claims;
use super::kernel_thread::{self, KernelThread};
use super::reach_thread;
use super::start::thread;
use super::stop::{self, Thread};
use super::vrrp_thread;
use super::vrrp_view::VrrpView;
use crate::api::Loads;
use crate::notify;
use crate::paced::Paced;
use crate::spoken::Farewell;
use crate::tracking::{self, Numbers};

/// What one thread has for another of a flood of adverts: one that waits says it all.
const ADVERTS: usize = 256;

pub(super) struct Parts {
    pub(super) identity: Arc<Identity>,
    pub(super) name: String,
    pub(super) state: Paced<Arc<State>>,
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) desired: watch::Receiver<Desired>,
    pub(super) programmed: watch::Sender<u64>,
    pub(super) open: watch::Receiver<OpenLeases>,
    pub(super) eligibility: watch::Sender<Eligibility>,
    pub(super) orders: mpsc::Sender<Order>,
    pub(super) farewells: watch::Sender<Arc<Vec<Farewell>>>,
    /// Where this node's fence is pinned, if it has one.
    pub(super) pin_dir: Option<PathBuf>,
    pub(super) sources: Sources,
    pub(super) ttl: Duration,
    /// Of this start of the daemon.
    pub(super) incarnation: u64,
}

/// What the threads see, for `status`. A witness sees only itself.
#[derive(Clone)]
pub(crate) struct Seen {
    pub(crate) health: watch::Receiver<Health>,
    /// As the leader is told it.
    pub(crate) down: watch::Receiver<Option<Down>>,
    pub(crate) loads: watch::Receiver<Loads>,
    pub(crate) vrrp: watch::Receiver<VrrpView>,
    /// What this node says of itself.
    pub(crate) eligibility: watch::Receiver<Eligibility>,
}

impl Default for Seen {
    fn default() -> Self {
        Self {
            health: watch::channel(Health::default()).1,
            down: watch::channel(None).1,
            loads: watch::channel(Loads::default()).1,
            vrrp: watch::channel(VrrpView::default()).1,
            eligibility: watch::channel(Eligibility::default()).1,
        }
    }
}

pub(super) struct Director {
    /// Those that the end of the daemon waits for, in the order in which they end.
    pub(super) threads: Vec<(&'static str, Thread)>,
    pub(super) seen: Seen,
}

/// The threads that a member of this role has.
pub(super) fn start_as(role: Role, parts: Parts) -> anyhow::Result<Director> {
    match role {
        Role::Witness => {
            let eligibility = parts.eligibility.subscribe();
            Ok(Director { threads: Vec::new(), seen: Seen { eligibility, ..Seen::default() } })
        }
        Role::Director => start(parts),
    }
}

fn start(parts: Parts) -> anyhow::Result<Director> {
    let numbers = watch_fitness(&parts)?;
    let Parts { identity, name, state, desired, programmed, open, eligibility, .. } = parts;
    let Parts { leadership, orders, farewells, pin_dir, .. } = parts;
    let (put, services_put) = watch::channel(0);
    let [(doubt, doubted), (lower, lower_adverts)] = [(); 2].map(|()| mpsc::channel(ADVERTS));
    let (bound, still_bound) = watch::channel(BTreeSet::new());
    let (claims, claimed) = watch::channel(BTreeSet::new());
    let (vrrp_view, vrrp) = watch::channel(VrrpView::default());
    let balancing = balancing::start(balancing::Parts {
        identity: &identity,
        state: &state,
        eligibility: &eligibility,
        open: open.clone(),
        numbers,
        desired: desired.clone(),
        programmed: programmed.subscribe(),
        put,
        sources: parts.sources.clone(),
    })?;
    let kernel = kernel_thread(kernel_thread::Inputs {
        name: name.clone(),
        desired,
        programmed,
        eligibility: eligibility.clone(),
        orders: orders.clone(),
        leases: pin_dir.is_none().then(|| open.clone()),
        pin_dir,
        put: services_put,
        doubted,
        ttl: parts.ttl,
        sources: parts.sources,
        bound,
        claims: Claims::new(claims),
    })?;
    let notify = notify::spawn(notify::Inputs {
        name: name.clone(),
        state: state.clone(),
        open: open.clone(),
        bound: still_bound,
        eligibility: eligibility.subscribe(),
        lower_adverts,
        servers: balancing.changes,
    })?;
    let reported = eligibility.subscribe();
    let inputs = vrrp_thread::Inputs {
        node: identity.node(),
        name,
        state,
        leadership,
        open,
        eligibility,
        orders,
        claims: claimed,
        doubt,
        lower,
        view: vrrp_view,
        farewells,
    };
    let adverts = thread("vrrp", move || vrrp_thread::run(inputs))?;
    let balancing::Balancing { health, down, loads, services, .. } = balancing;
    // Notify is the last: it tells STOP when the leases are closed.
    let threads =
        vec![("kernel", kernel), ("vrrp", adverts), ("services", services), ("notify", notify)];
    Ok(Director { threads, seen: Seen { health, down, loads, vrrp, eligibility: reported } })
}

/// Starts what looks at this machine and its links, and reports how fit it is. Gives the numbers in
/// tracked files.
fn watch_fitness(parts: &Parts) -> anyhow::Result<watch::Receiver<Numbers>> {
    let (numbers, tracked) = watch::channel(Numbers::default());
    let inputs = tracking::Inputs {
        node: parts.identity.node(),
        name: parts.name.clone(),
        state: parts.state.clone(),
        eligibility: parts.eligibility.clone(),
        orders: parts.orders.clone(),
        numbers,
    };
    let reach = reach_thread::Inputs {
        node: parts.identity.node(),
        name: parts.name.clone(),
        cluster: parts.identity.cluster().to_owned(),
        incarnation: parts.incarnation,
        state: parts.state.clone(),
        eligibility: parts.eligibility.clone(),
    };
    thread("tracking", move || tracking::run(inputs))?;
    thread("reach", move || reach_thread::run(reach))?;
    Ok(tracked)
}

fn kernel_thread(inputs: kernel_thread::Inputs) -> anyhow::Result<stop::Thread> {
    thread("kernel", move || async move {
        let thread = match KernelThread::open(inputs) {
            Ok(thread) => thread,
            Err(error) => stop::die(&format!("no netlink: {error}")),
        };
        if let Err(error) = thread.run().await {
            stop::die(&format!("the kernel can't be driven: {error:#}"));
        }
    })
}
