//! Removes each rule of the protocol in turn, and searches for two answerers.

use stateright::{Checker, HasDiscoveries};

use super::clock::SHORT;
use super::log::Item::{
    Arm, Complete, Disarm, Expire, Grant, GrantWeb, Joint, Move, Release, Retime, Retired, Revert,
    Shortened, Started, Switch,
};
use super::log::Name::{A, B, C};
use super::log::{Item, Log};
use super::scope::{
    GUARD, KERNEL, NETWORK, PAIR, PAIR_JOINT, PAIR_REARMING, PAIR_RESTARTS, RETIRING, REVOCATION,
    SHORTER_TTL, SWITCH, Scope, TWO_SPARES, VOTER_RESTARTS, VOTERS, bounds,
};
use super::{ONE_ANSWERER, Protocol};
use crate::report::{Found, Report};

/// A bug planted in the code that drives the state machines. The state machines are never altered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// A deadline counts from the arrival of the promise, not from sending the renewal.
    DeadlineFromArrival,
    /// A promise counts although the node has not applied its `must_know`.
    NoMustKnow,
    /// One promise counts as a quorum.
    OnePromise,
    /// One voter's wait clears a revocation.
    OneWait,
    /// A voter does not allow for clock drift.
    NoDriftAllowance,
    /// A node acts on a state whose revocations are not cleared.
    ActOnUncleared,
    /// A node takes the addresses of such a state, and holds back only its grants.
    OnlyGrantsWait,
    /// A node extends a revoked lease while it holds back the state that revokes it.
    ExtendRevoked,
    /// A restarted voter assumes that it has made no promise.
    ForgetfulVoter,
    /// A restarted voter takes part before it has applied its `Started`.
    VoterBeforeStarted,
    /// A restarted director renews and takes leases before it has applied its `Started`.
    HolderBeforeStarted,
    /// A holder releases a lease without closing its fence.
    ReleaseWhileOpen,
    /// The guard closes the fence and releases the leases, but does not end the hung daemon.
    DaemonOutlivesGuard,
    /// The voters change again before the last change is cleared.
    HastyVoterChange,
    /// A node counts waits beyond its applied index, where the voters may be others.
    ClearedBeyondApplied,
    /// The leader proposes `Shortened` before the change of timing is cleared.
    HastyShortened,
    /// A voter waits with the shorter ttl before `Shortened`.
    WaitWithShortTtl,
    /// A voter does not wait for the renewals that a leader approved before the switch.
    NoSwitchWait,
    /// A node opens an address that another node has retiring.
    RetiringIgnored,
    /// A lease opens before the kernel reflects its grant.
    OpenBeforeKernel,
    /// A holder counts its own promise for a spare that it has not won.
    RenewWhileClaiming,
    /// A win counts for a later spare too.
    OldWinCounts,
    /// A winner's own promise counts in both halves of a joint set.
    WinIsQuorum,
    /// A director counts its own wait for a spare that it has not won.
    SilentSpareHasWaited,
    /// The spare enters without a joint set.
    NoJointIn,
    /// The spare leaves without a joint set.
    NoJointOut,
    /// The joint set of a spare ends before it is cleared.
    HastyJointEnd,
    /// A winner does not wait out its own promises.
    WinnerSkipsWait,
}

/// A bug, with an outline of a scope and a last tick that are enough to find it.
pub(crate) struct Plant {
    fault: Fault,
    scope: &'static Scope,
    outline: &'static [Item],
    horizon: u64,
}

const TWO_CHANGES: &[Item] = &[Joint(A), Complete, Joint(C), Complete, Grant(B)];

pub(crate) const PLANTS: [Plant; 30] = [
    plant(Fault::DeadlineFromArrival, &NETWORK, &[Grant(B)], 2),
    plant(Fault::NoMustKnow, &REVOCATION, &[Grant(B)], 0),
    plant(Fault::OnePromise, &REVOCATION, &[Grant(B)], 0),
    plant(Fault::OneWait, &REVOCATION, &[Grant(B)], 0),
    plant(Fault::NoDriftAllowance, &REVOCATION, &[Grant(B)], 1),
    plant(Fault::ActOnUncleared, &REVOCATION, &[Grant(B)], 0),
    plant(Fault::ExtendRevoked, &REVOCATION, &[Grant(B)], 0),
    plant(Fault::ForgetfulVoter, &VOTER_RESTARTS, &[Started(C), Grant(B)], 0),
    plant(Fault::VoterBeforeStarted, &VOTER_RESTARTS, &[Grant(B), Started(C)], 0),
    plant(Fault::HolderBeforeStarted, &GUARD, &[Release(A), Started(A)], 0),
    plant(Fault::ReleaseWhileOpen, &GUARD, &[Release(A), Started(A)], 0),
    plant(Fault::DaemonOutlivesGuard, &GUARD, &[Release(A), Started(A)], 0),
    plant(Fault::HastyVoterChange, &VOTERS, TWO_CHANGES, 0),
    plant(Fault::ClearedBeyondApplied, &VOTERS, TWO_CHANGES, 0),
    plant(Fault::HastyShortened, &SHORTER_TTL, &[Retime(SHORT), Shortened, Grant(B)], 2),
    plant(Fault::WaitWithShortTtl, &SHORTER_TTL, &[Retime(SHORT), Shortened, Grant(B)], 2),
    plant(Fault::OnlyGrantsWait, &RETIRING, &[Expire(A), Move], 0),
    plant(Fault::RetiringIgnored, &RETIRING, &[Move, Retired], 0),
    plant(Fault::OpenBeforeKernel, &KERNEL, &[Grant(B), Move, GrantWeb(A)], 0),
    plant(Fault::NoSwitchWait, &SWITCH, &[Switch, Grant(B)], 0),
    plant(Fault::RenewWhileClaiming, &PAIR, &[Grant(B)], 0),
    plant(Fault::OldWinCounts, &PAIR_REARMING, TWO_SPARES, 0),
    plant(Fault::WinIsQuorum, &PAIR_JOINT, &[Arm, Revert, Grant(B)], 0),
    plant(Fault::SilentSpareHasWaited, &PAIR, &[Grant(B)], 0),
    plant(Fault::NoJointIn, &PAIR_JOINT, &[Arm, Complete, Grant(B)], 0),
    plant(Fault::NoJointOut, &PAIR_JOINT, &[Disarm(B), Complete, Grant(B)], 0),
    plant(Fault::HastyJointEnd, &PAIR_JOINT, &[Arm, Complete, Grant(B)], 0),
    plant(Fault::HastyJointEnd, &PAIR_JOINT, &[Disarm(B), Complete, Grant(B)], 0),
    plant(Fault::WinnerSkipsWait, &PAIR, &[Grant(B)], 0),
    plant(Fault::ForgetfulVoter, &PAIR_RESTARTS, &[Started(B), Grant(B)], 0),
];

const fn plant(
    fault: Fault,
    scope: &'static Scope,
    outline: &'static [Item],
    horizon: u64,
) -> Plant {
    Plant { fault, scope, outline, horizon }
}

/// Searches breadth first, so that the counterexample is close to the shortest.
pub(crate) fn find_counterexample(plant: &Plant) -> Found {
    let Plant { fault, scope, outline, horizon } = *plant;
    let mut logs: Vec<Log> = scope.logs(0).into_iter().filter(|log| log.items == outline).collect();
    if matches!(fault, Fault::NoJointIn | Fault::NoJointOut) {
        for state in logs.iter_mut().flat_map(|log| &mut log.states) {
            state.voters = state.voters.pop().into_iter().collect();
        }
    }
    let bounds = bounds(0, horizon, 1);
    let protocol = Protocol { scope, bounds, fault: Some(fault), logs };
    let report = Report::of(protocol, scope.name.to_owned(), bounds.to_string(), |checker| {
        checker.finish_when(HasDiscoveries::AnyOf([ONE_ANSWERER].into())).spawn_bfs().join()
    });
    Found { fault: format!("{fault:?}"), report }
}
