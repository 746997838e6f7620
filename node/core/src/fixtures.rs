//! The set-up that the tests of several modules share.

use std::collections::BTreeMap;

use leasehold_model::{NodeId, Role};
use leasehold_raft_core::state::{Command, Entry, FORMAT, Member, SpareVote, State};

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

pub(crate) const SPARE: NodeId = NodeId::spare(7);

/// `ds1`, `ds2` and [`SPARE`] vote.
pub(crate) fn armed_pair() -> State {
    let mut state =
        State { members: directors(2, FORMAT), dynamic_quorum: true, ..State::default() };
    state.apply(1, &Entry { at_unix_ms: 0, command: Command::RenewWithVoters });
    let confirmed_by = state.members.keys().copied().collect();
    state.spare_vote = Some(SpareVote { id: SPARE, confirmed_by, is_withdrawn: false });
    state.voters = Vec::from_iter(state.armed_voters());
    state
}
