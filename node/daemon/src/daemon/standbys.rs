//! Delays a holder's stop while another director is starting, as in a rolling restart by script. That
//! director would get the leases, but bind nothing until its first checks have ended.

use std::time::Duration;

use futures::future::join_all;
use leasehold_model::{NodeId, Role};
use leasehold_node_core::placement::timers::CHECKED_WITHIN;
use leasehold_proto::control::StatusRequest;
use leasehold_raft::state::Member;
use tokio::time::{sleep, timeout};

use crate::api::status::view::View;
use crate::support::status::decode;

/// A director that takes longer to reply counts as absent.
const REPLIES_WITHIN: Duration = Duration::from_millis(500);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits for at most [`CHECKED_WITHIN`]. The VIPs are served meanwhile.
pub(super) async fn wait_until_started(view: &View) {
    let state = view.state();
    if state.held_by(view.node).is_empty() {
        return;
    }
    let others = state.members.iter().filter(|(node, member)| {
        **node != view.node && member.role == Role::Director && !member.drained
    });
    let waits = others.map(async |(node, member)| {
        while timeout(REPLIES_WITHIN, is_starting(view, *node, member)).await == Ok(Some(true)) {
            sleep(POLL_INTERVAL).await;
        }
    });
    let _ = timeout(CHECKED_WITHIN, join_all(waits)).await;
}

/// Asks the director itself, because its start may not be in the log yet.
async fn is_starting(view: &View, node: NodeId, member: &Member) -> Option<bool> {
    let mut peer = view.peers.connect(node, &member.address).await.ok()?;
    let request = StatusRequest { members_only: true, ..StatusRequest::default() };
    Some(decode(&peer.status(request).await.ok()?.get_ref().json).ok()?.node.starting)
}
