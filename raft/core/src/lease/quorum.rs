//! Quorums of Raft's voter sets.

use std::collections::BTreeSet;

use leasehold_model::NodeId;

/// The greatest value that a majority of every voter set has reached. `None` if too few voters have
/// a value.
pub fn reached_by_quorum<T: Ord + Copy>(
    voter_sets: &[BTreeSet<NodeId>],
    value_of: impl Fn(NodeId) -> Option<T>,
) -> Option<T> {
    let reached_by_majority = |voters: &BTreeSet<NodeId>| {
        let mut values: Vec<T> = voters.iter().filter_map(|voter| value_of(*voter)).collect();
        values.sort_unstable();
        values.into_iter().rev().nth(voters.len() / 2)
    };
    voter_sets.iter().map(reached_by_majority).min()?
}
