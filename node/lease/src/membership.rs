//! Keeps Raft's membership in step with the replicated state. An admitted member becomes a learner,
//! and then a voter once it has caught up. A removed member is dropped from Raft.
//!
//! Whichever node is the leader does this work, so the next leader resumes an interrupted change.
//! [`membership`](leasehold_node_core::quorum::membership) decides which step is safe to take.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};
use leasehold_node_core::placement::timers::{EXIT_POLL_INTERVAL, GIVE_UP_VOTE_WITHIN};
use leasehold_node_core::quorum::membership::{MembershipView, Step, Steps, Wait};
use leasehold_node_core::quorum::spare_vote::{VoterStep, next_voter_step};
use leasehold_node_core::quorum::votes::{counted_on, may_exit, wanted_voters};
use leasehold_raft::Peer;
use leasehold_raft::clock::boot_now;
use leasehold_raft::leadership::Reason;
use leasehold_raft::lease::{IDLE_INTERVAL, Timing, has_spare, spare_among};
use leasehold_raft::node::{Members, MembershipError, RaftNode};
use leasehold_raft::state::{Command, State};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A blocked step is logged only after this long, because the member may be about to start.
const LOG_AFTER: Duration = Duration::from_secs(10);

/// How long a change of the voters may have to wait for the leases from before the last change.
#[must_use]
pub fn settle_time(timing: &Timing) -> Duration {
    timing.ttl * 2
}

/// How long a stop waits for the votes to move, which takes up to three changes of the voters.
#[must_use]
pub fn give_up_vote_within(timing: &Timing) -> Duration {
    GIVE_UP_VOTE_WITHIN.max(settle_time(timing) * 3)
}

/// Changes the membership whenever this node leads. Runs until Raft stops.
pub async fn reconcile(raft: RaftNode) {
    let mut state = raft.state();
    let mut leadership = raft.leadership();
    let mut liveness = raft.liveness();
    let mut failed: BTreeMap<Step, BootNanos> = BTreeMap::new();
    let mut waiting = BTreeMap::new();
    loop {
        let ((steps, of_spare), view) = {
            let is_leader = leadership.borrow_and_update().is_leader;
            let state = state.borrow_and_update().clone();
            if is_leader {
                let view = current_view(&raft, raft.timing().ttl);
                (next_steps(&raft, &state, &view), Some(view))
            } else {
                ((Steps::default(), None), None)
            }
        };
        if let Some((step, view)) = of_spare.zip(view.as_ref())
            && raft.voters_are_settled()
            && move_spare(&raft, step, view).await
        {
            continue;
        }
        if !steps.waiting.is_empty() {
            raft.end_idle();
        }
        log_blocked(&raft, &steps, &mut waiting);
        let keeps_voters = |step: &Step| matches!(step, Step::Learn(_) | Step::Settle);
        let ready =
            steps.ready.into_iter().filter(|step| keeps_voters(step) || raft.voters_are_settled());
        // Prefer steps that have not failed yet, so that a failing step does not block the rest.
        let next = ready.min_by_key(|step| failed.get(step).copied());
        let taken = match next.zip(view) {
            Some((step, view)) if take_step(&raft, step, &view).await => {
                failed.remove(&step);
                true
            }
            Some((step, _)) => {
                failed.insert(step, boot_now());
                false
            }
            None => false,
        };
        if taken {
            continue;
        }
        let is_leader = leadership.borrow().is_leader;
        tokio::select! {
            changed = state.changed() => if changed.is_err() { return },
            changed = leadership.changed() => if changed.is_err() { return },
            changed = liveness.changed() => if changed.is_err() { return },
            // Poll, because no event signals that a learner has caught up.
            () = raft.pause(POLL_INTERVAL), if is_leader => {}
        }
    }
}

/// The ordinary steps, and the step of a spare vote. While there is a spare, only the latter moves votes.
fn next_steps(raft: &RaftNode, state: &State, view: &MembershipView) -> (Steps, Option<VoterStep>) {
    let mut absent = raft.liveness().borrow().failed_members();
    absent.extend(view.learners.iter().filter(|node| !is_ready_to_vote(raft, **node)));
    let wanted = wanted_voters(state, &absent);
    let members = state.members.keys().copied();
    if spare_among(&view.voter_sets).is_none() && !has_spare(&wanted) {
        return (view.steps(&members.map(|node| (node, wanted.contains(&node))).collect()), None);
    }
    let of_spare = (state.voters == view.voter_sets)
        .then(|| next_voter_step(state, &wanted, raft.node(), raft.uses_spare_vote()));
    (view.steps_of_learners(&members.collect()), of_spare.flatten())
}

/// Renewals show a failure late, and a failed member must not count towards a new vote.
pub(crate) fn is_ready_to_vote(raft: &RaftNode, node: NodeId) -> bool {
    raft.is_nearly_caught_up(node) && raft.reaches(node, raft.timing().ttl + IDLE_INTERVAL)
}

/// Returns true if the voters have changed.
async fn move_spare(raft: &RaftNode, step: VoterStep, view: &MembershipView) -> bool {
    let VoterStep::Replace(sets) = step else {
        // A leader commits nothing during a transfer, so it begins none to a lost peer.
        if !raft.liveness().borrow().misses_peer {
            hand_over(raft).await;
        }
        return false;
    };
    let result = raft.replace_voters(&view.voter_sets, &sets).await;
    match (&result, sets.len(), spare_among(&sets)) {
        (Err(error), ..) => tracing::warn!(%error, "could not move the spare vote yet"),
        (Ok(()), 1, Some(_)) => tracing::info!("the pair is armed"),
        (Ok(()), 1, None) => tracing::info!("the pair has one vote again"),
        (Ok(()), ..) => {}
    }
    result.is_ok()
}

async fn hand_over(raft: &RaftNode) {
    if let Err(error) = raft.change_leader(Reason::LosesVote).await {
        tracing::warn!(%error, "cannot hand over the leadership; this member stays a voter");
    }
}

/// With a dynamic quorum, announces that this daemon stops, and waits until the quorum does not need
/// its vote.
pub(crate) async fn give_up_vote(raft: &RaftNode, incarnation: u64) {
    let node = raft.node();
    let mut states = raft.state();
    let is_shared = {
        let state = states.borrow();
        state.dynamic_quorum && state.members.len() > 1 && !*raft.removed().borrow()
    };
    if !is_shared || !(raft.has_leader() || raft.liveness().borrow().has_quorum) {
        return;
    }
    let given_up = async {
        // The second entry follows any promotion that the leader began before it knew of the stop.
        for _ in 0..2 {
            let index = loop {
                match raft.propose(Command::Stopping { node, incarnation }).await {
                    Ok(proposed) => break proposed.index,
                    Err(_) => tokio::time::sleep(EXIT_POLL_INTERVAL).await,
                }
            };
            drop(states.wait_for(|state| state.applied >= index).await);
        }
        let is_free = || {
            let state = states.borrow().clone();
            let failed = raft.liveness().borrow().failed_members();
            may_exit(&state, &raft.voter_sets(), &failed, node)
        };
        while !is_free() {
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        () = given_up => return,
        () = quorum_is_lost(raft) => {}
        () = tokio::time::sleep(give_up_vote_within(&raft.timing())) => {}
    }
    tracing::warn!("could not give up the vote; the quorum may be lost until this member starts");
}

/// Resolves once renewals have had no quorum for a ttl. A change of the voters causes a shorter gap.
async fn quorum_is_lost(raft: &RaftNode) {
    let mut liveness = raft.liveness();
    while liveness.wait_for(|now| !now.has_quorum).await.is_ok() {
        let is_back = async { liveness.wait_for(|now| now.has_quorum).await.is_ok() };
        if tokio::time::timeout(raft.timing().ttl, is_back).await != Ok(true) {
            return;
        }
    }
}

/// The membership as this leader sees it. A member counts as up if it replied within `timeout`.
fn current_view(raft: &RaftNode, timeout: Duration) -> MembershipView {
    let Members { voters, learners, voter_sets } = raft.members();
    let all = voters.keys().chain(learners.keys()).copied();
    MembershipView {
        voter_sets,
        answering: all.filter(|node| raft.reaches(*node, timeout)).collect(),
        failed: raft.liveness().borrow().failed_members(),
        caught_up: learners
            .keys()
            .copied()
            .filter(|node| raft.is_nearly_caught_up(*node))
            .collect(),
        learners: learners.into_keys().collect(),
        counted_on: counted_on(&raft.state().borrow()),
    }
}

/// Logs a step once, after it has been blocked for `LOG_AFTER`. `waiting` maps each step to the
/// time when it became blocked, or to `None` if the step is already logged.
fn log_blocked(raft: &RaftNode, steps: &Steps, waiting: &mut BTreeMap<Step, Option<BootNanos>>) {
    let now = boot_now();
    waiting.retain(|step, _| steps.waiting.iter().any(|(blocked, _)| blocked == step));
    let state = raft.state().borrow().clone();
    let name = |node: &NodeId| state.name_of(*node);
    for (step, why) in &steps.waiting {
        let since = waiting.entry(*step).or_insert(Some(now));
        if since.is_none_or(|at| now.since(at) < LOG_AFTER) {
            continue;
        }
        *since = None;
        let why = match why {
            Wait::Behind => "it has not received the whole log yet".to_owned(),
            Wait::Unreachable => "it does not answer; check that it is running".to_owned(),
            Wait::Quorum(missing) => remedy(missing, name),
        };
        let member = step.node().as_ref().map(name).unwrap_or_default();
        tracing::warn!(%member, "the member is waiting to be brought {step}: {why}");
    }
}

fn remedy(missing: &BTreeSet<NodeId>, name: impl Fn(&NodeId) -> String) -> String {
    let names: Vec<_> = missing.iter().map(name).collect();
    format!("start or remove {} first", names.join(", "))
}

/// Returns an error message if the remaining voters would have no majority without `node`. A voter
/// counts only if its last reply is more recent than the duration `within`.
#[must_use]
pub fn quorum_error(raft: &RaftNode, within: Duration, node: NodeId) -> Option<String> {
    let missing = current_view(raft, within).missing_for_removal(node)?;
    let state = raft.state().borrow().clone();
    let name = |node: &NodeId| state.name_of(*node);
    if missing.is_empty() {
        return Some(format!("{} is the only voter", name(&node)));
    }
    Some(format!("without {} there would be no majority; {}", name(&node), remedy(&missing, name)))
}

/// Carries out one membership change. Returns true on success.
async fn take_step(raft: &RaftNode, step: Step, view: &MembershipView) -> bool {
    let state = raft.state().borrow().clone();
    let member = state.name_of(step.node().unwrap_or_else(|| raft.node()));
    let result = match step {
        Step::Settle => raft.finish_membership_change().await,
        Step::Learn(id) => {
            let Some(member) = state.members.get(&id) else { return true };
            let peer = Peer { name: member.name.clone(), address: member.address.clone() };
            raft.add_learner(id, peer).await
        }
        Step::Promote(id) if view.is_third_voter(id) => raft.add_voter(id).await,
        Step::Promote(id) => raft.promote(id).await,
        Step::Demote(id) => raft.demote(id).await,
        Step::Remove(id) => raft.remove(id).await,
    };
    match result {
        Ok(()) => {
            tracing::info!(%member, "the member was brought {step}");
            true
        }
        // A leader cannot demote or remove itself, so it hands over to another voter.
        Err(MembershipError::Leads(_)) => {
            hand_over(raft).await;
            false
        }
        Err(error) => {
            tracing::warn!(%member, %error, "the member could not be brought {step} yet");
            false
        }
    }
}
