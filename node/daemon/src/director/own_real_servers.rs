//! Records in the log which real servers are this director, so that any holder knows.

use std::time::Duration;

use leasehold_model::MemberReport;
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::Command;
use tokio::sync::watch;

/// The pause between two searches of the configuration, and between attempts to propose.
const PAUSE: Duration = Duration::from_millis(200);

/// Runs until the daemon stops.
pub(crate) async fn record(
    raft: RaftNode,
    mut report: watch::Receiver<MemberReport>,
) -> Option<()> {
    let node = raft.node();
    let mut states = raft.state();
    loop {
        let own = report
            .wait_for(|report| !report.own_addresses.is_empty())
            .await
            .ok()?
            .own_addresses
            .clone();
        let state = states.borrow_and_update().clone();
        let addresses = state.real_servers_among(&own);
        let is_recorded = state.own_real_servers.get(&node).into_iter().flatten().eq(&addresses);
        let command = Command::OwnRealServers { node, addresses: Vec::from_iter(addresses) };
        if is_recorded {
            tokio::select! {
                changed = states.changed() => changed.ok()?,
                changed = report.changed() => changed.ok()?,
            }
        } else if let Err(error) = raft.propose(command).await {
            tracing::debug!(%error, "cannot record yet that this director is a real server");
        }
        tokio::time::sleep(PAUSE).await;
    }
}
