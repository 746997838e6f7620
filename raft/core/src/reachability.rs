//! Detects a leader that its members cannot reach.
//!
//! A partition can be one-way: a firewall on the leader's machine may block incoming connections
//! but pass outgoing ones and their replies. The leader's heartbeats succeed, so no election
//! starts. But no renewal arrives, so every lease except the leader's own expires. The leader
//! therefore detects members that reply but never send a request, and transfers the leadership to
//! another voter.
//!
//! If only some members cannot reach the leader, as when one pair of machines is partitioned, they
//! ask their peers who leads. The leadership then goes to the voter that most of those members
//! reach. Other members may be unable to reach that voter, so a node doubles its delay before each
//! further transfer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_model::{Backoff, BootNanos, NodeId};

/// A transfer counts as unsuccessful if this node leads again within this multiple of its current
/// delay.
const AGAIN_WITHIN: u32 = 8;
const DOUBLINGS_MAX: u32 = 10;

/// The leader's record of its traffic with another member. Times are on the leader's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contact {
    /// When the leader sent the latest message that the member answered.
    pub answered: Option<BootNanos>,
    /// When the member's last request arrived.
    pub heard: Option<BootNanos>,
    /// Members that recently asked this member who leads, because they can't reach the leader.
    pub hears: BTreeSet<NodeId>,
}

/// Decides when this node should transfer its leadership.
#[derive(Clone, Debug)]
pub struct LeaderReachability {
    ttl: Duration,
    term: Option<u64>,
    looked: BootNanos,
    /// Since when each member has replied continuously. Reset when this leader stalls.
    answers: BTreeMap<NodeId, BootNanos>,
    /// For each member that does not reach this leader: since when it has reached another voter.
    missed: BTreeMap<NodeId, BootNanos>,
    /// When this node last transferred the leadership, and to which voter.
    let_go: Option<(BootNanos, NodeId)>,
    /// The number of consecutive transfers made for members that reach another voter but not this
    /// leader. Each one doubles the delay.
    doublings: u32,
}

impl LeaderReachability {
    #[must_use]
    pub fn new(ttl: Duration) -> Self {
        Self {
            ttl,
            term: None,
            looked: BootNanos::default(),
            answers: BTreeMap::new(),
            missed: BTreeMap::new(),
            let_go: None,
            doublings: 0,
        }
    }

    /// Call several times per ttl while this node leads. A quorum is a majority of each of
    /// `voter_sets`. Returns the voter to transfer the leadership to, if a transfer is needed.
    pub fn look(
        &mut self,
        term: u64,
        voter_sets: &[BTreeSet<NodeId>],
        contacts: &BTreeMap<NodeId, Contact>,
        now: BootNanos,
    ) -> Option<NodeId> {
        // A leader that was just elected or has stalled has had no time to receive requests.
        if self.term != Some(term) || now.since(self.looked) > self.ttl / 2 {
            self.term = Some(term);
            self.answers.clear();
            self.missed.clear();
        }
        self.looked = now;
        // Shorter than the ttl, so that a dead member is dropped before it could be mistaken for
        // one that replies but sends no requests.
        let recent = self.ttl * 3 / 4;
        let answers = |one: &Contact| one.answered.is_some_and(|at| now.since(at) < recent);
        self.answers = contacts
            .iter()
            .filter(|(_, contact)| answers(contact))
            .map(|(node, _)| (*node, self.answers.get(node).copied().unwrap_or(now)))
            .collect();
        let votes = |node: &NodeId| voter_sets.iter().all(|set| set.contains(node));
        let voters: Vec<NodeId> = self.answers.keys().copied().filter(votes).collect();
        // The quorum must not count this node, which the next leader may be unable to reach.
        let quorum = |set: &BTreeSet<NodeId>| {
            let up = set.iter().filter(|node| self.answers.contains_key(node)).count();
            up > set.len() / 2
        };
        let calls = |node: &NodeId| {
            let heard = contacts.get(node).and_then(|one| one.heard);
            heard.is_some_and(|at| now.since(at) < recent)
        };
        let callers = || contacts.iter().filter(|(node, _)| voters.contains(node) && calls(node));
        self.missed = callers()
            .flat_map(|(_, contact)| &contact.hears)
            .filter(|node| contacts.contains_key(node) && !calls(node))
            .map(|node| (*node, self.missed.get(node).copied().unwrap_or(now)))
            .collect();
        let silent = self.silent(contacts, now);
        let to = if voters.iter().all(|voter| silent.contains(voter)) {
            if !voter_sets.iter().all(quorum) {
                return None;
            }
            let last = self.let_go.map(|(_, to)| to);
            voters.into_iter().min_by_key(|voter| (Some(*voter) == last, *voter))?
        } else {
            let patience = self.patience(now);
            let is_missed =
                |node: &&NodeId| self.missed.get(node).is_some_and(|at| now.since(*at) >= patience);
            let gains =
                callers().map(|(node, one)| (one.hears.iter().filter(is_missed).count(), *node));
            let (_, to) = gains.filter(|(gain, _)| *gain > 0).max()?;
            self.doublings = (self.doublings + 1).min(DOUBLINGS_MAX);
            to
        };
        self.let_go = Some((now, to));
        Some(to)
    }

    fn patience(&mut self, now: BootNanos) -> Duration {
        let patience = Backoff::new(self.ttl, Duration::MAX).delay(self.doublings);
        if self.let_go.is_some_and(|(at, _)| now.since(at) <= patience * AGAIN_WITHIN) {
            return patience;
        }
        self.doublings = 0;
        self.ttl
    }

    /// Members that kept replying to the leader, but sent it no request for a whole ttl.
    fn silent(&self, contacts: &BTreeMap<NodeId, Contact>, now: BootNanos) -> BTreeSet<NodeId> {
        let heard = |node: &NodeId| contacts.get(node).and_then(|one| one.heard);
        let silent = self.answers.iter().filter(|(node, since)| {
            let last = heard(node).map_or(**since, |at| at.max(**since));
            now.since(last) >= self.ttl
        });
        silent.map(|(node, _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_millis(1000);
    const STEP: u64 = 150;

    /// A cluster led by node 1. The members in `answering` reply to it, and those in `calling` send
    /// it requests.
    struct Office {
        hearing: LeaderReachability,
        term: u64,
        now_ms: u64,
        voters: BTreeSet<NodeId>,
        contacts: BTreeMap<NodeId, Contact>,
        answering: BTreeSet<u64>,
        calling: BTreeSet<u64>,
    }

    impl Office {
        fn of(voters: u64) -> Self {
            Self {
                hearing: LeaderReachability::new(TTL),
                term: 1,
                now_ms: 50_000,
                voters: (1..=voters).map(NodeId).collect(),
                contacts: (2..=voters).map(|id| (NodeId(id), Contact::default())).collect(),
                answering: (2..=voters).collect(),
                calling: (2..=voters).collect(),
            }
        }

        fn now(&self) -> BootNanos {
            BootNanos(self.now_ms * 1_000_000)
        }

        /// Polls for up to `for_ms`. Returns the chosen successor, if any, and the elapsed
        /// milliseconds.
        fn run(&mut self, for_ms: u64) -> Option<(NodeId, u64)> {
            let begun = self.now_ms;
            while self.now_ms < begun + for_ms {
                self.now_ms += STEP;
                let now = self.now();
                for (node, contact) in &mut self.contacts {
                    if self.answering.contains(&node.0) {
                        contact.answered = Some(now);
                    }
                    if self.calling.contains(&node.0) {
                        contact.heard = Some(now);
                    }
                }
                let sets = [self.voters.clone()];
                if let Some(to) = self.hearing.look(self.term, &sets, &self.contacts, now) {
                    return Some((to, self.now_ms - begun));
                }
            }
            None
        }
    }

    #[test]
    fn a_leader_that_hears_everybody_stays() {
        assert_eq!(Office::of(3).run(60_000), None);
    }

    #[test]
    fn one_that_everybody_answers_and_nobody_reaches_lets_go_within_two_ttls() {
        let mut office = Office::of(3);
        office.run(5000);
        office.calling.clear();
        let (to, after_ms) = office.run(60_000).expect("somebody else leads");
        assert_ne!(to, NodeId(1));
        assert!((1000..1500).contains(&after_ms), "{after_ms}");
    }

    #[test]
    fn one_that_was_just_elected_or_slept_or_whose_peers_just_started_gives_them_time() {
        let mut office = Office::of(3);
        office.calling.clear();
        assert_eq!(office.run(900), None, "just elected");
        office.now_ms += 20_000;
        assert_eq!(office.run(900), None, "it slept");
        let mut office = Office::of(3);
        office.calling.clear();
        office.answering.clear();
        assert_eq!(office.run(10_000), None, "nobody is there");
        office.answering = [2, 3].into();
        assert_eq!(office.run(900), None, "they just started");
    }

    #[test]
    fn one_without_whom_there_is_no_quorum_stays() {
        let mut office = Office::of(3);
        office.calling.clear();
        office.answering = [2].into();
        assert_eq!(office.run(60_000), None);
        let mut pair = Office::of(2);
        pair.calling.clear();
        assert_eq!(pair.run(60_000), None);
    }

    #[test]
    fn a_member_that_only_some_reach_brings_them_the_office() {
        let mut office = Office::of(3);
        office.calling = [3].into();
        assert_eq!(office.run(60_000), None, "nobody is known to hear node 2");
        office.contacts.get_mut(&NodeId(3)).expect("it is there").hears = [NodeId(2)].into();
        assert_eq!(office.run(60_000).map(|(to, _)| to), Some(NodeId(3)));
    }

    #[test]
    fn a_cut_between_the_leader_and_one_member_makes_the_third_lead() {
        let mut office = Office::of(3);
        office.run(5000);
        (office.calling, office.answering) = ([3].into(), [3].into());
        assert_eq!(office.run(5000), None, "node 2 may be dead");
        office.contacts.get_mut(&NodeId(3)).expect("it is there").hears = [NodeId(2)].into();
        assert_eq!(office.run(900), None, "it may have just returned, and found node 3 first");
        assert_eq!(office.run(600).map(|(to, _)| to), Some(NodeId(3)));
    }

    #[test]
    fn where_nobody_hears_all_the_office_moves_ever_less_often() {
        let mut office = Office::of(3);
        office.calling = [3].into();
        office.contacts.get_mut(&NodeId(3)).expect("it is there").hears = [NodeId(2)].into();
        let mut moves = 0;
        let end = office.now_ms + 3_600_000;
        while office.now_ms < end {
            if office.run(600_000).is_some() {
                moves += 1;
                // Other members could not reach the next leader, so it transferred the leadership
                // back.
                office.term += 2;
                office.now_ms += 2000;
            }
        }
        assert!((2..20).contains(&moves), "{moves} in an hour");
    }

    #[test]
    fn a_second_attempt_asks_another() {
        let mut office = Office::of(3);
        office.calling.clear();
        let first = office.run(5000).expect("somebody");
        office.term += 2;
        assert_ne!(office.run(5000).expect("somebody").0, first.0);
    }
}
