//! Defines the scopes and the bugs that can be planted. A scope limits the events in one check.

use std::fmt;

/// A set of event kinds to explore, each limited to a few occurrences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Only network faults: messages are lost, delayed, reordered or duplicated.
    Silence,
    /// One election, and the new leader's full wait before it may reassign leases.
    Election,
    /// Two elections, possibly re-electing a former leader. Voters' replies can shorten the new
    /// leader's wait.
    Elections,
    /// The holder's daemon is killed, its guard releases the leases, and the daemon restarts.
    Crashes,
    /// A leader or a voter is killed and starts again, and there is an election.
    Restarts,
    /// The holder is asked to hand the lease over to another director.
    Handover,
    /// An address moves to another group, which a different director holds.
    Moves,
    /// A node is granted a group for the second time, while the node's kernel state is stale.
    Returns,
}

/// The maximum number of events of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Budget {
    pub(super) elections: u8,
    pub(super) crashes: u8,
    pub(super) handovers: u8,
    pub(super) moves: u8,
    pub(super) copies: u8,
    /// The maximum number of renewals that name a lease. Further renewals are dropped.
    pub(super) renewals: u8,
}

/// A bug planted in the code that drives the state machines. The state machines are never altered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    /// The holder counts its deadline from the reply's arrival, not from sending the renewal.
    DeadlineFromReceipt,
    /// A new leader does not wait for the leases that earlier leaders renewed.
    NoElectedWait,
    /// The leader keeps renewing a lease while a grant or release of its group is uncommitted.
    NoBlock,
    /// Renewals are confirmed without asking a quorum.
    NoQuorum,
    /// The leader does not allow for clock drift.
    NoDrift,
    /// The guard releases the leases before it closes the fence.
    GuardSpeaksFirst,
    /// The guard closes the fence and releases the leases, but does not kill the hung daemon.
    GuardLetsLive,
    /// The kernel ignores deadlines: the fence stays open until it is closed explicitly.
    NoFence,
    /// A holder reports a release before it has closed its fence.
    ReleaseBeforeClose,
    /// A restarted voter reports that it never acknowledged a leader.
    ForgetfulVoter,
    /// A leader does not record that it has acknowledged its own term.
    NoSelfAcknowledgement,
    /// A moved address is freed as soon as its old holder has not renewed for long enough.
    RetireBySilence,
    /// A moved address is freed at once, without waiting for its old holder to drop it.
    NoRetiring,
    /// The fence opens before the kernel is programmed up to the grant's log index.
    OpenUnprogrammed,
    /// A restarted node uses the leases of its previous incarnation, although the old guard may
    /// still release those leases.
    NoStarted,
    /// A renewal reports the applied log index, although the kernel is not programmed that far yet.
    ReportApplied,
}

impl Scope {
    pub(crate) const ALL: [Self; 8] = [
        Self::Silence,
        Self::Election,
        Self::Elections,
        Self::Crashes,
        Self::Restarts,
        Self::Handover,
        Self::Moves,
        Self::Returns,
    ];

    /// The largest horizon at which a check takes minutes, not hours.
    pub(crate) fn horizon(self) -> u64 {
        match self {
            Self::Elections | Self::Restarts => 2,
            Self::Crashes | Self::Handover | Self::Returns => 3,
            Self::Election | Self::Moves => 4,
            Self::Silence => 5,
        }
    }

    pub(super) fn budget(self) -> Budget {
        let none =
            Budget { elections: 0, crashes: 0, handovers: 0, moves: 0, copies: 0, renewals: 3 };
        match self {
            Self::Silence => Budget { copies: 1, ..none },
            Self::Election => Budget { elections: 1, renewals: 2, ..none },
            Self::Elections => Budget { elections: 2, copies: 0, renewals: 2, ..none },
            Self::Crashes => Budget { crashes: 1, renewals: 2, ..none },
            Self::Restarts => Budget { elections: 1, crashes: 1, renewals: 2, ..none },
            Self::Handover => Budget { handovers: 1, copies: 1, ..none },
            Self::Moves => Budget { moves: 1, ..none },
            Self::Returns => none,
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Silence => "silence",
            Self::Election => "election",
            Self::Elections => "elections",
            Self::Crashes => "crashes",
            Self::Restarts => "restarts",
            Self::Handover => "handover",
            Self::Moves => "moves",
            Self::Returns => "returns",
        })
    }
}
