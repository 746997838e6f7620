//! Tells two histories of one cluster apart.
//!
//! Raft assumes that a log id names one entry. A quorum that is restored from a backup breaks that:
//! it writes other entries under ids that were used before. So the state has a running digest of the
//! applied entries, and members compare [`Position`]s.
//!
//! A false alarm would be an outage. Therefore only the member that is ahead compares, at the other's
//! index, and whatever it can't decide is [`Comparison::Unknown`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use leasehold_model::NodeId;
use serde::{Deserialize, Serialize};

use super::{Command, Outcome, State};

/// How many of the latest entries have their digest kept.
pub const DIGESTS_KEPT: usize = 1000;

/// What is known of the entries since the first [`Command::CaughtUp`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The index of the first entry that has a digest.
    since: u64,
    /// The index and the running digest of the latest entries, oldest first.
    digests: VecDeque<(u64, u64)>,
    /// How often the configuration has changed. `recover` keeps the count.
    pub revisions: u64,
    /// The members that have caught up with the log at least once, with each director's public key.
    pub caught_up: BTreeMap<NodeId, Option<String>>,
    removed: BTreeSet<NodeId>,
}

/// How far a member has applied the log, and which entries those were.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    pub applied: u64,
    pub digest: Option<u64>,
    /// The member's own latest start among these entries.
    pub incarnation: u64,
}

/// How another member's history relates to this state's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// Its entries are the beginning of this state's entries.
    Same,
    Forked,
    /// It has applied more entries, so only it can compare.
    Ahead,
    Unknown,
}

/// The side of a fork that this history has yielded to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Winner {
    pub cluster: String,
    /// The name of one of its directors.
    pub director: String,
    /// The most machines that were seen to run on that side.
    pub machines: u64,
}

impl Winner {
    /// What to tell the operator of the side that lost.
    #[must_use]
    pub fn describe_loss(&self) -> String {
        format!(
            "the history has forked after a restore or `recover`, and this side has yielded to the \
             side of {}; run `leasehold rejoin` on each member of this side, or `leasehold \
             recover` if the other side is lost for good",
            self.director
        )
    }
}

impl Lineage {
    /// The lineage of a recovered cluster whose log goes on after `applied`.
    pub(super) fn restarted(&self, applied: u64) -> Self {
        Self { since: applied + 1, revisions: self.revisions, ..Self::default() }
    }

    fn digest_at(&self, index: u64) -> Option<u64> {
        let found = self.digests.binary_search_by_key(&index, |(index, _)| *index);
        found.ok().map(|nth| self.digests[nth].1)
    }
}

impl State {
    /// The position of `node`, if this is its applied state.
    #[must_use]
    pub fn position(&self, node: NodeId) -> Position {
        Position {
            applied: self.applied,
            digest: self.lineage.as_ref().and_then(|lineage| lineage.digest_at(self.applied)),
            incarnation: self.members.get(&node).map_or(0, |member| member.incarnation),
        }
    }

    /// Compares the position of `node`, a member of the same cluster, with this state.
    #[must_use]
    pub fn compare(&self, node: NodeId, theirs: Position) -> Comparison {
        if theirs.applied > self.applied {
            return Comparison::Ahead;
        }
        // Incarnations only grow. This finds a backup that is older than every digest.
        if self.members.get(&node).is_some_and(|member| member.incarnation < theirs.incarnation) {
            return Comparison::Forked;
        }
        let own = self.lineage.as_ref().and_then(|lineage| lineage.digest_at(theirs.applied));
        match own.zip(theirs.digest) {
            Some((own, theirs)) if own == theirs => Comparison::Same,
            Some(_) => Comparison::Forked,
            None => Comparison::Unknown,
        }
    }

    /// Whether `node` was a member, and is not any more.
    ///
    /// A node's id is the log index of its admission. An unknown id may have been admitted later, or in
    /// another history. Only for the entries before the lineage does it count as removed.
    #[must_use]
    pub fn has_removed(&self, node: NodeId) -> bool {
        !self.members.contains_key(&node)
            && match &self.lineage {
                Some(lineage) => node.0 < lineage.since || lineage.removed.contains(&node),
                None => node.0 <= self.applied,
            }
    }

    /// Refuses an operator's change after a lost fork, because the change would be discarded.
    pub(super) fn refuse_after_yield(&self, command: &Command) -> Option<Outcome> {
        let is_routine = matches!(
            command,
            Command::Yield { .. }
                | Command::CaughtUp { .. }
                | Command::OwnRealServers { .. }
                | Command::Discard
        );
        let winner = self.yielded_to.as_ref().filter(|_| !is_routine && command.needs_director());
        winner.map(|winner| Outcome::Refused(winner.describe_loss()))
    }

    pub(super) fn caught_up(&mut self, node: NodeId, key: Option<&String>) -> Outcome {
        if !self.members.contains_key(&node) {
            return Outcome::Stale;
        }
        let begin = || Arc::new(Lineage { since: self.applied, ..Lineage::default() });
        let lineage = Arc::make_mut(self.lineage.get_or_insert_with(begin));
        // A member keeps its key for life.
        let recorded = lineage.caught_up.entry(node).or_default();
        *recorded = recorded.take().or_else(|| key.cloned());
        Outcome::Done
    }

    pub(super) fn record_removal(&mut self, node: NodeId) {
        if let Some(lineage) = self.lineage.as_mut().map(Arc::make_mut) {
            lineage.caught_up.remove(&node);
            lineage.removed.insert(node);
        }
    }

    /// Adds the entry that was just applied to the digest. This function is part of format 9.
    ///
    /// The digest covers numbers that every version computes alike, and no serialised text. Two
    /// histories differ in their entries' times, and in the start of the member that was restored.
    pub(super) fn extend_lineage(&mut self, at_unix_ms: u64) {
        let Some(lineage) = self.lineage.as_mut().map(Arc::make_mut) else { return };
        lineage.revisions += u64::from(self.revision.0 == self.applied);
        let previous = lineage.digests.back().map_or(0, |(_, digest)| *digest);
        let starts = self.members.values().map(|member| member.incarnation);
        let numbers = [previous, self.applied, at_unix_ms, self.revision.0].into_iter();
        if lineage.digests.len() == DIGESTS_KEPT {
            lineage.digests.pop_front();
        }
        lineage.digests.push_back((self.applied, fnv1a_64(numbers.chain(starts))));
    }
}

fn fnv1a_64(numbers: impl Iterator<Item = u64>) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    numbers.flat_map(u64::to_le_bytes).fold(0xcbf2_9ce4_8422_2325, step)
}
