//! How other threads reach the connections thread.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use leasehold_dataplane::FlowSource;
use leasehold_dataplane::connection::Scope;
use leasehold_dataplane::connections::tickle::ClientConnection;
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::service::{Flow, Key, Loads};
use leasehold_model::{Epoch, GroupId, Problem};
use leasehold_node_core::host::copies::Copies;
use tokio::sync::{Notify, mpsc, oneshot, watch};

/// The capacity of the queue of [`Request`]s.
const QUEUED: usize = 16;

/// What the services thread has put into the kernel.
#[derive(Clone, Debug, Default)]
pub(crate) struct Programmed {
    /// That of the desired state. `None` while its services are still being programmed.
    pub(crate) serial: Option<u64>,
    pub(crate) scope: Scope,
    pub(crate) open: BTreeMap<GroupId, Epoch>,
    /// Where IPVS's master daemon sends from.
    pub(crate) master: Option<SocketAddr>,
    /// Why this host can neither learn nor write connections.
    pub(crate) obstacle: Option<Problem>,
}

pub(crate) enum Request {
    /// The balancer has ended these connections.
    Ended(Vec<ClientConnection>),
    /// Our nftables tables were removed, and are back.
    Repaired { may_have_broken: bool },
    /// Runs with the store. With `needs_newest`, IPVS is first made to tell what it holds back.
    Read { needs_newest: bool, read: Box<dyn FnOnce(&Copies) + Send> },
}

/// The store of connections, for any thread.
#[derive(Clone, Debug)]
pub(crate) struct StoreHandle(mpsc::Sender<Request>);

/// The services thread's ends of the channels.
pub(crate) struct ToConnections {
    pub(crate) programmed: watch::Sender<Programmed>,
    pub(crate) store: StoreHandle,
    pub(crate) ruleset_changed: Arc<Notify>,
    /// The last serial whose VIPs need not wait for their connections any longer.
    pub(crate) restored: watch::Receiver<u64>,
    /// The groups of which this director has a current copy.
    pub(crate) current: watch::Receiver<BTreeSet<GroupId>>,
    pub(crate) loads: watch::Receiver<Loads>,
}

/// The other ends.
pub(crate) struct FromServices {
    pub(super) programmed: watch::Receiver<Programmed>,
    pub(super) requests: mpsc::Receiver<Request>,
    pub(super) ruleset_changed: Arc<Notify>,
    pub(super) restored: watch::Sender<u64>,
    pub(super) current: watch::Sender<BTreeSet<GroupId>>,
    pub(super) loads: watch::Sender<Loads>,
}

pub(crate) fn channels() -> (ToConnections, FromServices) {
    let (store, requests) = mpsc::channel(QUEUED);
    let programmed = watch::Sender::default();
    let thread = FromServices {
        programmed: programmed.subscribe(),
        requests,
        ruleset_changed: Arc::default(),
        restored: watch::Sender::default(),
        current: watch::Sender::default(),
        loads: watch::Sender::default(),
    };
    let services = ToConnections {
        programmed,
        store: StoreHandle(store),
        ruleset_changed: thread.ruleset_changed.clone(),
        restored: thread.restored.subscribe(),
        current: thread.current.subscribe(),
        loads: thread.loads.subscribe(),
    };
    (services, thread)
}

impl StoreHandle {
    /// Does not wait.
    pub(crate) fn send(&self, request: Request) {
        if let Err(mpsc::error::TrySendError::Full(_)) = self.0.try_send(request) {
            tracing::warn!("the connections thread is busy, so some clients are not reset");
        }
    }

    /// `None` if the thread has ended, or never ran.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        needs_newest: bool,
        read: impl FnOnce(&Copies) -> Option<T> + Send + 'static,
    ) -> Option<T> {
        let (sender, answer) = oneshot::channel();
        let read = Box::new(move |copies: &Copies| drop(sender.send(read(copies))));
        self.0.send(Request::Read { needs_newest, read }).await.ok()?;
        answer.await.ok()?
    }
}

impl FlowSource for StoreHandle {
    fn flows(&self, services: BTreeSet<Key>, hosts: BTreeSet<IpAddr>) -> Option<Vec<Flow>> {
        futures::executor::block_on(self.read(true, move |copies| {
            let all = copies.flows(&services, boot_now())?;
            Some(all.filter(|flow| hosts.contains(&flow.translated.ip())).collect())
        }))
    }
}
