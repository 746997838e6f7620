//! Forwards calls to the leader.

pub(super) mod leader;
pub(super) mod reply;
pub(super) mod upload;

use std::sync::Arc;

use leasehold_raft::node::RaftNode;

use crate::api::peers::Peers;
use crate::api::status::view::View;

#[derive(Clone)]
pub(crate) struct Forwarder {
    pub(crate) raft: RaftNode,
    pub(crate) view: View,
    pub(crate) peers: Arc<Peers>,
}
