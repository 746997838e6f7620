//! Defines the scopes, and the states that each must reach.

use super::Replication;
use super::pair::{Entry, Pair, last};
use super::voters::Name::{A, B};
use super::voters::Voters::{self, Armed, Joint, Sole};
use crate::Limits;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scope {
    pub(crate) name: &'static str,
    /// The voters of the first entry.
    pub(super) voters: Voters,
    /// The last term.
    pub(super) terms: u8,
    /// The most entries in a log.
    pub(super) entries: usize,
    /// The most spares in a run.
    pub(super) spares: u8,
    /// The most changes of the configuration in a run.
    pub(super) changes: u8,
    pub(super) goals: &'static [Goal],
}

type Goal = (&'static str, fn(&Replication, &Pair) -> bool);

pub(crate) const SCOPES: [Scope; 2] = [ARMING, REARMING];

pub(super) const ARMING: Scope = Scope {
    name: "log-arming",
    voters: Sole(A),
    terms: 4,
    entries: 7,
    spares: 1,
    changes: 1,
    goals: &[STANDBY_TAKES_OVER, ARMING_REVERTED, PEER_HAS_LOST_ENTRY, WIN_FORGOTTEN],
};

pub(super) const REARMING: Scope = Scope {
    name: "log-rearming",
    voters: Armed(0),
    terms: 4,
    entries: 8,
    spares: 2,
    changes: 0,
    goals: &[STANDBY_TAKES_OVER, LOSER_TAKES_OVER],
};

const STANDBY_TAKES_OVER: Goal =
    ("the standby becomes the sole voter, unknown to the old leader", |_, pair| {
        let old = pair.director(A);
        last(&pair.history).voters == Sole(B)
            && (old.term, old.voters()) == (1, Armed(0))
            && old.leading.is_some()
    });

const ARMING_REVERTED: Goal = ("a joint set ends in its old voters", |_, pair| {
    pair.history.iter().map(|entry| entry.voters).eq([Sole(A), Joint(A, 0), Sole(A)])
});

const PEER_HAS_LOST_ENTRY: Goal = ("the peer has an entry that its author has lost", |_, pair| {
    let peer = pair.director(B);
    peer.term == 1 && peer.log.len() > pair.director(A).log.len()
});

const WIN_FORGOTTEN: Goal = ("a winner commits alone, and forgets its win", |_, pair| {
    last(&pair.history) == Entry { term: 2, author: B, voters: Armed(0) }
        && pair.director(A).term == 1
        && pair.director(B).won.is_none()
});

const LOSER_TAKES_OVER: Goal =
    ("the loser returns, wins the next spare, and commits alone", |_, pair| {
        let latest = last(&pair.history);
        pair.winners == [Some(B), Some(A)]
            && pair.history.contains(&Entry { term: 2, author: B, voters: Sole(B) })
            && (latest.author, latest.voters) == (A, Armed(1))
            && pair.director(B).term < latest.term
    });

impl Scope {
    /// The bounds of the tests and of the planted bugs.
    pub(super) const fn small(self) -> Self {
        Self { terms: self.terms - 1, entries: self.entries - 1, ..self }
    }

    pub(crate) fn with(self, limits: Limits) -> Self {
        let terms = limits.horizon.map_or(self.terms, |last| last.try_into().unwrap_or(u8::MAX));
        Self { terms, entries: self.entries.saturating_add(limits.entries.unwrap_or(0)), ..self }
    }

    pub(super) fn bounds(self) -> String {
        format!("up to term {} and entry {}", self.terms, self.entries)
    }
}
