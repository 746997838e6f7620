//! Renewals with the leader: the protocol of a cluster that still has a member of format 5 or
//! older. Once all members are upgraded, a log entry switches it to [renewals with the
//! voters](super) for good.
//!
//! # The protocol
//!
//! `Grant` and `Release` are log entries; a grant's index is its epoch. Renewals are not logged.
//!
//! 1. The holder's [`Renewer`] reads its clock, `t0`, before it sends a renewal. If a leader approves
//!    the renewal, the holder may answer until `t0 + ttl - margin` by its own clock.
//! 2. The leader's [`Grantor`] approves only if a quorum confirmed its leadership in a round that
//!    began after the renewal arrived, and the epoch is in its state after it has applied every
//!    entry committed when that round began. It records the time of approval as `last_ok`.
//! 3. The leader considers the epoch expired at `last_ok + ttl * (1 + drift) + margin` by its own
//!    clock. Only then, or after a `Release`, does it propose a grant that replaces the epoch.
//! 4. From that proposal until it takes effect, the leader approves no renewal for the group
//!    ([`Grantor::block`]).
//!
//! # Why one node answers at a time
//!
//! Take any deadline that holder H wrote for epoch e. It comes from a renewal that H sent at `t0`
//! and that leader L approved in a round with quorum Q. We show that H has stopped answering under
//! that deadline before another epoch can open. There are three cases, by the log entry that ended
//! e. "Before" and "after" refer to real time, not to readings of different clocks.
//!
//! ## Case 1: a release by H or its guard
//!
//! H closed its fence before the release was sent, and never reopens e.
//!
//! ## Case 2: a grant by L, in the same term
//!
//! L approved the renewal before it proposed the grant. It cannot have done so later: until the
//! grant is applied, rule 4 blocks approval, and afterwards e is no longer in the state. So
//! `last_ok` is no earlier than `t0`. From `last_ok`, L waited a ttl as the slowest clock measures
//! it (rule 3), so H's deadline had passed.
//!
//! ## Case 3: a grant by a later leader L2
//!
//! 1. Q and the quorum that elected L2 share a voter, V.
//! 2. V acknowledged L after `t0`, because the round began after the renewal arrived.
//! 3. V acknowledged L before it voted for L2, so L2 was elected after `t0`.
//! 4. It is therefore safe for L2 to count the ttl from its election: [`Grantor::handle_elected`].
//!
//! If several leaders and membership changes lie between L and L2, the argument applies to each
//! succession in turn: each leader's quorum intersects the quorum that elects the next.
//!
//! To shorten the wait, L2 asks a quorum of voters when each last acknowledged an earlier leader
//! ([`takeover()`]), and counts from the latest time reported. This quorum also shares a voter V
//! with Q. V reports a time after `t0` or, if it has restarted since, its start time, which is
//! later still. Four details are easy to get wrong:
//!
//! * A former leader counts as having acknowledged *itself*.
//! * A voter must have seen L2's vote before it replies, or it could still acknowledge L later.
//! * The voter sets must be those of L2's election, not sets that L2 has created since.
//! * The voter's clock may run faster than L2's, so L2 must scale down the reported elapsed time.
//!
//! ## A grant must be appended in the term that decided it
//!
//! Cases 2 and 3 would fail if a grant were decided under one leadership and appended under
//! another. L2 may have approved renewals in between, and the grant would still apply, because
//! renewals do not change the epoch that it names. So a grant based on missing renewals must be
//! appended by the leadership that decided it, or not at all: the calling code tells Raft which
//! term it expects. A grant appended in that term but committed by a later leader is harmless,
//! because that leader applies it before its first confirmed round.
//!
//! # Addresses that leave a group
//!
//! An address stays on `State::retiring` until its holder reports that it has dropped the address,
//! or the holder's epoch has *ended in the log*. Missing renewals are not enough while the epoch is
//! current: the holder could return with its stale state, have a renewal approved, and open the
//! address ([`Grantor::retired`]).
//!
//! # When the timing changes
//!
//! A holder uses the timing of its applied state, and discards its renewals in flight when that
//! changes. The leader must never count with a shorter ttl than the holder did:
//!
//! * *A longer ttl.* The holder had applied the change before it sent the renewal, so the leader
//!   has applied it when it approves (rule 2). A later leader has the change in its log, and ends no
//!   lease before it has applied the log that it was elected with.
//! * *A shorter ttl.* The leader keeps counting with the longer one until every holder of an earlier
//!   epoch has reported the change as applied, and that ttl has passed since. Then a second entry
//!   ends the wait. The holder of a later epoch applies the change before its grant.

mod grantor;
mod renewer;
mod takeover;

pub use grantor::{Grantor, GrantorCommand, GrantorWake};
pub use renewer::Renewer;
pub use takeover::{Acknowledgements, LastAcknowledged, takeover};
