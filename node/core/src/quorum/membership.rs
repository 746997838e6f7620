//! Chooses the next Raft membership change from the desired members and the reachable nodes.
//!
//! Changes are made one at a time, and each needs a majority of both the old and the new voters. A
//! change without that majority would leave the cluster leaderless. Promoting a node that is down
//! could enlarge the majority. Both kinds of change wait, and do not block other changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use leasehold_model::NodeId;

/// One change of the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// Finish an interrupted change; joint consensus needs two majorities until then.
    Settle,
    /// Add the node as a learner, which receives the log but does not vote.
    Learn(NodeId),
    Remove(NodeId),
    Demote(NodeId),
    Promote(NodeId),
}

/// Why a step is not taken yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The node does not respond.
    Unreachable,
    /// The node has not caught up with the log.
    Behind,
    /// The new voter set would have no majority, because these voters do not respond.
    Quorum(BTreeSet<NodeId>),
}

/// The current membership and the state of replication, as the leader sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembershipView {
    /// One set, or two during joint consensus.
    pub voter_sets: Vec<BTreeSet<NodeId>>,
    pub learners: BTreeSet<NodeId>,
    /// The nodes that respond to the leader, including the leader itself.
    pub answering: BTreeSet<NodeId>,
    /// The members whose renewals have stopped.
    pub failed: BTreeSet<NodeId>,
    /// The learners that lack at most the last few log entries.
    pub caught_up: BTreeSet<NodeId>,
    /// The members that the [default quorum counts on](crate::quorum::votes::counted_on), even while they are down.
    pub counted_on: BTreeSet<NodeId>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Steps {
    /// The steps that can be taken now, most urgent first.
    pub ready: Vec<Step>,
    pub waiting: Vec<(Step, Wait)>,
}

impl MembershipView {
    /// The steps toward the membership `wanted`. In that map, the value is true for a voter.
    #[must_use]
    pub fn steps(&self, wanted: &BTreeMap<NodeId, bool>) -> Steps {
        let voters = match self.voter_sets.as_slice() {
            [voters] => voters,
            // No voter set: this node has no log yet.
            [] => return Steps::default(),
            _ => return Steps { ready: vec![Step::Settle], waiting: Vec::new() },
        };
        let gone = voters.union(&self.learners).filter(|node| !wanted.contains_key(node));
        // A removed member may be switched off at any time, so the majority must not come to need it.
        let has_removed_voter = voters.iter().any(|node| !wanted.contains_key(node));
        let may_demote = |node| !has_removed_voter || self.failed.contains(node);
        let mut steps: Vec<Step> = gone.map(|node| Step::Remove(*node)).collect();
        steps.extend(wanted.iter().filter_map(|(node, votes)| {
            match (votes, voters.contains(node), self.learners.contains(node)) {
                (_, false, false) => Some(Step::Learn(*node)),
                (true, false, true) => Some(Step::Promote(*node)),
                (false, true, _) => may_demote(node).then_some(Step::Demote(*node)),
                (true, true, _) | (false, false, true) => None,
            }
        }));
        steps.sort();
        let mut all = Steps::default();
        for step in steps {
            match self.wait(step) {
                None => all.ready.push(step),
                Some(why) => all.waiting.push((step, why)),
            }
        }
        all
    }

    /// The steps that change no vote, and so may be taken beside a spare vote.
    #[must_use]
    pub fn steps_of_learners(&self, members: &BTreeSet<NodeId>) -> Steps {
        let [voters] = self.voter_sets.as_slice() else { return Steps::default() };
        self.steps(&members.union(voters).map(|node| (*node, voters.contains(node))).collect())
    }

    /// The unreachable voters, if removing `node` would leave no majority; `None` if it is safe.
    #[must_use]
    pub fn missing_for_removal(&self, node: NodeId) -> Option<BTreeSet<NodeId>> {
        self.voter_sets.iter().find_map(|set| {
            let mut left = set.clone();
            left.retain(|voter| *voter != node && !voter.is_spare());
            self.no_majority(&left)
        })
    }

    fn wait(&self, step: Step) -> Option<Wait> {
        match step {
            Step::Settle | Step::Learn(_) => None,
            Step::Remove(node) | Step::Demote(node) => {
                self.missing_for_removal(node).map(Wait::Quorum)
            }
            Step::Promote(node) if self.is_third_voter(node) => None,
            Step::Promote(node) if !self.answering.contains(&node) => Some(Wait::Unreachable),
            Step::Promote(node) if !self.caught_up.contains(&node) => Some(Wait::Behind),
            Step::Promote(node) => self.voter_sets.iter().find_map(|set| {
                let mut more = set.clone();
                more.insert(node);
                self.no_majority(&more).map(Wait::Quorum)
            }),
        }
    }

    /// With a third vote the majority stays two, and `node` can be part of it when it returns.
    #[must_use]
    pub fn is_third_voter(&self, node: NodeId) -> bool {
        let are_two = |set: &BTreeSet<NodeId>| set.len() == 2 && set.is_subset(&self.answering);
        self.counted_on.contains(&node) && self.voter_sets.iter().all(are_two)
    }

    /// If the reachable `voters` are not a majority, returns the unreachable voters.
    fn no_majority(&self, voters: &BTreeSet<NodeId>) -> Option<BTreeSet<NodeId>> {
        let missing: BTreeSet<_> = voters.difference(&self.answering).copied().collect();
        (voters.len() - missing.len() <= voters.len() / 2).then_some(missing)
    }
}

impl Step {
    /// The node that the step changes.
    #[must_use]
    pub fn node(self) -> Option<NodeId> {
        match self {
            Self::Settle => None,
            Self::Learn(node) | Self::Remove(node) | Self::Demote(node) | Self::Promote(node) => {
                Some(node)
            }
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Settle => "out of an interrupted membership change",
            Self::Learn(_) => "into the cluster as a learner",
            Self::Remove(_) => "out of the cluster",
            Self::Demote(_) => "out of the voter set",
            Self::Promote(_) => "into the voter set",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: impl IntoIterator<Item = u64>) -> BTreeSet<NodeId> {
        ids.into_iter().map(NodeId).collect()
    }

    fn wanted(ids: impl IntoIterator<Item = u64>) -> BTreeMap<NodeId, bool> {
        ids.into_iter().map(|id| (NodeId(id), true)).collect()
    }

    fn view(voters: &[u64], learners: &[u64], answering: &[u64]) -> MembershipView {
        let learners = nodes(learners.iter().copied());
        MembershipView {
            voter_sets: vec![nodes(voters.iter().copied())],
            caught_up: learners.clone(),
            learners,
            answering: nodes(answering.iter().copied()),
            ..MembershipView::default()
        }
    }

    #[test]
    fn a_member_that_never_ran_blocks_no_other_promotion() {
        let now = view(&[1], &[2, 3], &[1, 3]);
        let steps = now.steps(&wanted(1..=3));
        assert_eq!(steps.ready, [Step::Promote(NodeId(3))]);
        assert_eq!(steps.waiting, [(Step::Promote(NodeId(2)), Wait::Unreachable)]);
    }

    #[test]
    fn a_member_that_is_down_gets_the_third_vote_but_not_the_second() {
        let ready = |voters, learners| {
            let now =
                MembershipView { counted_on: nodes(1..=3), ..view(voters, learners, &[1, 3]) };
            now.steps(&wanted(1..=3)).ready
        };
        assert_eq!(ready(&[1], &[2, 3]), [Step::Promote(NodeId(3))]);
        assert_eq!(ready(&[1, 3], &[2]), [Step::Promote(NodeId(2))]);
    }

    #[test]
    fn a_learner_votes_once_it_has_the_log() {
        let mut now = view(&[1, 2], &[3], &[1, 2, 3]);
        assert_eq!(now.steps(&wanted(1..=3)).ready, [Step::Promote(NodeId(3))]);
        now.caught_up.clear();
        let steps = now.steps(&wanted(1..=3));
        assert_eq!(
            steps,
            Steps { ready: vec![], waiting: vec![(Step::Promote(NodeId(3)), Wait::Behind)] }
        );
    }

    #[test]
    fn a_voter_that_the_majority_needs_is_not_removed() {
        let now = view(&[1, 2, 3], &[], &[1, 2]);
        assert_eq!(now.missing_for_removal(NodeId(2)), Some(nodes([3])));
        assert_eq!(now.missing_for_removal(NodeId(3)), None);
        let steps = now.steps(&wanted([1, 3]));
        assert_eq!(steps.waiting, [(Step::Remove(NodeId(2)), Wait::Quorum(nodes([3])))]);
        assert_eq!(steps.ready, []);
        // Node 2 can leave only after the dead node 3 has been removed.
        let steps = now.steps(&wanted([1]));
        assert_eq!(steps.ready, [Step::Remove(NodeId(3))]);
        let alone = view(&[1, 2], &[], &[1, 2]);
        assert_eq!(alone.steps(&wanted([1])).ready, [Step::Remove(NodeId(2))]);
    }

    #[test]
    fn no_running_member_loses_its_vote_before_a_removed_member() {
        let wanted = [(NodeId(1), true), (NodeId(2), false)].into();
        let ready = |voters, answering| view(voters, &[], answering).steps(&wanted).ready;
        assert_eq!(ready(&[1, 2, 3], &[1, 3]), []);
        assert_eq!(ready(&[1, 2, 3], &[1, 2, 3]), [Step::Remove(NodeId(3))]);
        assert_eq!(ready(&[1, 2], &[1, 2]), [Step::Demote(NodeId(2))]);
        let beside_dead = MembershipView { failed: nodes([2]), ..view(&[1, 2, 3], &[], &[1, 3]) };
        assert_eq!(beside_dead.steps(&wanted).ready, [Step::Demote(NodeId(2))]);
    }

    #[test]
    fn a_promotion_that_keeps_the_majority_is_ready() {
        let now = view(&[1, 2, 3], &[4], &[1, 2, 4]);
        assert_eq!(now.steps(&wanted(1..=4)).ready, [Step::Promote(NodeId(4))]);
        let now = view(&[1, 2, 3, 4, 5], &[6, 7], &[1, 2, 3, 6]);
        assert_eq!(
            now.steps(&wanted(1..=6)).ready,
            [Step::Remove(NodeId(7)), Step::Promote(NodeId(6))]
        );
    }

    #[test]
    fn an_interrupted_change_is_finished_first() {
        let mut now = view(&[1, 2], &[3], &[1, 2, 3]);
        now.voter_sets.push(nodes([1, 2, 3]));
        assert_eq!(now.steps(&wanted([1, 2, 4])).ready, [Step::Settle]);
        assert_eq!(MembershipView::default().steps(&wanted([1])), Steps::default());
    }

    #[test]
    fn new_members_become_learners_and_non_voters_are_demoted() {
        let now = view(&[1, 2, 3], &[], &[1, 2, 3]);
        let mut wanted = wanted(1..=4);
        wanted.insert(NodeId(3), false);
        assert_eq!(now.steps(&wanted).ready, [Step::Learn(NodeId(4)), Step::Demote(NodeId(3))]);
    }
}
