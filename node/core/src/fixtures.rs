//! The set-up that the tests of several modules share.

use std::collections::BTreeMap;

use leasehold_model::{NodeId, Role};
use leasehold_raft_core::state::Member;

/// The started directors `ds1`, `ds2` and so on, which read `format`.
pub(crate) fn directors(count: u64, format: u8) -> BTreeMap<NodeId, Member> {
    let member = |id| Member {
        name: format!("ds{id}"),
        address: String::new(),
        role: Role::Director,
        drained: false,
        votes: true,
        incarnation: 1,
        format,
    };
    (1..=count).map(|id| (NodeId(id), member(id))).collect()
}
