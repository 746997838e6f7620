//! Commits one of the leader's entries, and determines its outcome.

use std::time::Duration;

use leasehold_model::{Backoff, NodeId};
use leasehold_node_core::lease::leader::{Reply, Settled};
use leasehold_raft::node::{ProposeError, Proposed, RaftNode};
use leasehold_raft::state::{Command, Outcome, State};
use tokio::time::Instant;

/// A batch of up to this many changes is logged change by change. For a larger batch, only the size
/// is logged.
const LOGGED_EACH: usize = 8;

/// The pause between attempts to learn a proposal's outcome, while there is no quorum.
const SETTLE_PAUSE: Duration = Duration::from_millis(50);

/// The backoff for a proposal that Raft rejects. The delay starts short, because a new leader
/// usually gets its first acknowledgement within milliseconds. The delay then grows, because many
/// proposals may be retrying while there is no quorum.
const RETRY: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(50));

pub(crate) async fn commit(
    raft: RaftNode,
    term: u64,
    command: Command,
    timeout: Duration,
) -> Settled {
    match command.changes() {
        many if many.len() > LOGGED_EACH => {
            tracing::info!(changes = many.len(), "proposing a batch")
        }
        few => few.iter().for_each(|change| log(&raft.state().borrow(), change)),
    }
    let result = propose_in(&raft, term, command, timeout).await;
    let mut definite = result.as_ref().err().is_none_or(ProposeError::is_definite);
    // Stop when the term ends, because the leader then forgets its pending proposals.
    while !definite && leads(&raft, term) {
        // Once a later entry of this leader is applied, the proposal can't take effect any more.
        definite = raft.propose_in(term, Command::Retired { items: vec![] }).await.is_ok();
        if !definite {
            tokio::time::sleep(SETTLE_PAUSE).await;
        }
    }
    Settled { definite, reply: reply(result) }
}

/// Logs a proposed change. That of a lease is logged once for each instance of its group.
fn log(state: &State, change: &Command) {
    if let Command::CommonResults { results, .. } = change {
        let passing = results.iter().filter(|(_, passes)| *passes);
        for item in
            passing.filter_map(|(key, _)| leasehold_model::TrackedItem::find(&state.config, key))
        {
            tracing::info!(%item, "the tracked item passes on a holder and a standby");
        }
    }
    let name = |node: &NodeId| state.name_of(*node);
    let (group, epoch, what, cause) =
        if let Command::Grant { group, holder, replaces, cause } = change {
            (group, replaces, format!("a grant to {}", name(holder)), cause)
        } else if let Command::Handover { group, epoch, to, cause } = change {
            (group, epoch, format!("a handover to {}", name(to)), cause)
        } else if let Command::Release { group, epoch, next, cause } = change {
            let next = next.as_ref().map(|next| format!(" and a grant to {}", name(next)));
            (group, epoch, format!("a release{}", next.unwrap_or_default()), cause)
        } else {
            return;
        };
    for (instance, _) in state.all_groups().filter(|(_, id)| *id == group) {
        tracing::info!(%instance, replaces = epoch.0, "proposing {what}: {cause}");
    }
}

fn leads(raft: &RaftNode, term: u64) -> bool {
    raft.leadership().borrow().own_term() == Some(term)
}

/// Proposes `command`. If Raft rejects the proposal, retries for as long as this node leads in
/// `term`.
///
/// Raft rejects proposals until a quorum has acknowledged the leader, for example just after an
/// election. Retrying is safe: the group is blocked, so the leader's decision stays valid. Without
/// retries, the leader would repeat the decision in a busy loop.
async fn propose_in(
    raft: &RaftNode,
    term: u64,
    command: Command,
    timeout: Duration,
) -> Result<Proposed, ProposeError> {
    let until = Instant::now() + timeout;
    let mut leadership = raft.leadership();
    let mut retries = 0;
    loop {
        let result = raft.propose_in(term, command.clone()).await;
        let leads = leadership.borrow_and_update().own_term() == Some(term);
        let refused = matches!(result, Err(ProposeError::NotLeader { .. }));
        if !refused || !leads || Instant::now() >= until {
            return result;
        }
        // The pause ends early if this node loses the leadership.
        let _ = tokio::time::timeout(RETRY.delay(retries), leadership.changed()).await;
        retries += 1;
    }
}

fn reply(result: Result<Proposed, ProposeError>) -> Reply {
    match result {
        Ok(Proposed { outcome: Outcome::Stale, .. }) => Reply::Stale,
        Ok(Proposed { outcome: Outcome::Refused(why), .. }) => Reply::Failed(why),
        Ok(Proposed { index, .. }) => Reply::Committed(index),
        Err(error) => Reply::Failed(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_without_a_quorum_retries_with_backoff() {
        let millis: Vec<_> = RETRY.delays().take(7).map(|pause| pause.as_millis()).collect();
        assert_eq!(millis, [2, 4, 8, 16, 32, 50, 50]);
    }
}
