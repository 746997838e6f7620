//! Promotes, demotes and removes members.

use std::time::Duration;

use leasehold_model::NodeId;
use leasehold_node_core::quorum::votes::{can_pass_on_vote, share_a_vote, votes_with_spare};
use leasehold_node_lease::membership;
use leasehold_proto::control::change_member_request::Change;
use leasehold_proto::control::{ChangeMemberRequest, Done};
use leasehold_raft::identity::{Caller, NodeRights};
use leasehold_raft::leadership::Reason;
use leasehold_raft::state::{Command, State, WITNESS_REFUSAL, Withdrawal};
use tonic::Status;

use crate::api::errors::{find_node, refuse_if};
use crate::api::grpc::Reply;
use crate::api::grpc::control::{ControlService, done, done_if};
use crate::api::grpc::forwarding::reply;
use crate::api::grpc::wait::{COMPLETION_TIMEOUT, POLL_INTERVAL, reaches_state};
use crate::api::propose::propose_for;

/// How long a member that is being removed may take to hand over its leases.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

impl ControlService {
    /// A witness may leave, and change its own address. It may not change other members.
    pub(crate) fn limit_witness(
        &self,
        caller: Option<&Caller>,
        request: &ChangeMemberRequest,
    ) -> Result<(), Status> {
        let witness = match caller {
            Some(Caller::Witness(node)) => *node,
            _ if self.view.identity.rights() == NodeRights::Witness => self.raft.node(),
            _ => return Ok(()),
        };
        let is_own = find_node(&self.state(), &request.node)? == witness;
        if is_own && request.change() != Change::Promote {
            Ok(())
        } else {
            Err(Status::permission_denied(WITNESS_REFUSAL))
        }
    }

    pub(crate) async fn change_membership(&self, request: ChangeMemberRequest) -> Reply<Done> {
        let is_leaving = request.change() == Change::Remove
            && find_node(&self.state(), &request.node).is_ok_and(|node| node == self.raft.node());
        let done = self.change_at_leader(request).await?;
        if is_leaving {
            tracing::info!("this member was removed from the cluster, as requested");
            self.raft.record_removal();
        }
        Ok(done)
    }

    async fn change_at_leader(&self, request: ChangeMemberRequest) -> Reply<Done> {
        if let Some(mut leader) = self.view.leader().await? {
            return reply::change(leader.change_member(request).await, "status");
        }
        let change = request.change();
        let name = request.node.clone();
        let author = &request.author;
        let state = self.state();
        let node = find_node(&state, &name)?;
        let voted = state.members[&node].votes;
        if change != Change::Promote {
            // Refuse before a drain or a change of leader.
            refuse_if(state.last_director_refusal(node))?;
        }
        let may_leave = |asked| {
            // If another director loses its vote during the wait, this is the reason to give.
            refuse_if(self.state().last_director_refusal(node))?;
            self.check_quorum_without(node, asked)
        };
        if matches!(change, Change::Demote | Change::Remove)
            && node != self.raft.node()
            && let Some(mut leader) =
                self.check_as_leader(self.members_reply_within(), may_leave).await?
        {
            return reply::change(leader.change_member(request).await, "status");
        }
        match change {
            Change::Promote => {
                propose_for(&self.raft, author, Command::Vote { node, votes: true }).await?;
                if share_a_vote(&self.state()) {
                    let message =
                        format!("{name} may vote; while fewer than three run, one has the vote");
                    return Ok(done_if(!voted, message));
                }
                self.wait_for_voter_set(node, true).await?;
                Ok(done_if(!voted, format!("{name} is now a voter")))
            }
            Change::Demote | Change::Remove if self.raft.node() == node => {
                let failed = self.raft.liveness().borrow().failed_members();
                if can_pass_on_vote(&state, &failed, node) {
                    self.demote(node, author).await?;
                }
                self.hand_over_leadership(&name).await?;
                let mut leader = self.view.leader().await?.ok_or_else(|| {
                    Status::aborted(format!("{name} was elected leader again; try again"))
                })?;
                let done = reply::change(leader.change_member(request).await, "status")?;
                Ok(done.map(|done| Done { unchanged: false, ..done }))
            }
            Change::Demote => {
                self.demote(node, author).await?;
                Ok(done_if(voted, format!("{name} is no longer a voter")))
            }
            Change::Remove => self.remove(node, &name, author).await,
            Change::Address | Change::Unspecified => {
                Err(Status::invalid_argument("promote, demote or remove?"))
            }
        }
    }

    async fn remove(&self, node: NodeId, name: &str, author: &str) -> Reply<Done> {
        // A removed member answers no more, so the spare could then leave only by a claim.
        if votes_with_spare(&self.state(), node) {
            self.demote(node, author).await?;
        }
        let drained = self.drain_before_removal(node, author).await?;
        self.withdraw(node, Withdrawal::Membership, author).await.map_err(|status| {
            let why = status.message();
            let kept = format!("{name} remains drained until you run `leasehold undrain {name}`");
            if drained { Status::new(status.code(), format!("{why}; {kept}")) } else { status }
        })?;
        self.wait_for_voter_set(node, false).await?;
        Ok(done(format!(
            "{name} was removed from the cluster; delete its data directory, which contains \
             cluster keys"
        )))
    }

    /// Takes the vote of `node`, and waits until it has left the voters. A spare leaves with it.
    async fn demote(&self, node: NodeId, author: &str) -> Result<(), Status> {
        self.withdraw(node, Withdrawal::Vote, author).await?;
        self.wait_for_voter_set(node, false).await
    }

    async fn withdraw(&self, node: NodeId, what: Withdrawal, author: &str) -> Result<(), Status> {
        if let Some(why) = self.state().last_director_refusal(node) {
            return Err(Status::failed_precondition(why));
        }
        let command = Command::Withdraw { node, what };
        propose_for(&self.raft, author, command).await.map(drop)
    }

    /// Transfers the leadership to another voter, so that this node can be demoted or removed.
    async fn hand_over_leadership(&self, name: &str) -> Result<(), Status> {
        let node = self.raft.node();
        let mut leadership = self.raft.leadership();
        if !leadership.borrow().is_leader {
            return Ok(());
        }
        let state = self.state();
        let stays = |id: &NodeId| state.members.get(id).is_none_or(|member| member.votes);
        if !self.raft.members().voters.keys().any(|id| *id != node && stays(id)) {
            return Err(Status::failed_precondition(format!("{name} is the only voter")));
        }
        self.raft.change_leader(Reason::LosesVote).await.map_err(|error| {
            Status::failed_precondition(format!(
                "{name} is the leader and could not hand over: {error}"
            ))
        })?;
        let elsewhere = leadership.wait_for(|now| now.leader.is_some_and(|leader| leader != node));
        match tokio::time::timeout(COMPLETION_TIMEOUT, elsewhere).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Status::failed_precondition(format!(
                "{name} is the leader, and no other voter took over the leadership"
            ))),
        }
    }

    /// Fails if the cluster would have no quorum without `node`. A member counts as up only if its
    /// last reply is more recent than the duration `since`.
    fn check_quorum_without(&self, node: NodeId, since: Duration) -> Result<(), Status> {
        if !self.raft.members().voters.contains_key(&node) {
            return Ok(());
        }
        self.raft.end_idle();
        refuse_if(membership::quorum_error(&self.raft, since, node))
    }

    /// Drains `node`, so that other directors take over its leases at once. If `node` were removed
    /// undrained, they would have to wait for the leases to expire. Returns true if this call
    /// drained the node.
    async fn drain_before_removal(&self, node: NodeId, author: &str) -> Result<bool, Status> {
        let empty = |state: &State| state.held_by(node).is_empty();
        if empty(&self.state()) {
            return Ok(false);
        }
        propose_for(&self.raft, author, Command::Drain { node, drained: true }).await?;
        // Ignore a timeout: no other director can take the leases that remain.
        reaches_state(&self.raft, DRAIN_TIMEOUT, empty).await;
        Ok(true)
    }

    /// Waits until `node` has joined Raft's voters (if `votes` is true) or has left them.
    async fn wait_for_voter_set(&self, node: NodeId, votes: bool) -> Result<(), Status> {
        let settled = async {
            while self.raft.members().voters.contains_key(&node) != votes {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let limit = membership::settle_time(&self.raft.timing()) + COMPLETION_TIMEOUT;
        tokio::time::timeout(limit, settled).await.map_err(|_| {
            Status::deadline_exceeded(
                "the change is recorded, and will take effect when the member has caught up with \
                 the log",
            )
        })
    }
}
