//! A clean stop, in the order of the real daemon: the leases, the vote, and then the leadership.

use std::time::Duration;

use leasehold_node_core::report::Fact;
use leasehold_node_lease::holding::Order;
use leasehold_node_lease::{ReportSender, membership};
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::Cause;
use serde_json::json;
use tokio::sync::mpsc;

use super::Parts;

const HANDOVER_WITHIN: Duration = Duration::from_secs(3);

pub(super) async fn on_signal(
    parts: Parts,
    raft: RaftNode,
    report: ReportSender,
    orders: mpsc::Sender<Order>,
) -> Option<()> {
    parts.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await.ok()?;
    report.send(Fact::Stopping);
    let mut state = raft.state();
    let held: Vec<_> = state.borrow().held_by(parts.node).iter().map(|lease| lease.group).collect();
    for group in held {
        orders.send(Order::Surrender(group, Cause::Stopped)).await.ok()?;
    }
    let free = state.wait_for(|state| state.held_by(parts.node).is_empty());
    // The stop goes on whether or not the handovers succeed.
    drop(tokio::time::timeout(HANDOVER_WITHIN, free).await);
    membership::give_up_vote(&raft, parts.life.1).await;
    let is_leader = raft.leadership().borrow().is_leader;
    if let Some(to) = raft.successor().filter(|_| is_leader) {
        drop(raft.transfer_leadership(to).await);
    }
    let mut world = parts.world.lock();
    world.close_all(parts.host(), "stop");
    world.note(parts.host(), "stopped", &json!(null));
    *parts.ended.lock().ok()? = Some("stopped".to_owned());
    Some(())
}
