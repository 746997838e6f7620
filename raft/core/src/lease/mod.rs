//! The lease protocol: how one director at a time may answer for a VIP.
//!
//! # The problem
//!
//! A director that answers for a VIP must know that no other does. Messages may be lost, delayed,
//! duplicated or reordered; processes may be stopped, killed or restarted; and clocks agree only,
//! roughly, on their rate. The director must also keep answering while Raft has no leader or the
//! disks stall, or each such fault would be an outage.
//!
//! # Why simpler designs fail
//!
//! * *Read the holder from the log.* A partitioned node reads a stale log.
//! * *Make a logged grant valid for a ttl.* The ttl has no known start, as a node may read the
//!   entry arbitrarily late. Each renewal would also cost an fsync on every member.
//! * *Renew with the leader.* That is safe, but a leader needs an election and a working log, so
//!   the holder depends on both.
//!
//! # The protocol
//!
//! The log says *who* holds a lease: `Grant` and `Release` are entries, and a grant's index is its
//! epoch. The voters say *until when*, from memory, and need neither a leader nor a disk for that.
//!
//! An entry that ends a lease without its holder's release is a *revocation*. The leader proposes
//! one when the holder seems to have failed. It may be wrong about that: a hasty revocation moves a
//! VIP needlessly, and breaks nothing below.
//!
//! 1. A node reads its clock, `t0`, and sends every voter a [`Renewal`]. It names no lease.
//! 2. A [`Voter`] notes the time and replies with a [`Promise`]. The promise carries `must_know`,
//!    the last revocation that concerns the node, as far as the voter has applied the log.
//! 3. The node's [`Renewer`] counts the promise only if the node has applied `must_know`. With a
//!    quorum of promises, the node may answer until `t0 + ttl - margin` for the leases that it has
//!    in its applied state.
//! 4. A voter that applies a revocation waits until `ttl * (1 + drift) + margin` after its last
//!    promise to the node concerned. Then it reports that it has `waited` up to that entry.
//! 5. A revocation is *cleared* once a quorum has waited. A node takes no new lease or address from
//!    a state until every revoked lease in that state is cleared ([`Renewer::may_act_on`]).
//!
//! Rule 4 usually costs no time: the node has been silent for about a ttl when the leader revokes.
//!
//! # Why one node answers at a time
//!
//! Take a lease of node H, and the entry that ended it. "Before" and "after" refer to real time,
//! not to readings of different clocks.
//!
//! **If H or its guard released the lease,** H closed its fence first and never reopens that epoch.
//! `Surrendered` is a final state of the [`Holder`], the guard waits until the daemon is gone, and
//! a restarted daemon uses only epochs that were granted after its own `Started` entry.
//!
//! **If the entry at index i revoked the lease,** take any deadline that H wrote for that lease. H
//! had not applied i, or it would no longer have had the lease. The deadline rests on a quorum of
//! promises, and the next holder's state was cleared by a quorum. These share a voter, V.
//!
//! 1. V's promise counted, so its `must_know` was below i: V promised before it applied i.
//! 2. V promised after `t0`, because the promise replies to the renewal sent then.
//! 3. So V's wait for i covered that promise, and lasted a ttl as the slowest clock measures it.
//!    H's deadline had passed when the wait ended.
//!
//! This holds for H's future deadlines too. "Cleared up to i" is therefore a fact that stays true.
//! Nodes pass it on in every message, so a restarted or new member need not prove it again.
//!
//! # A voter restarts
//!
//! It has forgotten its promises, and may replay its log from an older snapshot. So it takes part
//! only once it has applied its own `Started` entry, which is later than any entry that it knew
//! before. It counts every node as having got a promise at that moment.
//!
//! # The rules change
//!
//! The argument assumed that both quorums are of the same voters, and that V waits for H's ttl. An
//! entry that changes either is a revocation too, and concerns *every* node. Once it is cleared, no
//! deadline from the earlier rules is left. It takes nobody's address, so rule 5 does not wait for
//! it. Only the next step does ([`State::rules_are_settled`]):
//!
//! * *The voters.* A node uses the voters of its applied state. They change by one node at a time,
//!   so majorities of consecutive sets intersect. Sets that are two changes apart need not, so the
//!   second change waits until the first is cleared. A pair's [spare vote](StandIn) comes and goes
//!   through a joint set, which counts as a change of its own.
//! * *A shorter ttl.* Voters keep waiting with the longer ttl. Once the change is cleared, a second
//!   entry ends that. A longer ttl needs no such care: if H had applied the change and had not
//!   applied i, then V, which has applied i, knows of the change.
//! * *The switch from version 0.1.0,* whose leader approved renewals. No leader approves a renewal
//!   that was sent after the switch was committed. A voter takes part only once it has applied the
//!   switch, so the promises that it assumes for that moment cover every such approval. Before the
//!   switch, a leader of this version revokes nothing.
//!
//! # Addresses that leave a group
//!
//! A lease covers the group's addresses in *the holder's* state, which may be stale. An address that
//! leaves a held group therefore stays on `State::retiring`, and no other node opens it. That ends
//! when the holder reports that its kernel reflects the log up to the removal, or when the holder's
//! epoch ends by a release or a revocation. A report covers only one removal, since the address may
//! rejoin the group and leave again.
//!
//! That list names only the node that held the group when the address left. An earlier holder may
//! be granted the group again while its kernel still reflects its earlier lease. So a node opens
//! an epoch only once its kernel reflects the log up to that grant ([`Holder::handle_programmed`]).
//!
//! An address can also leave a group whose revoked holder is still answering, and join a group that
//! is open elsewhere. This is why rule 5 holds back whole states, and not only grants.
//!
//! # Assumptions
//!
//! * The clock *rates* of any two members differ by at most `max_clock_drift_ppm`.
//! * All members begin with the same timing.
//! * Raft's log is safe, and no two daemons run as one member. A restore can break the former; members
//!   whose [histories differ](crate::state::Lineage) drop each other's messages.
//! * A pair's arbiter never names two winners for one spare vote.
//! * A promise can't be forged. It may be lost, delayed or repeated.
//! * One thread executes the holder's commands in order, and the fence compares absolute times, so
//!   a delayed write cannot open a lease whose deadline has passed.
//!
//! A hypervisor that freezes a machine and its clocks for longer than the ttl breaks the first
//! assumption; see [`Holder::handle_clock_jump`] for what can still be done then.
//!
//! [`State::rules_are_settled`]: crate::state::State::rules_are_settled

mod holder;
mod liveness;
mod message;
mod quorum;
mod renewer;
mod spare_vote;
mod timing;
mod voter;

#[cfg(test)]
mod tests;

pub use holder::{Closed, Holder, HolderCommand, HolderLease};
pub use liveness::Liveness;
pub use message::{Clearance, Promise, Renewal, RenewalId};
pub use quorum::reached_by_quorum;
pub use renewer::Renewer;
pub use spare_vote::{StandIn, has_spare, spare_among};
pub use timing::{IDLE_INTERVAL, Profile, Timing, UnknownProfile, UnsafeTiming};
pub use voter::Voter;
