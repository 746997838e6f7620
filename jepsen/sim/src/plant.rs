//! Bugs that can be planted on purpose, to test that the simulation detects them.

use clap::ValueEnum;

/// A bug that breaks one protocol rule. It is planted in the simulated environment, not in
/// Leasehold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Plant {
    /// The kernel keeps passing a VIP's traffic after its deadline.
    FenceSkipped,
    /// A holder counts its deadline from the reply's arrival, not from sending the renewal.
    DeadlineFromReceipt,
    /// Voters and holders do not see that a lease was revoked, so nobody waits.
    RevocationIgnored,
    /// The disk reports writes as durable, but loses them in a power cut.
    FsyncDropped,
    /// Clocks drift apart by twelve times the maximum that the lease allows for.
    ClockBeyondBound,
    /// The guard releases a hung daemon's leases, but neither kills the daemon nor closes the
    /// fence.
    GuardKillsNobody,
    /// An address that moves to another group is served before its old holder has dropped it.
    MovedAddressEarly,
    /// A leader does not step down, although no other member can reach it.
    LeaderUnreached,
    /// With --placement: a director reports a new configuration as checked before it has results.
    ChecksClaimedEarly,
    /// With --placement: a starting director runs no bind probe before it takes VIPs.
    BindNotTested,
    /// With --placement: a director reports late services after every takeover.
    LateServicesAlwaysReported,
    /// With --placement: a new holder binds its VIPs although their services are missing.
    BoundWithoutServices,
    /// With --placement: members claim that the client check has passed on every new holder.
    EveryMoveHelps,
    /// With --cloud: a holder's reads always show its confirmed address.
    LateCallUnseen,
    /// With --cloud: a rate limit looks like any other failure, so each retry begins with a read.
    RateLimitUnknown,
    /// With --members: an empty host takes a host that does not answer for empty.
    UnreachableCountsAsEmpty,
    /// With --members: the founder makes the quorum dynamic, although no operator has asked for that.
    DynamicByDefault,
    /// With --members: directors send no statements about forks.
    ForkStatementsLost,
    /// With --arbiter: every claim wins, even that of a record which has a winner.
    TwoWinners,
    /// With --alerts: a member does not notice that it has lost its quorum.
    QuorumLossUnseen,
    /// With --alerts: a receiver that takes over a second to reply counts as not reached.
    SlowReplyIsFailure,
    /// With --migration: a keepalived that was told to stop counts as gone.
    StopNotAwaited,
    /// With --migration: keepalived is not started again after a switch was given up.
    RestoreSkipped,
}
