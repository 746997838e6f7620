//! Handles `leasehold move`, `unpin`, `drain` and `undrain`.

use leasehold_model::{Cause, GroupId, NodeId};
use leasehold_node_core::placement::{Pin, PinOutcome};
use leasehold_proto::control::control_client::ControlClient;
use leasehold_proto::control::{Done, DrainRequest, MoveRequest};
use leasehold_raft::network::Transport;
use leasehold_raft::state::{Command, State};
use tonic::Status;

use crate::api::errors::{check_proposal, find_node, no_instance};
use crate::api::grpc::Reply;
use crate::api::grpc::control::{ControlService, done_if};
use crate::api::grpc::forwarding::reply;
use crate::api::grpc::wait::{COMPLETION_TIMEOUT, wait_for_reports, wait_for_state};
use crate::api::propose::propose_for;

/// How often a move sets its pin, which a grant may [overtake](PinOutcome::Overtaken).
const PINS_MAX: usize = 3;

impl ControlService {
    pub(crate) async fn move_instance(&self, request: MoveRequest) -> Reply<Done> {
        if request.unpin {
            return self.unpin(request).await;
        }
        let MoveRequest { instance, to, author, .. } = &request;
        let message = format!("{instance} is on {to}");
        for _ in 0..PINS_MAX {
            if let Some(leader) = self.view.leader().await? {
                return self.forward_move(leader, request, &message).await;
            }
            let state = self.state();
            let group = movable(&state, instance)?;
            let node = find_node(&state, to)?;
            wait_for_reports(&self.view).await;
            let can_hold = |_| self.view.can_hold(instance, node);
            if let Some(leader) =
                self.check_as_leader(self.members_reply_within(), can_hold).await?
            {
                return self.forward_move(leader, request, &message).await;
            }
            let index = propose_for(&self.raft, author, Command::Pin { group, node }).await?.index;
            match self.wait_for_pin(Pin { group, node, index }, &request).await? {
                PinOutcome::Arrived => {
                    self.wait_for_revocations(index).await?;
                    self.wait_for_attachments(&[group]).await?;
                    self.wait_for_vote(&message).await?;
                    return Ok(done_if(state.pins.get(&group) != Some(&node), message));
                }
                PinOutcome::Overtaken => {}
                PinOutcome::Cancelled => break,
            }
        }
        Err(Status::aborted(format!(
            "another change cancelled the move of {instance} to {to}; `leasehold events` shows it"
        )))
    }

    async fn forward_move(
        &self,
        mut leader: ControlClient<Transport>,
        request: MoveRequest,
        message: &str,
    ) -> Reply<Done> {
        let done = reply::change(leader.r#move(request).await, "status")?;
        self.wait_for_vote(message).await?;
        Ok(done)
    }

    async fn wait_for_pin(&self, pin: Pin, request: &MoveRequest) -> Result<PinOutcome, Status> {
        if pin.outcome(&self.state()) == Some(PinOutcome::Arrived) {
            // This empty entry follows any handover that was decided before the pin was known.
            check_proposal(self.raft.propose(Command::Retired { items: vec![] }).await)?;
        }
        let MoveRequest { instance, to, .. } = request;
        let pending = || {
            format!(
                "{instance} has not moved yet, and will move as soon as {to} can hold it; to \
                 cancel, run `leasehold unpin {instance}` or `leasehold drain {to}`"
            )
        };
        wait_for_state(&self.raft, |state| pin.outcome(state), pending).await
    }

    /// A holder whose lease was revoked after the entry at `index` still serves until its deadline.
    async fn wait_for_revocations(&self, index: u64) -> Result<(), Status> {
        let state = self.state();
        let mut liveness = self.raft.liveness();
        let cleared = liveness.wait_for(|now| !state.revokes_lease_after(now.cleared.max(index)));
        match tokio::time::timeout(COMPLETION_TIMEOUT, cleared).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Status::unavailable("this member is stopping")),
            Err(_) => Err(Status::deadline_exceeded(
                "the former holder's lease is revoked, but has not run out yet; that takes up to \
                 one ttl, which `leasehold timing` shows",
            )),
        }
    }

    async fn unpin(&self, request: MoveRequest) -> Reply<Done> {
        let MoveRequest { instance, to, author, .. } = request;
        if !to.is_empty() {
            return Err(Status::invalid_argument("set either `to` or `unpin`, not both"));
        }
        let state = self.state();
        let group = movable(&state, &instance)?;
        let command = Command::Unpin { group };
        propose_for(&self.raft, &author, command).await?;
        self.wait_for_vote(&format!("{instance} is unpinned")).await?;
        let message = format!("{instance} is unpinned; priorities decide which director holds it");
        Ok(done_if(state.pins.contains_key(&group), message))
    }

    pub(crate) async fn drain_node(&self, request: DrainRequest, author: &str) -> Reply<Done> {
        let DrainRequest { node: name, drain } = request;
        let state = self.state();
        let node = find_node(&state, &name)?;
        let changed = state.members[&node].drained != drain;
        let propose = || propose_for(&self.raft, author, Command::Drain { node, drained: drain });
        let entry = match propose().await {
            // The connection may predate a restart of the leader. Repeating the command is harmless.
            Err(unknown) if unknown.code() == tonic::Code::DeadlineExceeded => propose().await?,
            result => result?,
        };
        if !drain {
            let message = format!("{name} may hold instances again");
            self.wait_for_vote(&message).await?;
            return Ok(done_if(changed, message));
        }
        // Also wait until the drain's log entry is applied here. Before that, a lagging follower
        // may not know which leases the drained node holds.
        let empty = |state: &State| {
            (state.applied >= entry.index && state.held_by(node).is_empty()).then_some(())
        };
        let why = || {
            format!("{name} is drained, but still holds instances that no other director can take")
        };
        wait_for_state(&self.raft, empty, why).await?;
        self.wait_for_revocations(entry.index).await?;
        self.wait_for_attachments(&drained_groups(&state, node)).await.map_err(|error| {
            Status::new(error.code(), format!("{name} is drained, but {}", error.message()))
        })?;
        self.wait_for_vote(&format!("{name} is drained")).await?;
        let findings =
            self.view.fetch_failover_preview().await.and_then(|preview| preview.findings);
        let is_needed = findings.is_some_and(|found| found.needed_voters.contains(&name));
        let warning = match is_needed {
            true if state.dynamic_quorum => {
                "; warning: the quorum needs its vote, so stop its daemon before you switch it off"
            }
            true => "; warning: the quorum needs its vote, so stopping it takes every VIP down",
            false => "",
        };
        Ok(done_if(
            changed,
            format!("{name} is drained; it holds no instances and will get none{warning}"),
        ))
    }
}

/// The groups that `node` holds, and those that a drain has moved: the command may be a repetition.
fn drained_groups(state: &State, node: NodeId) -> Vec<GroupId> {
    let leases = state.leases.iter().filter(|(_, lease)| {
        lease.holder.is_some_and(|holder| holder == node || lease.cause == Cause::Drained)
    });
    leases.map(|(group, _)| *group).collect()
}

/// The group of the instance or sync group `name`. Fails for a shared instance, which cannot move.
fn movable(state: &State, name: &str) -> Result<GroupId, Status> {
    let group = state.group_named(name).ok_or_else(|| no_instance(state, name))?;
    if state.owner(group).is_some() {
        return Err(Status::failed_precondition(format!(
            "{name} is shared by all eligible directors, so it can't be moved; use `leasehold \
             drain` to take a director out of service"
        )));
    }
    Ok(group)
}
