//! The handle through which other tasks send requests to the governor.

use std::sync::Arc;

use leasehold_model::{Cause, GroupId, NodeId};
use leasehold_node_core::lease::leader::{Leases, Reply, ReportMessage, Reports};
use leasehold_node_core::placement::Explanation;
use leasehold_raft::state::JournalRecord;
use tokio::sync::{Mutex, broadcast, mpsc, oneshot, watch};

use super::Event;

#[derive(Clone)]
pub struct Handle {
    pub(super) events: mpsc::Sender<Event>,
    pub(super) reports: watch::Receiver<Arc<Reports>>,
    pub(super) news: broadcast::Sender<JournalRecord>,
    pub(super) keep_leading: watch::Sender<()>,
    /// Allows only one queued `explain` request. Each one scans every group, which delays grants.
    pub(super) explaining: Arc<Mutex<()>>,
}

/// While this exists, the leader does not step down merely because it holds leases.
#[must_use]
pub struct KeepLeading {
    _receiver: watch::Receiver<()>,
}

impl Handle {
    /// For a caller that will need the [`reports`](Self::reports), which a former leader lacks.
    pub fn keep_leading(&self) -> KeepLeading {
        let guard = KeepLeading { _receiver: self.keep_leading.subscribe() };
        // A full queue wakes the governor too.
        let _ = self.events.try_send(Event::Wake);
        guard
    }

    /// The members' latest reports. Empty on a node that does not lead.
    #[must_use]
    pub fn reports(&self) -> Arc<Reports> {
        self.reports.borrow().clone()
    }

    /// Subscribes to the journal events that this node produces while it leads.
    #[must_use]
    pub fn news(&self) -> broadcast::Receiver<JournalRecord> {
        self.news.subscribe()
    }

    /// Explains the placement of each group. `None` if this node does not lead.
    pub async fn explain(&self, groups: Vec<GroupId>) -> Option<Vec<Explanation>> {
        let _turn = self.explaining.lock().await;
        self.request(|answer| Event::Explain(groups, answer)).await?
    }

    /// Delivers a report. Returns false if this node does not lead.
    pub(crate) async fn report(&self, from: NodeId, report: ReportMessage) -> bool {
        self.request(|answer| Event::Report(from, report, answer)).await == Some(Reply::Received)
    }

    pub(crate) async fn release(&self, from: NodeId, leases: Leases, cause: Cause) -> Reply {
        let reply = self.request(|answer| Event::Release(from, leases, cause, answer)).await;
        reply.unwrap_or(Reply::AskAgain)
    }

    /// Reports that the daemon of `node` is dead and its guard has closed the fence.
    pub(crate) async fn died(&self, node: NodeId, leases: Leases) {
        self.send(Event::Died(node, leases)).await;
    }

    async fn request<T>(&self, event: impl FnOnce(oneshot::Sender<T>) -> Event) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.send(event(answer)).await;
        answered.await.ok()
    }

    async fn send(&self, event: Event) {
        // A closed queue means that the daemon is shutting down.
        let _ = self.events.send(event).await;
    }
}
