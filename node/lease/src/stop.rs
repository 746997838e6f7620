//! A clean stop gives up the leases, then the vote, and then the leadership.

use std::time::Duration;

use leasehold_model::{Cause, CopyState, MemberReport, Role};
use leasehold_node_core::lease::member::ANNOUNCED_WITHIN;
use leasehold_node_core::lease::report::Fact;
use leasehold_node_core::placement::timers::COPIED_FOR_MOVE_WITHIN;
use leasehold_raft::leadership::Reason;
use leasehold_raft::node::RaftNode;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::SendError;

use crate::holding::Order;
use crate::{ReportSender, membership};

/// How long a stop waits for its releases to commit. After that, the leases just expire.
const HANDOVER_WITHIN: Duration = Duration::from_secs(3);

/// # Errors
/// If the lease loop has ended.
pub async fn hand_over_all(
    raft: &RaftNode,
    incarnation: u64,
    report: &ReportSender,
    orders: &mpsc::Sender<Order>,
) -> Result<(), SendError<Order>> {
    let _ = tokio::time::timeout(COPIED_FOR_MOVE_WITHIN, copies_are_current(raft, report)).await;
    report.send(Fact::Stopping);
    let node = raft.node();
    let mut states = raft.state();
    let state = states.borrow().clone();
    for held in state.held_by(node) {
        orders.send(Order::Surrender(held.group, Cause::Stopped)).await?;
    }
    let keeps_connections = state.role_of(node) == Some(Role::Director)
        && state.config.virtual_servers.iter().any(|server| server.keep_connections)
        && state.has_several_directors();
    let free = states.wait_for(|state| state.held_by(node).is_empty());
    if tokio::time::timeout(HANDOVER_WITHIN, free).await.is_err() {
        tracing::warn!("could not hand over the leases in time; they will expire after their ttl");
    } else if keeps_connections {
        // Wait for the new holders to announce the VIPs. Wait even if this node held no lease,
        // because a `drain` may have released its leases a moment ago.
        tokio::time::sleep(ANNOUNCED_WITHIN).await;
    }
    membership::give_up_vote(raft, incarnation).await;
    if let Err(error) = raft.change_leader(Reason::Stopping).await {
        tracing::warn!(%error, "could not hand over the leadership");
    }
    Ok(())
}

/// Waits until each director that could take over has this one's connections.
async fn copies_are_current(raft: &RaftNode, report: &ReportSender) {
    let are_current = |report: &MemberReport| {
        let (state, heard) =
            (raft.state().borrow().clone(), raft.liveness().borrow().heard.clone());
        let mut successors = state.members.iter().filter(|(node, member)| {
            member.role == Role::Director && !member.drained && heard.contains(node)
        });
        report.copies.as_ref().is_none_or(|copies| {
            successors.all(|(node, it)| copies.state_of(*node, it.incarnation) != CopyState::Behind)
        })
    };
    drop(report.subscribe().wait_for(are_current).await);
}
