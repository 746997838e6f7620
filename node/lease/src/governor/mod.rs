//! The task that feeds events to the [`Leader`] and executes its commands.

mod handle;

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_model::{BootNanos, Cause, GroupId, NodeId};
use leasehold_node_core::lease::leader::{
    Contact, Leader, LeaderCommand, Leases, Notice, Reply, ReportMessage, Reports, Settled,
};
use leasehold_node_core::lease::renewals::Liveness;
use leasehold_node_core::observability::events::EventRecorder;
use leasehold_node_core::placement::Explanation;
use leasehold_raft::clock::{boot_now, unix_ms};
use leasehold_raft::leadership::Reason;
use leasehold_raft::lease::IDLE_INTERVAL;
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::JournalRecord;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::task::JoinSet;

use crate::commit::commit;

pub use handle::{Handle, KeepLeading};

/// The capacity of the request queue. Each member has at most a few reports in flight.
const QUEUE: usize = 1024;

/// The capacity of the channel for journal events. When it is full, the oldest event is dropped.
const NEWS: usize = 256;

enum Event {
    Leadership(Option<u64>),
    Liveness(Liveness),
    Report(NodeId, ReportMessage, oneshot::Sender<Reply>),
    Release(NodeId, Leases, Cause, oneshot::Sender<Reply>),
    Died(NodeId, Leases),
    Explain(Vec<GroupId>, oneshot::Sender<Option<Vec<Explanation>>>),
    Settled(u64, Settled),
    /// The timer fired, the state changed, or a [`KeepLeading`] began or ended.
    Wake,
}

/// Starts the governor. It idles while this node does not lead.
#[must_use]
pub fn spawn(raft: RaftNode, liveness: watch::Receiver<Liveness>) -> Handle {
    let timing = raft.timing();
    let (events, queue) = mpsc::channel(QUEUE);
    let (published, reports) = watch::channel(Arc::default());
    let leader = Leader::new(raft.node(), timing, boot_now());
    let news = broadcast::Sender::new(NEWS);
    let keep_leading = watch::Sender::new(());
    let governor = Governor {
        leader,
        recorder: EventRecorder::new(timing),
        raft,
        published,
        news: news.clone(),
        keep_leading: keep_leading.clone(),
        waiting: BTreeMap::new(),
        last_request: 0,
        tasks: JoinSet::new(),
    };
    tokio::spawn(governor.run(queue, liveness));
    Handle { events, reports, news, keep_leading, explaining: Arc::default() }
}

struct Governor {
    leader: Leader,
    recorder: EventRecorder,
    raft: RaftNode,
    published: watch::Sender<Arc<Reports>>,
    news: broadcast::Sender<JournalRecord>,
    /// Has a receiver for each [`KeepLeading`].
    keep_leading: watch::Sender<()>,
    /// The reply channel of each pending request.
    waiting: BTreeMap<u64, oneshot::Sender<Reply>>,
    last_request: u64,
    tasks: JoinSet<Event>,
}

impl Governor {
    /// Runs until the Raft node shuts down.
    async fn run(
        mut self,
        mut queue: mpsc::Receiver<Event>,
        mut liveness: watch::Receiver<Liveness>,
    ) -> Option<()> {
        let mut leadership = self.raft.leadership();
        let mut state = self.raft.state();
        leadership.mark_changed();
        let mut keeps_leading = false;
        loop {
            let pause = self.leader.poll_timeout().since(boot_now());
            let event = tokio::select! {
                biased;
                changed = leadership.changed() => {
                    changed.ok()?;
                    Event::Leadership(leadership.borrow_and_update().own_term())
                }
                Ok(()) = liveness.changed() => Event::Liveness(liveness.borrow_and_update().clone()),
                Some(done) = self.tasks.join_next() => done.unwrap_or(Event::Wake),
                event = queue.recv() => event?,
                changed = state.changed() => changed.ok().map(|()| Event::Wake)?,
                () = self.keep_leading.closed(), if keeps_leading => Event::Wake,
                () = tokio::time::sleep(pause) => Event::Wake,
            };
            let newest = state.borrow_and_update().clone();
            self.recorder.handle_applied(&newest, boot_now());
            self.leader.handle_applied(newest, boot_now());
            if leadership.borrow().is_leader && !self.raft.is_acknowledged() {
                self.leader.handle_unacknowledged(boot_now());
            }
            self.handle(event, boot_now());
            // Send replies before placement, which is slow with many groups.
            self.drain();
            self.leader.handle_timeout(boot_now());
            self.drain();
            keeps_leading = !self.keep_leading.is_closed();
            let mut standings = self.leader.standings();
            standings.is_moving |= keeps_leading;
            self.raft.record_standings(standings);
            self.publish_events();
            self.leader.handle_idle(boot_now());
        }
    }

    fn handle(&mut self, event: Event, now: BootNanos) {
        match event {
            Event::Liveness(liveness) => {
                self.raft.record_liveness(liveness.clone());
                self.recorder.handle_liveness(liveness.clone());
                self.leader.handle_liveness(liveness, now);
            }
            Event::Leadership(term) => {
                if let Some(term) = term {
                    tracing::info!(term, "this member is the leader");
                }
                self.recorder.handle_leadership(term, &self.published.borrow(), now, unix_ms());
                self.leader.handle_inherited(self.raft.status().last_log.unwrap_or(0));
                self.leader.handle_leadership(term, now);
            }
            Event::Report(from, report, answer) => {
                // Allow for four rare heartbeats, so that a leader notices its own isolation first,
                // and a lossy path has time for several new connections.
                let limit = self.raft.reply_limit() + IDLE_INTERVAL * 4;
                let contact = Contact {
                    answers: self.raft.reaches(from, limit),
                    votes: self.raft.members().voters.contains_key(&from),
                };
                let request = self.register_request(answer);
                self.recorder.handle_report(from, &report.leases, now);
                self.leader.handle_report(request, from, report, contact, now);
            }
            Event::Release(from, leases, cause, answer) => {
                let request = self.register_request(answer);
                self.leader.handle_release(request, from, leases, cause);
            }
            Event::Died(node, leases) => {
                self.recorder.handle_died(node, now, unix_ms());
                self.leader.handle_died(node, leases);
            }
            Event::Explain(groups, answer) => {
                drop(answer.send(self.leader.explain(&groups, now, unix_ms())))
            }
            Event::Settled(proposal, settled) => self.leader.handle_settled(proposal, settled),
            Event::Wake => {}
        }
    }

    fn publish_events(&mut self) {
        self.recorder.handle_idle(&self.published.borrow(), boot_now(), unix_ms());
        while let Some(news) = self.recorder.poll_news() {
            // Sending fails only if there is no subscriber, which is fine.
            let _ = self.news.send(news);
        }
    }

    fn register_request(&mut self, answer: oneshot::Sender<Reply>) -> u64 {
        self.last_request += 1;
        self.waiting.insert(self.last_request, answer);
        self.last_request
    }

    fn answer(&mut self, request: u64, mut reply: Reply) {
        let Some(answer) = self.waiting.remove(&request) else { return };
        if reply == Reply::Received && !self.raft.is_acknowledged() {
            // Another node may lead by now, so the report does not count as delivered.
            reply = Reply::AskAgain;
        }
        // Ignore a closed channel: a member that timed out will retry.
        let _ = answer.send(reply);
    }

    fn drain(&mut self) {
        while let Some(command) = self.leader.poll_command() {
            self.execute(command);
        }
    }

    fn execute(&mut self, command: LeaderCommand) {
        let raft = self.raft.clone();
        let timing = self.raft.timing();
        match command {
            LeaderCommand::Answer { request, reply } => self.answer(request, reply),
            LeaderCommand::Propose { proposal, term, command } => {
                let settled = commit(raft, term, command, timing.ttl);
                self.tasks.spawn(async move { Event::Settled(proposal, settled.await) });
            }
            LeaderCommand::StepDown => change_leader(raft, Reason::Stalls),
            LeaderCommand::Publish(reports) => drop(self.published.send_replace(reports)),
            LeaderCommand::Log(Notice::Lags { name, lag }) => {
                lag.condition().inspect(|lag| tracing::warn!("{name}: {}", lag.text()));
            }
            LeaderCommand::Log(Notice::Stalled { late }) => {
                raft.record_stall();
                tracing::warn!(
                    ?late,
                    "this member was stalled; restarting the lease expiry timers"
                );
            }
        }
    }
}

/// Gives the leadership policy a reason, without waiting for the result.
pub(crate) fn change_leader(raft: RaftNode, why: Reason) {
    tokio::spawn(async move {
        if let Err(error) = raft.change_leader(why).await {
            tracing::info!(%error, "could not change the leader");
        }
    });
}
