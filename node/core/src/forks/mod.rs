//! Decides which side serves after a restore or `recover` has made two histories.
//!
//! A side of a fork misses the other side's members. So a director that misses a member sends it a
//! signed [`Statement`] in every round. A receiver that can't confirm the sender's history replies with
//! its own, and gets a last reply. Both then have a statement that is certainly fresh, and both compute
//! the same rank. The loser closes its fence at once, and logs that it has yielded.
//!
//! A side without a quorum serves nothing, so it neither wins nor yields. If changing ranks make both
//! sides yield, the next round finds that, and the better side serves again.

mod contacts;
mod rank;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{BootNanos, Code, Condition, NodeId, Role};
use leasehold_raft_core::lease::RenewalId;
use leasehold_raft_core::state::{Command, Comparison, State, Succession, Winner};

use crate::timers::{RIVAL_LISTED_FOR, STATEMENT_FRESH_FOR};

pub use contacts::Contacts;
pub use rank::Side;

/// What a director says of its side.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Statement {
    pub id: RenewalId,
    /// The statement that this replies to. It proves that this statement is no replay.
    pub reply_to: Option<RenewalId>,
    pub wants_reply: bool,
    /// In a reply: the receiver has another history.
    pub is_forked: bool,
    /// In a reply: the receiver, or the director that it was recovered on, has no say in the sender's
    /// history. It was removed there, or has been active there since the log that it recovered from.
    pub disowns: bool,
    pub side: Side,
}

/// What this member knows of its own side.
#[derive(Clone, Debug, Default)]
pub struct OwnView {
    pub state: Arc<State>,
    pub has_quorum: bool,
    pub contacts: Contacts,
    /// The peers whose Raft messages or renewals have shown another history.
    pub forked: BTreeSet<NodeId>,
    pub ttl: Duration,
}

/// Whom to send a statement to. It is also broadcast on the VIPs' links.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Search {
    pub statement: Statement,
    pub members: BTreeSet<NodeId>,
    /// The members of the predecessor that have not joined this cluster.
    pub former_members: Vec<SocketAddr>,
    /// Nothing points to a fork, so the next round can wait.
    pub is_routine: bool,
}

/// A director with another history.
#[derive(Debug)]
struct Rival {
    statement: Statement,
    heard_at: BootNanos,
    is_disowned: bool,
}

#[derive(Debug)]
pub struct ForkResolver {
    node: NodeId,
    name: String,
    incarnation: u64,
    view: OwnView,
    /// By cluster and node.
    rivals: BTreeMap<(String, NodeId), Rival>,
    /// A value for [`State::yielded_to`] that the log does not have yet.
    unlogged: Option<Option<Winner>>,
}

impl ForkResolver {
    #[must_use]
    pub fn new(node: NodeId, name: String, incarnation: u64) -> Self {
        let (view, rivals, unlogged) = Default::default();
        Self { node, name, incarnation, view, rivals, unlogged }
    }

    pub fn handle_view(&mut self, view: OwnView, now: BootNanos) {
        self.view = view;
        self.rivals.retain(|_, rival| now.since(rival.heard_at) < RIVAL_LISTED_FOR);
        self.decide(now);
    }

    /// Handles a statement with a valid signature, and returns the reply. `has_wrong_key` says that its
    /// succession is not signed by the key that the log has for the survivor.
    pub fn handle_statement(
        &mut self,
        statement: Statement,
        has_wrong_key: bool,
        now: BootNanos,
    ) -> Option<Statement> {
        let (state, side) = (&self.view.state, &statement.side);
        let is_peer = side.cluster == state.cluster;
        if is_peer && (side.node, statement.id.incarnation) == (self.node, self.incarnation) {
            return None;
        }
        let is_fresh = statement.reply_to.is_some_and(|own| {
            own.incarnation == self.incarnation && now.since(own.sent) < STATEMENT_FRESH_FOR
        });
        let disowns = match side.succession_of(&state.cluster) {
            Some(succession) => has_wrong_key || self.refutes(succession, now),
            None => is_peer && state.has_removed(side.node),
        };
        // A witness can't sign, so it gets no replies. It only reports, and may trust any statement.
        let is_witness = state.role_of(self.node) == Some(Role::Witness);
        let comparison = state.compare(side.node, side.position);
        let is_forked = !is_peer
            || comparison == Comparison::Forked
            || (is_fresh && statement.is_forked)
            || (is_witness && self.view.forked.contains(&side.node))
            // Its backup is too old to compare, but no removed member renews in this history.
            || (comparison == Comparison::Unknown && state.lineage.is_some() && disowns && side.has_quorum);
        let needs_reply = statement.wants_reply && (is_forked || comparison == Comparison::Ahead);
        let (reply_to, wants_reply) = (Some(statement.id), statement.reply_to.is_none());
        let key = (side.cluster.clone(), side.node);
        let is_newest =
            self.rivals.get(&key).is_none_or(|known| known.statement.id <= statement.id);
        if is_forked && is_newest && (is_fresh || is_witness) {
            self.rivals.insert(key, Rival { statement, heard_at: now, is_disowned: disowns });
            self.decide(now);
        }
        needs_reply.then(|| Statement {
            reply_to,
            wants_reply,
            is_forked,
            disowns,
            ..self.statement(now)
        })
    }

    /// This round's statement and its receivers. `None` while no machine is missing, except on a sole
    /// voter: its backup may be from before the others joined, or it may have removed them.
    #[must_use]
    pub fn search(&self, now: BootNanos) -> Option<Search> {
        let state = &self.view.state;
        // Two members exchange renewals only if at least one of them votes.
        let votes = |node: &NodeId| state.voters.iter().any(|voters| voters.contains(node));
        let expected = state.members.keys().filter(|node| votes(node) || votes(&self.node));
        let members: BTreeSet<_> =
            expected.copied().filter(|node| !self.runs(*node, now)).collect();
        let former = state.predecessor.iter().flat_map(|predecessor| &predecessor.addresses);
        let former = former.filter(|(name, _)| state.node_named(name).is_none());
        let former_members: Vec<_> = former.flat_map(|(_, addresses)| addresses).copied().collect();
        let is_routine = members.is_empty() && former_members.is_empty() && self.rivals.is_empty();
        let is_director = state.role_of(self.node) == Some(Role::Director);
        let is_due = !is_routine || state.sole_voter() == Some(self.node);
        (is_director && state.renews_with_voters() && is_due).then(|| Search {
            statement: self.statement(now),
            members,
            former_members,
            is_routine,
        })
    }

    /// Whether the fence must be closed.
    #[must_use]
    pub fn has_lost(&self) -> bool {
        self.yielded_to().is_some() || self.serving_rival().is_some()
    }

    /// The entry that brings the log up to date with this member's decision.
    #[must_use]
    pub fn proposal(&self) -> Option<Command> {
        self.unlogged.clone().map(|to| Command::Yield { to })
    }

    /// The fork, for the operator.
    #[must_use]
    pub fn condition(&self) -> Option<Condition> {
        if let Some(winner) = self.yielded_to() {
            return Some(Condition::new(Code::ForkLost, winner.describe_loss()));
        }
        let own = revisions(&self.view.state);
        if let Some(Side { name, revisions, .. }) = self.serving_rival() {
            let loss = if *revisions < own {
                ", although it has fewer changes of the configuration"
            } else {
                ""
            };
            let reason = format!(
                "the history has forked after a restore or `recover`, and the side of {name} serves \
                 because this side has no quorum{loss}; to keep this history, start its other \
                 members, or stop {name} and run `leasehold recover` here; to give it up, run \
                 `leasehold rejoin` here"
            );
            return Some(Condition::new(Code::ForkLost, reason));
        }
        let sides = || self.rivals.values().map(|rival| &rival.statement.side);
        let peers = self.view.forked.iter().filter_map(|node| self.view.state.members.get(node));
        let names: BTreeSet<&str> =
            sides().map(|side| &*side.name).chain(peers.map(|member| &*member.name)).collect();
        let names = Vec::from_iter(names).join(", ");
        let outcome = if sides().any(|side| side.has_yielded) { ", which has yielded" } else { "" };
        let loss = match sides().any(|side| side.revisions > own) {
            true => ", with changes of the configuration that this side lacks",
            false => "",
        };
        let reason = format!(
            "the history has forked after a restore or `recover`, and the other side is {names}\
             {outcome}{loss}; run `leasehold rejoin` there, which saves its configuration"
        );
        (!names.is_empty()).then(|| Condition::new(Code::Fork, reason))
    }

    fn decide(&mut self, now: BootNanos) {
        if self.view.state.role_of(self.node) != Some(Role::Director) {
            return;
        }
        let own = self.side(now);
        let contenders = self.rivals.values().filter(|rival| {
            let is_fresh = now.since(rival.heard_at) < STATEMENT_FRESH_FOR;
            is_fresh && own.has_quorum && rival.statement.side.has_quorum
        });
        let (stronger, weaker): (Vec<_>, Vec<_>) = contenders.partition(|rival| {
            let Statement { side, disowns, .. } = &rival.statement;
            side.rank(&own, rival.is_disowned) > own.rank(side, *disowns)
        });
        // Beating a third history says nothing about the side that this side has yielded to.
        let is_winner = |side: &Side| {
            self.yielded_to().is_some_and(|winner| {
                side.cluster == winner.cluster
                    && (!side.has_yielded || side.name == winner.director)
            })
        };
        let winners = stronger.iter().map(|rival| rival.statement.side.as_winner());
        match winners.max_by_key(|winner| winner.machines) {
            Some(new) if self.yielded_to().is_some_and(|known| known.machines >= new.machines) => {}
            Some(winner) => self.unlogged = Some(Some(winner)),
            None if weaker.iter().any(|rival| is_winner(&rival.statement.side)) => {
                self.unlogged = Some(None);
            }
            None => {}
        }
        self.unlogged.take_if(|to| match (to, &self.view.state.yielded_to) {
            (Some(new), Some(logged)) => new.machines <= logged.machines,
            (new, logged) => *new == *logged,
        });
    }

    /// While this side has no quorum: another side that serves. The decision comes with the quorum.
    fn serving_rival(&self) -> Option<&Side> {
        let mut sides = self.rivals.values().map(|rival| &rival.statement.side);
        sides.find(|side| !self.view.has_quorum && side.has_quorum && !side.has_yielded)
    }

    /// Whether the survivor was removed from this cluster, or has been active in it since its log ended.
    fn refutes(&self, succession: &Succession, now: BootNanos) -> bool {
        let (state, Succession { survivor, last_index, .. }) = (&self.view.state, succession);
        state.has_removed(*survivor)
            || self.runs(*survivor, now)
            || state.position(*survivor).incarnation > succession.incarnation
            || state.stopped.get(survivor) > Some(last_index)
            || self.view.contacts.last_applied(*survivor) > *last_index
    }

    /// Whether `node` runs with this member's history.
    fn runs(&self, node: NodeId, now: BootNanos) -> bool {
        let OwnView { state, contacts, forked, ttl, .. } = &self.view;
        node == self.node || (!forked.contains(&node) && contacts.agrees(node, state, *ttl, now))
    }

    fn yielded_to(&self) -> Option<&Winner> {
        self.unlogged.as_ref().unwrap_or(&self.view.state.yielded_to).as_ref()
    }

    fn statement(&self, now: BootNanos) -> Statement {
        let id = RenewalId { incarnation: self.incarnation, sent: now };
        Statement { id, wants_reply: true, side: self.side(now), ..Statement::default() }
    }

    fn side(&self, now: BootNanos) -> Side {
        let OwnView { state, has_quorum, .. } = &self.view;
        let running = state.members.keys().filter(|node| self.runs(**node, now)).count();
        // The voters behind a quorum run, even if they are all ahead of this member.
        let quorums =
            state.voters.iter().filter(|_| *has_quorum).map(|voters| voters.len() / 2 + 1);
        let machines = quorums.fold(running, Ord::max) as u64;
        let is_outnumbered = self.yielded_to().is_some_and(|winner| winner.machines >= machines);
        Side {
            cluster: state.cluster.clone(),
            node: self.node,
            name: self.name.clone(),
            position: state.position(self.node),
            succession: state.predecessor.as_ref().map(|known| known.succession.clone()),
            has_quorum: *has_quorum,
            machines: if is_outnumbered { 0 } else { machines },
            members: state.members.len() as u64,
            has_yielded: self.yielded_to().is_some(),
            revisions: revisions(state),
        }
    }
}

fn revisions(state: &State) -> u64 {
    state.lineage.as_ref().map_or(0, |lineage| lineage.revisions)
}
