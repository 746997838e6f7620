//! What this side loses to one director of another history, and what it logs about that.

use std::collections::BTreeMap;

use leasehold_model::BootNanos;
use leasehold_raft_core::state::{
    Claim, Claims, ForkId, Forks, Position, State, Verdict, VerdictKind, Winner,
};

use super::claims::{ClaimList, ClaimPage, ClaimReceiver, Listed, Receipt};
use super::rank::Standing;
use super::{Side, Statement};
use crate::placement::timers::STATEMENT_FRESH_FOR;

/// The most verdicts that a side keeps. Each of its statements has a question for each.
pub const VERDICTS_MAX: usize = 4;

/// The part of a statement that a side sends once it has format 10.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contest {
    pub claims: ClaimPage,
    /// What the sender has of the receiver's claims.
    pub received: Receipt,
    pub questions: Vec<Question>,
    /// In a reply: for each question of the receiver, whether it means the sender's side.
    pub answers: BTreeMap<ForkId, bool>,
}

/// Asks whether one of the sender's verdicts is about the receiver. Names and ids can't tell, because
/// copies of a cluster share them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Question {
    pub position: Position,
    /// Not 0 if an operator has overruled that side.
    pub overrules: u32,
    pub is_lost: bool,
    pub is_disowned: bool,
}

impl Question {
    pub(super) fn of(verdict: &Verdict) -> Option<Self> {
        Some(Self {
            position: Position { incarnation: 0, ..verdict.position? },
            overrules: if verdict.kind == VerdictKind::Overruled { verdict.overrules } else { 0 },
            is_lost: verdict.kind == VerdictKind::Lost,
            is_disowned: verdict.is_disowned,
        })
    }
}

/// A director with another history.
#[derive(Debug, Default)]
pub(super) struct Rival {
    /// Its latest statement. `contest` is `None` if either side is before format 10.
    pub(super) statement: Statement,
    pub(super) first_heard_at: BootNanos,
    pub(super) heard_at: BootNanos,
    pub(super) is_disowned: bool,
    pub(super) claims: ClaimReceiver,
    /// What this side has lost in the latest exchange.
    pub(super) lost: Claims,
}

/// This side, in an exchange.
pub(super) struct Own<'a> {
    pub(super) side: &'a Side,
    pub(super) state: &'a State,
    pub(super) claims: &'a ClaimList,
}

impl Rival {
    pub(super) fn side(&self) -> &Side {
        &self.statement.side
    }

    /// The id under which this rival has lost to the history `own`, if it has.
    pub(super) fn fork_lost_to(&self, own: &State) -> Option<ForkId> {
        let mut questions = self.statement.contest.as_ref()?.questions.iter();
        let loss = questions.find(|asked| asked.is_lost && own.was_at(asked.position))?;
        Some(ForkId::of(loss.position))
    }

    /// Whether the two sides share nothing, or have shared nothing at an earlier meeting.
    pub(super) fn is_separate(&self, own: &ClaimList, foreign: &Claims) -> bool {
        let is_added =
            |its: Listed| own.find(its.claim).is_none_or(|own| own.is_late != its.is_late);
        self.claims.list().is_some_and(|list| list.iter().all(is_added))
            || self.has_met(own, foreign)
    }

    /// Whether this rival has a claim of its own, which this side has noted as a separate cluster's.
    fn has_met(&self, own: &ClaimList, foreign: &Claims) -> bool {
        let mut its = self.claims.list().into_iter().flat_map(ClaimList::iter);
        its.any(|its| {
            !its.is_late
                && foreign.contains(&its.claim)
                && own.find(its.claim).is_none_or(|own| own.is_late)
        })
    }

    /// The claims that this rival may be serving. Before format 10, those of `own` stand in.
    pub(super) fn open_claims(&self, own: &Claims) -> Claims {
        let Side { has_quorum, has_yielded, .. } = self.side();
        match self.claims.list() {
            _ if !has_quorum => Claims::new(),
            Some(list) => {
                list.iter().filter(|item| !item.is_closed).map(|item| item.claim).collect()
            }
            None if *has_yielded => Claims::new(),
            None => own.clone(),
        }
    }

    /// Ranks the two sides, which both have a quorum, and brings `forks` up to date.
    pub(super) fn contest(&mut self, own: &Own<'_>, forks: &mut Forks) {
        let (ours, theirs) = self.standings(own.state, forks);
        let outranks = |own_is_late, is_late| {
            self.side().rank(own.side, Standing { is_late, ..theirs })
                > own.side.rank(self.side(), Standing { is_late: own_is_late, ..ours })
        };
        let [loses, loses_if_later, loses_if_first] =
            [outranks(false, false), outranks(true, false), outranks(false, true)];
        // Without the rival's list, everything is contested.
        let list = self.claims.list();
        let is_lost = |own: &Listed| {
            let Some(list) = list else { return loses };
            list.find(own.claim).is_some_and(|its| match (own.is_late, its.is_late) {
                (true, false) => loses_if_later,
                (false, true) => loses_if_first,
                (true, true) | (false, false) => loses,
            })
        };
        let lost: Claims = own.claims.iter().filter(is_lost).map(|item| item.claim).collect();
        let has_lost = !lost.is_empty() || (list.is_none() && loses);
        let is_separate = self.is_separate(own.claims, &forks.foreign);
        if self.statement.contest.is_some() && list.is_none() {
            // A long list is still on its way. If that takes too long, all claims close meanwhile.
            if self.heard_at.since(self.first_heard_at) >= STATEMENT_FRESH_FOR {
                self.lost = lost;
            }
            return;
        }
        if is_separate {
            let listed = list.into_iter().flat_map(ClaimList::iter).map(|item| item.claim);
            forks.foreign.extend(listed.filter(|claim| own.claims.find(*claim).is_none()));
            if theirs.overrules > 0 && !ours.has_lost_elsewhere {
                forks.foreign.extend(&lost);
            }
        }
        self.lost = lost;
        if !self.has_answered(forks) {
            return;
        }
        // A side that has lost twice is overruled in two steps. The first must last until the second.
        if has_lost && !(ours.has_lost_elsewhere && ours.overrules > 0) {
            let kind = if is_separate { VerdictKind::AddedLater } else { VerdictKind::Lost };
            let overrules = theirs.overrules;
            let is_disowned = ours.is_disowned;
            self.record(Verdict { kind, overrules, is_disowned, ..Verdict::default() }, forks);
        } else {
            forks
                .verdicts
                .retain(|old| old.kind == VerdictKind::Overruled || !self.is_meant_by(old));
            for overruled in forks.verdicts.iter_mut().filter(|old| self.is_meant_by(old)) {
                overruled.claims.clone_from(&self.lost);
            }
        }
    }

    pub(super) fn may_have(&self, claim: Claim) -> bool {
        self.claims.list().is_none_or(|list| list.find(claim).is_some())
    }

    /// The standing of this side and of the rival. The rival computes the same two.
    fn standings(&self, own: &State, forks: &Forks) -> (Standing, Standing) {
        let ranks_as_format_9 = self.statement.contest.is_none();
        let standing = |is_disowned, questions: Vec<(Question, bool)>| {
            let about_other =
                || questions.iter().filter(|(_, is_meant)| *is_meant).map(|(asked, _)| asked);
            Standing {
                has_lost_elsewhere: questions
                    .iter()
                    .any(|(asked, is_meant)| asked.is_lost && !is_meant),
                overrules: about_other().map(|asked| asked.overrules).fold(0, Ord::max),
                is_disowned: is_disowned || about_other().any(|asked| asked.is_disowned),
                is_late: false,
                ranks_as_format_9,
            }
        };
        let contest = self.statement.contest.as_ref();
        let answered =
            |asked: Question| Some((asked, *contest?.answers.get(&ForkId::of(asked.position))?));
        let ours = forks.verdicts.iter().filter_map(Question::of).filter_map(answered);
        let theirs = contest.iter().flat_map(|contest| &contest.questions);
        let theirs = theirs.map(|asked| (*asked, own.was_at(asked.position)));
        (
            standing(self.statement.disowns, ours.collect()),
            standing(self.is_disowned, theirs.collect()),
        )
    }

    /// Whether the rival has said of each verdict whether it is meant.
    fn has_answered(&self, forks: &Forks) -> bool {
        let mut ids = forks.verdicts.iter().filter_map(Verdict::id);
        let contest = self.statement.contest.as_ref();
        contest.is_none_or(|contest| ids.all(|id| contest.answers.contains_key(&id)))
    }

    fn is_meant_by(&self, verdict: &Verdict) -> bool {
        let Statement { side, contest, .. } = &self.statement;
        let winner = &verdict.winner;
        match verdict.id() {
            Some(id) => contest.as_ref().is_some_and(|all| all.answers.get(&id) == Some(&true)),
            None => {
                side.cluster == winner.cluster
                    && (!side.has_yielded || side.name == winner.director)
            }
        }
    }

    /// Completes `verdict`, and puts it in the place of the earlier verdicts about this rival.
    fn record(&self, verdict: Verdict, forks: &mut Forks) {
        let side = self.side();
        let position = self.statement.contest.as_ref().map(|_| side.position);
        // Format 9 has room for one verdict.
        let is_replaced =
            |old: &Verdict| self.is_meant_by(old) || (position.is_none() && old.position.is_none());
        let place = forks.verdicts.iter().position(is_replaced);
        let replaced: Vec<_> = forks.verdicts.extract_if(.., |old| is_replaced(old)).collect();
        let cluster = side.cluster.clone();
        let director = side.name.clone();
        let heard = Winner { cluster, director, machines: side.machines };
        let winners = replaced.iter().map(|old| &old.winner);
        let winner = winners
            .fold(&heard, |most, old| if old.machines >= most.machines { old } else { most });
        // The earliest position keeps the fork's id, and is known to most directors of that side.
        let earliest = replaced.iter().filter_map(|old| old.position).min_by_key(|old| old.applied);
        let verdict = Verdict {
            winner: winner.clone(),
            position: earliest.or(position),
            claims: if position.is_some() { self.lost.clone() } else { Claims::new() },
            is_disowned: position.is_some() && verdict.is_disowned,
            ..verdict
        };
        forks.verdicts.insert(place.unwrap_or(forks.verdicts.len()), verdict);
        if forks.verdicts.len() > VERDICTS_MAX {
            // What the oldest verdict has closed stays closed.
            let oldest = forks.verdicts.remove(0);
            forks.verdicts[VERDICTS_MAX - 1].claims.extend(oldest.claims);
        }
    }
}
