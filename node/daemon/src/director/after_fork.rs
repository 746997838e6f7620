//! Announces the VIPs again whenever a fork changes. The other side may have announced them last, and
//! its clients would go on sending to its closed fence.

use leasehold_model::MemberReport;
use leasehold_raft::node::RaftNode;
use tokio::sync::{mpsc, watch};

/// Sends the kernel thread the instances to announce. Runs until that thread ends.
pub(crate) async fn announce(
    raft: RaftNode,
    mut reports: watch::Receiver<MemberReport>,
    instances: mpsc::Sender<String>,
) -> Option<()> {
    let mut known = None;
    loop {
        let is_news = |report: &MemberReport| report.conditions.fork() != known.as_ref();
        known = reports.wait_for(is_news).await.ok()?.conditions.fork().cloned();
        let state = raft.state().borrow().clone();
        for held in state.held_by(raft.node()) {
            instances.send(held.name.to_owned()).await.ok()?;
        }
    }
}
