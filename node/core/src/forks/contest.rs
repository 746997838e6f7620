//! What this side loses to one director of another history, and what it logs about that.

use std::collections::BTreeMap;

use leasehold_model::BootNanos;
use leasehold_raft_core::state::{
    Claim, Claims, ForkId, Forks, Position, State, Verdict, VerdictKind, Winner,
};

use super::claims::{ClaimList, ClaimPage, ClaimReceiver, Listed, Receipt};
use super::rank::Standing;
use super::{Side, Statement};
use crate::timers::STATEMENT_FRESH_FOR;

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
}

impl Question {
    pub(super) fn of(verdict: &Verdict) -> Option<Self> {
        let overrules = if verdict.kind == VerdictKind::Overruled { verdict.overrules } else { 0 };
        Some(Self { position: Position { incarnation: 0, ..verdict.position? }, overrules })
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

    /// Whether each claim that both sides have was added after they had met as two clusters.
    pub(super) fn is_separate(&self, own: &ClaimList) -> bool {
        let is_added =
            |theirs: Listed| own.find(theirs.claim).is_none_or(|own| own.is_late != theirs.is_late);
        self.claims.list().is_some_and(|list| list.iter().all(is_added))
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
        let everything = || own.claims.iter().map(|item| item.claim).collect();
        let outranks = self.ranking(own, forks);
        let (lost, kind) = match self.claims.list() {
            Some(list) => {
                let shared =
                    list.iter().filter_map(|item| Some((own.claims.find(item.claim)?, item)));
                let lost: Vec<_> =
                    shared.filter(|(own, its)| outranks(own.is_late, its.is_late)).collect();
                let was_added = lost.iter().all(|(own, theirs)| own.is_late && !theirs.is_late);
                let kind = if was_added { VerdictKind::AddedLater } else { VerdictKind::Lost };
                let claims: Claims = lost.iter().map(|(own, _)| own.claim).collect();
                let kind = (!claims.is_empty()).then_some(kind);
                (claims, kind)
            }
            None if outranks(false, false) => (everything(), Some(VerdictKind::Lost)),
            None => (Claims::new(), None),
        };
        self.lost = lost;
        if self.statement.contest.is_some() && self.claims.list().is_none() {
            // A long list is still on its way. If that takes too long, all claims close meanwhile.
            if self.heard_at.since(self.first_heard_at) < STATEMENT_FRESH_FOR {
                self.lost.clear();
            }
        } else if self.has_answered(forks) {
            self.record(kind, own.state, forks);
        }
    }

    /// Notes the claims that only this separate cluster has.
    pub(super) fn record_foreign(&self, own: &ClaimList, foreign: &mut Claims) {
        let theirs = self.claims.list().filter(|_| self.is_separate(own));
        let theirs = theirs.iter().flat_map(|list| list.iter()).map(|item| item.claim);
        foreign.extend(theirs.filter(|claim| own.find(*claim).is_none()));
    }

    pub(super) fn may_have(&self, claim: Claim) -> bool {
        self.claims.list().is_none_or(|list| list.find(claim).is_some())
    }

    /// Whether the rival wins a claim, given whether this side and the rival are late with it.
    fn ranking(&self, own: &Own<'_>, forks: &Forks) -> impl Fn(bool, bool) -> bool + use<> {
        let about_rival = forks.verdicts.iter().filter(|verdict| self.is_meant_by(verdict));
        let ours = Standing {
            overrules: about_rival
                .filter_map(Question::of)
                .map(|own| own.overrules)
                .fold(0, Ord::max),
            is_disowned: self.statement.disowns,
            is_late: false,
            ranks_as_format_9: self.statement.contest.is_none(),
        };
        let theirs = Standing {
            overrules: self.overrules(own.state),
            is_disowned: self.is_disowned,
            ..ours
        };
        let table = [false, true].map(|own_is_late| {
            [false, true].map(|is_late| {
                self.side().rank(own.side, Standing { is_late, ..theirs })
                    > own.side.rank(self.side(), Standing { is_late: own_is_late, ..ours })
            })
        });
        move |own_is_late, is_late| table[usize::from(own_is_late)][usize::from(is_late)]
    }

    /// How often operators have reversed the verdict, if the last one has chosen the rival.
    fn overrules(&self, own: &State) -> u32 {
        let questions = self.statement.contest.iter().flat_map(|contest| &contest.questions);
        let about_own = questions.filter(|question| own.has_passed(question.position));
        about_own.map(|question| question.overrules).fold(0, Ord::max)
    }

    /// Whether the rival has said of each verdict whether it is meant.
    fn has_answered(&self, forks: &Forks) -> bool {
        let mut ids = forks.verdicts.iter().filter_map(Verdict::id);
        let contest = self.statement.contest.as_ref();
        contest.is_none_or(|contest| ids.all(|id| contest.answers.contains_key(&id)))
    }

    fn is_meant_by(&self, verdict: &Verdict) -> bool {
        let (Statement { side, contest, .. }, winner) = (&self.statement, &verdict.winner);
        match verdict.id() {
            Some(id) => contest.as_ref().is_some_and(|all| all.answers.get(&id) == Some(&true)),
            None => {
                side.cluster == winner.cluster
                    && (!side.has_yielded || side.name == winner.director)
            }
        }
    }

    /// Replaces the verdicts about this rival. `kind` is `None` if this side has lost nothing to it.
    fn record(&self, kind: Option<VerdictKind>, own: &State, forks: &mut Forks) {
        let side = self.side();
        let Some(kind) = kind else {
            let ends = |old: &Verdict| old.kind != VerdictKind::Overruled && self.is_meant_by(old);
            return forks.verdicts.retain(|old| !ends(old));
        };
        let position = self.statement.contest.as_ref().map(|_| side.position);
        // Format 9 has room for one verdict.
        let is_replaced =
            |old: &Verdict| self.is_meant_by(old) || (position.is_none() && old.position.is_none());
        let place = forks.verdicts.iter().position(is_replaced);
        let replaced: Vec<_> = forks.verdicts.extract_if(.., |old| is_replaced(old)).collect();
        let (cluster, director) = (side.cluster.clone(), side.name.clone());
        let heard = Winner { cluster, director, machines: side.machines };
        let winners = replaced.iter().map(|old| &old.winner);
        let winner = winners
            .fold(&heard, |most, old| if old.machines >= most.machines { old } else { most });
        // The earliest position keeps the fork's id, and is known to most directors of that side.
        let earliest = replaced.iter().filter_map(|old| old.position).min_by_key(|old| old.applied);
        let verdict = Verdict {
            kind,
            winner: winner.clone(),
            position: earliest.or(position),
            claims: if position.is_some() { self.lost.clone() } else { Claims::new() },
            overrules: self.overrules(own),
        };
        forks.verdicts.insert(place.unwrap_or(forks.verdicts.len()), verdict);
        if forks.verdicts.len() > VERDICTS_MAX {
            // What the oldest verdict has closed stays closed.
            let oldest = forks.verdicts.remove(0);
            forks.verdicts[VERDICTS_MAX - 1].claims.extend(oldest.claims);
        }
    }
}
