//! Keeps a clone of a member from starting while its original runs.

use leasehold_model::{NodeId, Role};
use leasehold_raft_core::lease::Liveness;
use leasehold_raft_core::state::State;

/// Whether the leader must refuse this start of `node` for now.
///
/// A start ends the member's leases at once, because the new daemon has closed its fence. But the
/// fence of a clone's original stays open, so a holder's start waits until its renewals have
/// stopped. So does the start of a witness, which can't look for its original on the link.
#[must_use]
pub fn is_second_daemon(
    state: &State,
    liveness: &Liveness,
    node: NodeId,
    incarnation: u64,
) -> bool {
    let Some(known) = state.members.get(&node) else { return false };
    // Without a quorum nobody is found silent, and the quorum may need this start.
    let still_renews = liveness.has_quorum && !liveness.silent.contains(&node);
    let is_running_witness =
        known.role == Role::Witness && known.incarnation > 0 && !state.stopped.contains_key(&node);
    let holds = state.leases.values().any(|lease| lease.holder == Some(node));
    known.incarnation < incarnation && still_renews && (is_running_witness || holds)
}

#[cfg(test)]
mod tests {
    use leasehold_model::GroupId;
    use leasehold_raft_core::state::{FORMAT, Lease};

    use super::*;

    const HOLDER: NodeId = NodeId(1);
    const STANDBY: NodeId = NodeId(2);
    const WITNESS: NodeId = NodeId(3);

    /// Every member runs its incarnation 1, and renews.
    fn cluster() -> (State, Liveness) {
        let mut state =
            State { members: crate::fixtures::directors(3, FORMAT), ..State::default() };
        state.members.get_mut(&WITNESS).unwrap().role = Role::Witness;
        state.leases.insert(GroupId(0), Lease { holder: Some(HOLDER), ..Lease::default() });
        (state, Liveness { has_quorum: true, ..Liveness::default() })
    }

    #[test]
    fn the_start_of_a_holder_or_witness_waits_until_its_renewals_have_stopped() {
        for node in [HOLDER, WITNESS] {
            let (state, mut liveness) = cluster();
            assert!(is_second_daemon(&state, &liveness, node, 2));
            liveness.silent.insert(node);
            assert!(!is_second_daemon(&state, &liveness, node, 2));
        }
    }

    #[test]
    fn a_start_does_not_wait_if_it_ends_no_lease_or_the_quorum_may_need_it() {
        let (state, liveness) = cluster();
        assert!(!is_second_daemon(&state, &liveness, STANDBY, 2));
        assert!(!is_second_daemon(&state, &liveness, HOLDER, 1), "this start is recorded already");
        assert!(!is_second_daemon(&state, &Liveness::default(), HOLDER, 2));
    }

    #[test]
    fn a_witness_that_has_stopped_or_never_ran_starts_at_once() {
        let (mut state, liveness) = cluster();
        state.stopped.insert(WITNESS, 1);
        assert!(!is_second_daemon(&state, &liveness, WITNESS, 2));
        state.stopped.clear();
        state.members.get_mut(&WITNESS).unwrap().incarnation = 0;
        assert!(!is_second_daemon(&state, &liveness, WITNESS, 2));
    }
}
