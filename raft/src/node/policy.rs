//! Runs the [leadership policy](Policy): fills its table, and carries out its decisions. No other code
//! starts an election or a transfer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use leasehold_model::NodeId;
use leasehold_raft_core::leadership::{
    Decision, Limits, Peer, Peers, Policy, Reason, Standings, Vote,
};
use tokio::sync::watch;
use tokio::time::Instant;

use super::settings::{STORE_LIMIT, time_for_syncs};
use super::{ElectionError, Inner, Members, RaftNode, status};
use crate::clock::boot_now;
use crate::lease::IDLE_INTERVAL;

/// An election waits for the syncs of the candidate's vote, the voters' votes and the result.
const SYNCS: u32 = 3;

/// The policy, and the inputs that other tasks record for it.
#[derive(Debug, Default)]
pub(super) struct PolicyState {
    current: Mutex<Policy>,
    standings: watch::Sender<Option<Standings>>,
    /// For each member, the columns that its last report has filled.
    reports: watch::Sender<BTreeMap<NodeId, Peer>>,
    /// Changes when a reason has set a timer of the policy.
    reasons: watch::Sender<()>,
}

/// Runs until Raft stops.
pub(super) async fn run(inner: Weak<Inner>) -> Option<()> {
    loop {
        let node = RaftNode { inner: inner.upgrade()? };
        let PolicyState { standings, reasons, .. } = &node.inner.policy;
        let mut standings = standings.subscribe();
        let mut reasons = reasons.subscribe();
        let mut leadership = node.leadership();
        let mut liveness = node.liveness();
        let mut stalled = node.engine().stalled.clone();
        let mut won_spare = node.won_spare();
        leadership.mark_unchanged();
        stalled.mark_unchanged();
        let timeout = node.poll_policy().await;
        let pause = node.pause(node.timing().renew_interval);
        drop(node);
        tokio::select! {
            biased;
            Ok(()) = leadership.changed() => {}
            Ok(()) = liveness.changed() => {}
            Ok(()) = standings.changed() => {}
            Ok(()) = stalled.changed() => {}
            Ok(()) = reasons.changed() => {}
            Ok(()) = won_spare.changed() => {}
            _ = tokio::time::timeout(timeout.unwrap_or(Duration::MAX), pause) => {}
        }
    }
}

impl RaftNode {
    /// Gives the policy a reason for another leader, and waits for that leader. Does nothing if the
    /// reason does not apply to this node.
    pub async fn change_leader(&self, why: Reason) -> Result<(), ElectionError> {
        let peers = self.peers();
        let decision = self.policy().handle_reason(why, &peers, boot_now());
        let is_transferring = self.policy().transferring(&peers).is_some();
        self.inner.policy.reasons.send_replace(());
        match decision {
            Some(decision) => self.execute(decision, peers.term).await?,
            None if is_transferring => {}
            None => return Ok(()),
        }
        // A transfer may need a second target.
        let limit = peers.limits.transfer() * if is_transferring { 2 } else { 1 };
        self.elected_after(peers.term, limit).await
    }

    /// Records what the reports and the leases say about the members.
    pub fn record_standings(&self, standings: Standings) {
        let known = &self.inner.policy.standings;
        let new = Some(standings);
        if *known.borrow() != new {
            known.send_replace(new);
        }
    }

    /// Records a report. `queried_by` has the members that recently asked its sender who leads.
    pub fn record_report(&self, from: NodeId, queried_by: BTreeSet<NodeId>, stalls: u32) {
        let stalls = usize::try_from(stalls).unwrap_or(usize::MAX);
        let row = Peer { last_report: Some(boot_now()), queried_by, stalls, ..Peer::default() };
        self.inner.policy.reports.send_modify(|all| drop(all.insert(from, row)));
    }

    /// Records that this node has woken up far too late.
    pub fn record_stall(&self) {
        self.policy().handle_stall(boot_now());
    }

    /// How often this node has stalled lately, for its reports.
    #[must_use]
    pub fn recent_stalls(&self) -> u32 {
        u32::try_from(self.policy().recent_stalls(boot_now())).unwrap_or(u32::MAX)
    }

    /// Whether this node recently gave up the leadership because members could not reach it.
    #[must_use]
    pub fn avoids_leading(&self) -> bool {
        self.policy().avoids_leading(boot_now())
    }

    /// Returns the time until the policy's next timer.
    async fn poll_policy(&self) -> Option<Duration> {
        let engine = self.engine();
        let timing = self.timing();
        // The only voter must first find out whether it was rolled back.
        engine.raft.runtime_config().elect(!status::votes_alone(&engine.raft));
        let peers = self.peers();
        let now = boot_now();
        let mut decision = self.policy().poll(&peers, now);
        // After a start, the old leader gets the time to reach this node.
        let had_leader =
            |vote: crate::Vote| vote.committed && vote.leader_id.voted_for != peers.node.0;
        let awaits_leader = engine.vote_at_start.is_some_and(had_leader)
            && Instant::now() < engine.votes_from + timing.election_max;
        if decision.is_none() && !peers.is_led && !awaits_leader {
            let vote = self.vote().await.ok()?;
            let vote = Vote { term: vote.leader_id.term, is_elected: vote.committed };
            let pause = rand::random_range(timing.election_min..timing.election_max);
            decision = self.policy().poll_without_leader(&peers, vote, pause, boot_now());
        }
        if let Some(decision) = decision {
            let node = self.clone();
            let term = peers.term;
            let execution = async move {
                if let Err(error) = node.execute(decision, term).await {
                    tracing::info!(%error, "could not change the leader");
                }
            };
            // A campaign may wait for the disk for seconds, and pre-votes must go on meanwhile.
            if matches!(decision, Decision::Campaign { .. }) {
                tokio::spawn(execution);
            } else {
                execution.await;
            }
        }
        // The next leader's heartbeats may not reach this node, so it asks for the result.
        if self.policy().transferring(&peers) == Some(Reason::Unreachable) {
            self.inner.discovery.request_query();
            return Some(timing.heartbeat);
        }
        // Through such queries the leader learns that this member can't reach it.
        let unanswered = now.since(self.last_leader_reply().max(peers.since));
        let reports = !peers.leads() && peers.is_moving.is_some();
        if reports && unanswered > timing.ttl + peers.limits.idle && self.has_leader() {
            self.inner.discovery.request_query();
        }
        self.policy().poll_timeout(&peers, now).map(|due| due.since(boot_now()))
    }

    /// Begins what the policy has decided in `term`.
    async fn execute(&self, decision: Decision, term: u64) -> Result<(), ElectionError> {
        match decision {
            Decision::Campaign { why } => {
                tracing::info!("starting an election, because {why}");
                self.begin_election(term).await
            }
            Decision::PreVote => {
                let raft = &self.engine().raft;
                let votes_alone = status::votes_alone(raft);
                if votes_alone && self.may_be_rolled_back().await {
                    return Ok(());
                }
                raft.trigger().elect(!votes_alone).await.map_err(|_| ElectionError::Stopped)
            }
            Decision::Transfer { to: node, why } => {
                let to = self.inner.state.borrow().name_of(node);
                if matches!(why, Reason::Unreachable | Reason::LogStalled) {
                    tracing::error!(%to, "transferring the leadership, because {why}");
                } else {
                    tracing::info!(%to, "transferring the leadership, because {why}");
                }
                self.begin_transfer(node).await
            }
        }
    }

    fn peers(&self) -> Peers {
        let leadership = self.inner.leadership.borrow().clone();
        let state = self.inner.state.borrow().clone();
        let liveness = self.liveness().borrow().clone();
        let standings = self.inner.policy.standings.borrow().clone();
        let mut reports = self.inner.policy.reports.borrow().clone();
        let Members { voters, learners, voter_sets } = self.members();
        let replies = self.last_replies();
        let row = |node: NodeId| {
            let standing = standings.as_ref().and_then(|all| all.members.get(&node));
            let peer = Peer {
                failed_at: liveness.failed.get(&node).copied(),
                is_silent: liveness.silent.contains(&node),
                last_reply: replies.get(&node).copied(),
                stored: self.stored_by(node),
                standing: standing.copied().unwrap_or_default(),
                is_being_demoted: state.members.get(&node).is_some_and(|member| !member.votes),
                is_stopping: state.stopped.contains_key(&node),
                is_last_resort: state.leads_as_last_resort(node),
                ..reports.remove(&node).unwrap_or_default()
            };
            (node, peer)
        };
        let is_stalled = self.engine().stalled.borrow().is_some();
        let is_recent = |ago| ago < STORE_LIMIT;
        Peers {
            node: self.node(),
            term: leadership.term,
            leader: leadership.leader.filter(|node| leadership.is_leader || *node != self.node()),
            since: leadership.since,
            is_led: leadership.is_leader || (leadership.leader.is_some() && self.is_led()),
            is_log_stalled: is_stalled && self.since_leader_contact().is_some_and(is_recent),
            must_lead_without_vote: self.must_lead_without_vote(),
            uses_spare_vote: self.uses_spare_vote(),
            is_moving: standings.as_ref().map(|all| all.is_moving),
            voter_sets,
            members: voters.into_keys().chain(learners.into_keys()).map(row).collect(),
            limits: self.limits(),
        }
    }

    pub(super) fn limits(&self) -> Limits {
        let settings = self.settings();
        Limits {
            ttl: settings.timing.ttl,
            idle: IDLE_INTERVAL,
            election_max: settings.timing.election_max,
            syncs: time_for_syncs(SYNCS),
        }
    }

    fn policy(&self) -> MutexGuard<'_, Policy> {
        self.inner.policy.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
