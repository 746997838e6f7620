//! Defines the scopes. A scope limits the logs and the events in one check.

use std::collections::BTreeSet;
use std::fmt;

use super::clock::{LONG, SHORT};
use super::log::Item::{
    Arm, Complete, Disarm, Expire, Grant, GrantWeb, Joint, Move, Release, Remove, RemoveWeb,
    Retime, Retired, Revert, Share, Shortened, Started, Switch,
};
use super::log::Name::{A, B, C, D};
use super::log::{Item, Log, Start};
use super::spare_vote::{
    BOTH_WIN, EARLIER_PROMISE_COUNTS, Goal, JOINT_SET_REVERTED, RESTARTED_STANDBY_TAKES_OVER,
    STANDBY_TAKES_OVER, WIN_FORGOTTEN,
};
use crate::Limits;

/// A family of logs, and the events that are explored with each of them.
#[derive(Debug)]
pub(crate) struct Scope {
    pub(crate) name: &'static str,
    /// Each log has the entries of one of these, in order.
    outlines: &'static [(Start, &'static [Item])],
    /// The entries that may be added anywhere in an outline.
    further: &'static [Item],
    /// Renewals and promises take time.
    pub(super) has_slow_network: bool,
    /// A kernel may lag behind the state that its node acts on.
    pub(super) has_slow_kernels: bool,
    /// A release may come from the guard of a dead daemon.
    pub(super) has_guards: bool,
    /// What must happen in some run, apart from a change of the holder.
    pub(super) goals: &'static [Goal],
    /// The bounds of the command line.
    pub(crate) deep: Bounds,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// The most entries that are added to an outline.
    pub(super) entries: usize,
    /// The last tick.
    pub(super) horizon: u64,
    /// The most renewals in a run, apart from the one that ends it.
    pub(super) renewals: u8,
}

pub(crate) const SCOPES: [&Scope; 20] = [
    &REVOCATION,
    &NETWORK,
    &SUCCESSION,
    &VOTER_RESTARTS,
    &GUARD,
    &VOTERS,
    &FOUR_VOTERS,
    &SHORTER_TTL,
    &LONGER_TTL,
    &RETIRING,
    &KERNEL,
    &SHARES,
    &SWITCH,
    &PAIR,
    &PAIR_NETWORK,
    &PAIR_JOINT,
    &PAIR_RESTARTS,
    &PAIR_REARMING,
    &PAIR_VOTERS,
    &PAIR_MIXED,
];

const USUAL: Start = Start { nodes: 3, voters: &[A, B, C], ttl: SHORT, items: &[Switch] };
const LONG_TTL: Start = Start { ttl: LONG, ..USUAL };
const ONLY_C_VOTES: Start = Start { voters: &[C], ..USUAL };
const OLD_PROTOCOL: Start = Start { items: &[], ..USUAL };
const SHARED: Start = Start { items: &[Switch, Share, Retired, Grant(A), Grant(B)], ..USUAL };
const HOLDER_VOTES: Start = Start { nodes: 2, voters: &[A], ..USUAL };
const STANDBY_VOTES: Start = Start { voters: &[B], ..HOLDER_VOTES };
const ARMED: Start = Start { items: &[Switch, Arm, Complete], ..HOLDER_VOTES };

pub(super) const REVOCATION: Scope = Scope {
    name: "revocation",
    outlines: &[
        (USUAL, &[Grant(B)]),
        (USUAL, &[Expire(A), Grant(B)]),
        (USUAL, &[Remove(A), Grant(B)]),
    ],
    further: &[],
    has_slow_network: false,
    has_slow_kernels: false,
    has_guards: false,
    goals: &[],
    deep: bounds(0, 5, 4),
};

pub(super) const NETWORK: Scope = Scope {
    name: "network",
    outlines: &[(USUAL, &[Grant(B)])],
    has_slow_network: true,
    deep: bounds(0, 2, 2),
    ..REVOCATION
};

const SUCCESSION: Scope = Scope {
    name: "succession",
    outlines: &[
        (USUAL, &[Grant(B), Grant(A)]),
        (USUAL, &[Grant(A), Grant(B)]),
        (USUAL, &[Release(A), Grant(A)]),
        (USUAL, &[Grant(B), Release(B), Grant(B)]),
    ],
    further: &[Grant(A), Grant(B), Expire(A), Expire(B), Release(A), Release(B)],
    deep: bounds(0, 3, 2),
    ..REVOCATION
};

pub(super) const VOTER_RESTARTS: Scope = Scope {
    name: "voter-restarts",
    outlines: &[
        (USUAL, &[Grant(B), Started(C)]),
        (USUAL, &[Started(C), Grant(B)]),
        (USUAL, &[Started(B), Grant(B)]),
    ],
    further: &[Started(B), Started(C), Grant(A)],
    deep: bounds(0, 4, 2),
    ..REVOCATION
};

pub(super) const GUARD: Scope = Scope {
    name: "guard",
    outlines: &[
        (USUAL, &[Release(A), Started(A)]),
        (USUAL, &[Started(A), Grant(B)]),
        (USUAL, &[Grant(B), Started(A)]),
    ],
    further: &[Grant(A), Grant(B), Release(A), Started(A)],
    has_guards: true,
    deep: bounds(0, 4, 2),
    ..REVOCATION
};

pub(super) const VOTERS: Scope = Scope {
    name: "voters",
    outlines: &[
        (USUAL, &[Joint(A), Complete, Joint(C), Complete, Grant(B)]),
        (Start { voters: &[A], ..USUAL }, &[Joint(B), Complete, Joint(C), Complete, Grant(B)]),
        (ONLY_C_VOTES, &[Joint(A), Complete, Joint(C), Complete, Grant(B)]),
        (USUAL, &[Joint(C), Grant(B), Complete]),
        (USUAL, &[Grant(B), Joint(C), Complete]),
    ],
    further: &[Grant(B), Started(C)],
    deep: bounds(0, 4, 1),
    ..REVOCATION
};

const FOUR_VOTERS: Scope = Scope {
    name: "four-voters",
    outlines: &[(Start { nodes: 4, ..USUAL }, &[Joint(D), Complete, Grant(B)])],
    deep: bounds(0, 3, 1),
    ..VOTERS
};

pub(super) const SHORTER_TTL: Scope = Scope {
    name: "shorter-ttl",
    outlines: &[
        (LONG_TTL, &[Retime(SHORT), Shortened, Grant(B)]),
        (LONG_TTL, &[Retime(SHORT), Grant(B), Shortened]),
        (LONG_TTL, &[Grant(B), Retime(SHORT), Shortened]),
    ],
    further: &[Retime(LONG), Started(C)],
    deep: bounds(1, 3, 1),
    ..REVOCATION
};

const LONGER_TTL: Scope = Scope {
    name: "longer-ttl",
    outlines: &[(USUAL, &[Retime(LONG), Grant(B)]), (USUAL, &[Grant(B), Retime(LONG)])],
    further: &[Retime(SHORT), Shortened, Started(C)],
    deep: bounds(1, 3, 1),
    ..REVOCATION
};

pub(super) const RETIRING: Scope = Scope {
    name: "retiring",
    outlines: &[
        (USUAL, &[Move, Retired]),
        (USUAL, &[Move, Expire(A)]),
        (USUAL, &[Move, Release(A)]),
        (USUAL, &[Expire(A), Move]),
        (USUAL, &[Grant(B), Move]),
        (USUAL, &[RemoveWeb, Retired]),
        (USUAL, &[RemoveWeb, Expire(A)]),
    ],
    further: &[Move, Retired, GrantWeb(B)],
    deep: bounds(1, 2, 1),
    ..REVOCATION
};

pub(super) const KERNEL: Scope = Scope {
    name: "kernel",
    outlines: &[(USUAL, &[Move, Retired]), (USUAL, &[Grant(B), Move, GrantWeb(A)])],
    further: &[Move, Retired, Release(B), Grant(A)],
    has_slow_kernels: true,
    deep: bounds(0, 4, 1),
    ..REVOCATION
};

const SHARES: Scope = Scope {
    name: "shares",
    outlines: &[
        (USUAL, &[Share, Grant(B), Retired]),
        (USUAL, &[Share, Grant(B), Expire(A)]),
        (SHARED, &[Share, Grant(B), Retired]),
        (SHARED, &[Share, Grant(B), Expire(A)]),
        (SHARED, &[Expire(A), Share, Grant(B)]),
        (SHARED, &[Remove(A), Expire(A), Share, Grant(B)]),
    ],
    further: &[Share, Retired, Grant(A), Expire(B)],
    deep: bounds(0, 4, 1),
    ..REVOCATION
};

pub(super) const SWITCH: Scope = Scope {
    name: "switch",
    outlines: &[(OLD_PROTOCOL, &[Switch, Grant(B)])],
    further: &[Started(C), Retime(LONG), Joint(C), Complete, Move, Expire(A)],
    deep: bounds(1, 2, 1),
    ..REVOCATION
};

pub(super) const PAIR: Scope = Scope {
    name: "pair",
    outlines: &[
        (ARMED, &[Grant(B)]),
        (ARMED, &[Grant(B), Grant(A)]),
        (ARMED, &[Grant(B), Disarm(B), Complete]),
    ],
    further: &[Arm, Disarm(A), Disarm(B), Complete, Revert, Grant(A), Started(A), Started(B)],
    goals: &[STANDBY_TAKES_OVER, EARLIER_PROMISE_COUNTS],
    deep: bounds(0, 4, 3),
    ..REVOCATION
};

const PAIR_NETWORK: Scope = Scope {
    name: "pair-network",
    outlines: &[
        (ARMED, &[Grant(B), Disarm(B), Complete]),
        (HOLDER_VOTES, &[Arm, Complete, Grant(B)]),
    ],
    has_slow_network: true,
    deep: bounds(0, 2, 2),
    ..PAIR
};

pub(super) const PAIR_JOINT: Scope = Scope {
    name: "pair-joint",
    outlines: &[
        (HOLDER_VOTES, &[Arm, Complete, Grant(B)]),
        (HOLDER_VOTES, &[Arm, Grant(B), Revert]),
        (STANDBY_VOTES, &[Arm, Revert, Grant(B)]),
        (ARMED, &[Disarm(A), Revert, Grant(B)]),
        (ARMED, &[Disarm(A), Complete, Grant(B)]),
        (ARMED, &[Disarm(B), Complete, Grant(B)]),
    ],
    goals: &[STANDBY_TAKES_OVER, JOINT_SET_REVERTED],
    deep: bounds(0, 4, 2),
    ..PAIR
};

pub(super) const PAIR_RESTARTS: Scope = Scope {
    name: "pair-restarts",
    outlines: &[
        (ARMED, &[Started(B), Grant(B)]),
        (ARMED, &[Grant(B), Started(A)]),
        (ARMED, &[Release(A), Started(A)]),
        (ARMED, &[Disarm(B), Started(B), Complete, Grant(B)]),
    ],
    has_guards: true,
    goals: &[WIN_FORGOTTEN, RESTARTED_STANDBY_TAKES_OVER],
    ..PAIR_JOINT
};

pub(super) const TWO_SPARES: &[Item] = &[Disarm(A), Complete, Arm, Complete, Grant(B)];

pub(super) const PAIR_REARMING: Scope = Scope {
    name: "pair-rearming",
    outlines: &[(ARMED, TWO_SPARES), (ARMED, &[Disarm(B), Complete, Arm, Complete, Grant(B)])],
    goals: &[BOTH_WIN],
    deep: bounds(0, 4, 2),
    ..PAIR
};

const PAIR_VOTERS: Scope = Scope {
    name: "pair-voters",
    outlines: &[
        (Start { voters: &[A, B], ..HOLDER_VOTES }, &[Joint(A), Complete, Arm, Complete, Grant(B)]),
        (Start { nodes: 3, ..ARMED }, &[Disarm(B), Complete, Joint(C), Complete, Grant(B)]),
    ],
    goals: &[],
    deep: bounds(0, 4, 1),
    ..PAIR
};

const PAIR_MIXED: Scope = Scope {
    name: "pair-mixed",
    outlines: &[(HOLDER_VOTES, &[Grant(B)]), (STANDBY_VOTES, &[Grant(B)]), (ARMED, &[Grant(B)])],
    goals: &[EARLIER_PROMISE_COUNTS],
    deep: bounds(2, 4, 1),
    ..PAIR
};

pub(super) const fn bounds(entries: usize, horizon: u64, renewals: u8) -> Bounds {
    Bounds { entries, horizon, renewals }
}

impl Scope {
    /// Every log with up to `entries` further entries, in which both directors have the address.
    pub(super) fn logs(&self, entries: usize) -> Vec<Log> {
        let mut logs = Vec::new();
        for (start, outline) in self.outlines {
            let mut all = BTreeSet::from([outline.to_vec()]);
            for _ in 0..entries {
                let longer: Vec<_> = all.iter().flat_map(|items| self.extended(items)).collect();
                all.extend(longer);
            }
            let valid = all.iter().filter_map(|items| Log::new(*start, items));
            for log in valid.filter(Log::is_contested) {
                // The slow clock matters only on a director that loses the address.
                let losers = [A, B].into_iter().filter(|name| log.takes_from(*name, 0));
                logs.extend(losers.map(|slow| log.with_slow(slow)));
            }
        }
        logs
    }

    /// Every way to add one entry to `items`.
    fn extended(&self, items: &[Item]) -> impl Iterator<Item = Vec<Item>> {
        (0..=items.len()).flat_map(move |at| {
            self.further.iter().map(move |item| [&items[..at], &[*item], &items[at..]].concat())
        })
    }
}

impl Bounds {
    pub(crate) fn with(self, limits: Limits) -> Self {
        Self {
            entries: limits.entries.unwrap_or(self.entries),
            horizon: limits.horizon.unwrap_or(self.horizon),
            ..self
        }
    }
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "up to tick {} and renewal {}", self.horizon, self.renewals)
    }
}
