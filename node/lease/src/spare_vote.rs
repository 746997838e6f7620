//! The task that feeds events to the [`SpareKeeper`], and makes its calls to the arbiter. The lease loop
//! only learns of a win, so it never waits for the arbiter.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use leasehold_model::{Condition, NodeId};
use leasehold_node_core::lease::report::Fact;
use leasehold_node_core::placement::timers::{
    ARBITER_CALL_WITHIN, CLAIM_WITHIN, SLOW_ARBITER_CALL_WITHIN,
};
use leasehold_node_core::quorum::spare_vote::{
    self, Action, ArbiterChooser, ArbiterStatus, Choice, Record, SpareKeeper, View, can_serve,
};
use leasehold_node_core::quorum::votes::latest_spare;
use leasehold_raft::clock::boot_now;
use leasehold_raft::latency::LOG_SYNC;
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::{Command, SpareChange, State};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::ReportSender;
use crate::membership::is_ready_to_vote;

/// A call to the arbiter. The caller drops it when its time is over, and it may take effect even so.
/// The error is one line for the operator, without credentials.
pub type Call<'a, T> = BoxFuture<'a, Result<T, String>>;

/// A passive store that names at most one winner for each record.
pub trait Arbiter: Send + Sync {
    /// Creates an open record. The request must never be repeated, since it could reopen a won record.
    fn open(&self, spare: NodeId) -> Call<'_, ()>;

    /// Makes `node` the winner in one atomic step, if the record exists and is open. Returns the record
    /// as it is then. A winner must be durable before any call returns it.
    ///
    /// The step must follow a reply from the store within this call. Otherwise a director that sends
    /// but receives nothing would take the vote, and never learn of it.
    fn claim(&self, spare: NodeId, node: NodeId) -> Call<'_, Record>;

    fn read(&self, spare: NodeId) -> Call<'_, Record>;

    fn delete(&self, spare: NodeId) -> Call<'_, ()>;
}

/// Each setting has its own driver.
impl PartialEq for dyn Arbiter {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::addr_eq(self, other)
    }
}

pub type ConfiguredArbiter = spare_vote::ConfiguredArbiter<Arc<dyn Arbiter>>;

enum Event {
    Opened(NodeId, Result<Option<NodeId>, String>),
    NotDeleted(NodeId),
    Read(NodeId, Result<Record, String>),
    Claimed(NodeId, Result<Record, String>),
    Done,
}

/// Runs on each director until Raft stops. Without an arbiter and a spare, it has no timer.
pub async fn run(
    raft: RaftNode,
    mut configured: watch::Receiver<Option<ConfiguredArbiter>>,
    report: ReportSender,
) -> Option<()> {
    let mut state = raft.state();
    let mut liveness = raft.liveness();
    let mut deaths = raft.deaths();
    let (keeper, calls, chooser, condition) = Default::default();
    let mut task = Task { raft, report, keeper, calls, chooser, condition };
    let mut is_active = true;
    loop {
        let newest = state.borrow_and_update().clone();
        let arbiter = configured.borrow_and_update().clone();
        let was_active = is_active;
        is_active = arbiter.is_some()
            || task.condition.is_some()
            || latest_spare(&newest, &task.raft.voter_sets()).is_some();
        // The last poll deletes the record of a spare that has left.
        if is_active || was_active {
            task.poll(&newest, arbiter);
        }
        drop(newest);
        let now = boot_now();
        let timeout = task.keeper.poll_timeout(now).map_or(Duration::MAX, |due| due.since(now));
        let pause = task.raft.pause(task.raft.timing().renew_interval);
        tokio::select! {
            biased;
            Some(Ok(event)) = task.calls.join_next() => task.handle(event),
            Ok(()) = deaths.changed() => task.keeper.handle_death(boot_now()),
            Ok(()) = liveness.changed() => {}
            Ok(()) = configured.changed() => {}
            changed = state.changed() => changed.ok()?,
            _ = tokio::time::timeout(timeout, pause), if is_active => {}
        }
    }
}

struct Task {
    raft: RaftNode,
    report: ReportSender,
    keeper: SpareKeeper,
    calls: JoinSet<Event>,
    chooser: ArbiterChooser<Arc<dyn Arbiter>>,
    condition: Option<Condition>,
}

impl Task {
    fn handle(&mut self, event: Event) {
        match event {
            Event::Opened(spare, result) => self.keeper.handle_opened(spare, result, boot_now()),
            Event::NotDeleted(spare) => self.keeper.handle_not_deleted(spare, boot_now()),
            Event::Read(spare, answer) => self.keeper.handle_read(spare, answer, boot_now()),
            Event::Claimed(spare, answer) => self.keeper.handle_claimed(spare, answer),
            Event::Done => {}
        }
    }

    fn poll(&mut self, state: &State, configured: Option<ConfiguredArbiter>) {
        let raft = &self.raft;
        let node = self.raft.node();
        let voter_sets = raft.voter_sets();
        let liveness = raft.liveness().borrow().clone();
        let is_ready = |peer: &NodeId| {
            *peer == node || (!liveness.failed.contains_key(peer) && is_ready_to_vote(raft, *peer))
        };
        let has_failed = |peer: &NodeId| *peer != node && liveness.failed.contains_key(peer);
        let pair = state.armable_pair();
        let is_leaving = self.report.borrow().stopping || *raft.removed().borrow();
        let can_serve = can_serve(state, node, &self.report.borrow());
        let mut view = View {
            node,
            state,
            voter_sets: &voter_sets,
            arbiter: ArbiterStatus::Absent,
            misses_peer: liveness.misses_peer,
            has_peer_failed: liveness.uses_spare_vote
                || (liveness.has_quorum && pair.iter().flatten().any(has_failed)),
            can_commit: raft.can_commit(),
            is_peer_ready: pair.as_ref().is_some_and(|pair| pair.iter().all(is_ready)),
            can_serve,
            may_lead: !is_leaving
                && !LOG_SYNC.is_stalled()
                && raft.status().last_log >= Some(raft.known_committed()),
            ttl: raft.timing().ttl,
            reply_limit: raft.reply_limit(),
        };
        let Choice { arbiter, status, obsolete } =
            self.chooser.choose(&view, configured, self.condition.as_ref());
        view.arbiter = status;
        if let Some((spare, replaced)) = obsolete {
            self.calls.spawn(execute(self.raft.clone(), Some(replaced), Action::Delete(spare)));
        }
        for action in self.keeper.poll(&view, boot_now()) {
            self.calls.spawn(execute(self.raft.clone(), arbiter.clone(), action));
        }
        let delays_failback = self.keeper.delays_failback();
        if self.report.borrow().delays_failback != delays_failback {
            self.report.send(Fact::DelaysFailback(delays_failback));
        }
        // A director that catches up passes spares which have left long ago.
        if !view.can_commit || state.applied >= self.raft.known_committed() {
            self.publish(self.keeper.condition(&view));
        }
    }

    fn publish(&mut self, condition: Option<Condition>) {
        if self.condition != condition {
            condition.iter().for_each(|condition| tracing::warn!("{}", condition.text()));
            self.condition.clone_from(&condition);
            self.report.send(Fact::Arbiter(condition));
        }
    }
}

async fn execute(raft: RaftNode, arbiter: Option<Arc<dyn Arbiter>>, action: Action) -> Event {
    match (action, arbiter) {
        (Action::Open { previous }, Some(arbiter)) => open(&raft, &*arbiter, previous).await,
        (Action::Read(spare), Some(arbiter)) => Event::Read(spare, read(arbiter, spare).await),
        (Action::Claim(spare), Some(arbiter)) => {
            tracing::debug!("claiming the spare vote");
            Event::Claimed(spare, within(CLAIM_WITHIN, arbiter.claim(spare, raft.node())).await)
        }
        (Action::Delete(spare), Some(arbiter)) => delete(&*arbiter, spare).await,
        (Action::Use(spare), _) => {
            tracing::warn!("the other director is lost, and this director has won the spare vote");
            raft.record_win(spare).await;
            Event::Done
        }
        (Action::Propose(change), _) => {
            propose(&raft, change).await;
            Event::Done
        }
        (Action::Open { .. } | Action::Read(_) | Action::Claim(_) | Action::Delete(_), None) => {
            Event::Done
        }
    }
}

/// Each attempt takes a new name, since a call that has timed out may still arrive.
async fn open(raft: &RaftNode, arbiter: &dyn Arbiter, previous: Option<NodeId>) -> Event {
    let spare = NodeId::spare(rand::random());
    let result = within(SLOW_ARBITER_CALL_WITHIN, arbiter.open(spare)).await;
    match &result {
        Ok(()) => propose(raft, SpareChange::Offer { spare, by: raft.node() }).await,
        Err(error) => tracing::debug!(%error, "could not open a record for a spare vote"),
    }
    Event::Opened(spare, result.map(|()| previous))
}

/// A late read has failed, but runs on, so that the next finds a connection despite a slow resolver.
async fn read(arbiter: Arc<dyn Arbiter>, spare: NodeId) -> Result<Record, String> {
    let call =
        tokio::spawn(async move { within(SLOW_ARBITER_CALL_WITHIN, arbiter.read(spare)).await });
    let answer = async move { call.await.map_err(|error| error.to_string())? };
    within(ARBITER_CALL_WITHIN, Box::pin(answer)).await
}

async fn delete(arbiter: &dyn Arbiter, spare: NodeId) -> Event {
    let Err(error) = within(SLOW_ARBITER_CALL_WITHIN, arbiter.delete(spare)).await else {
        return Event::Done;
    };
    tracing::debug!(%error, "could not delete the record of an unused spare vote");
    Event::NotDeleted(spare)
}

async fn propose(raft: &RaftNode, change: SpareChange) {
    if let Err(error) = raft.propose(Command::SpareVote(change)).await {
        tracing::debug!(%error, ?change, "could not log a change of the spare vote");
    }
}

/// # Errors
/// If `call` fails, or takes longer than `limit`.
pub async fn within<T>(limit: Duration, call: Call<'_, T>) -> Result<T, String> {
    let late = |_| format!("no answer within {} s", limit.as_secs());
    tokio::time::timeout(limit, call).await.map_err(late)?
}
