//! A clean stop of a simulated daemon.

use leasehold_node_lease::holding::Order;
use leasehold_node_lease::{ReportSender, stop};
use leasehold_raft::node::RaftNode;
use serde_json::json;
use tokio::sync::mpsc;

use super::Parts;

pub(super) async fn on_signal(
    parts: Parts,
    raft: RaftNode,
    report: ReportSender,
    orders: mpsc::Sender<Order>,
) -> Option<()> {
    parts.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await.ok()?;
    stop::hand_over_all(&raft, parts.life.1, &report, &orders).await.ok()?;
    let mut world = parts.world.lock();
    world.close_all(parts.host(), "stop");
    world.note(parts.host(), "stopped", &json!(null));
    *parts.ended.lock().ok()? = Some("stopped".to_owned());
    Some(())
}
