//! Detects a leader that its members cannot reach.
//!
//! A partition can be one-way: a firewall on the leader's machine may block incoming connections
//! but pass outgoing ones and their replies. The leader's heartbeats succeed, so no election
//! starts. But no renewal arrives, so every lease except the leader's own expires. The leader
//! therefore detects members that reply but never send a request, and transfers the leadership to
//! another voter.
//!
//! Sometimes only a few members cannot reach the leader, for example when one pair of machines is
//! partitioned. Those members ask their peers who leads. The leadership then goes to the voter that
//! most of them reach. Other members may be unable to reach that voter, so a node doubles its delay
//! before each further transfer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_model::{Backoff, BootNanos, NodeId};

/// A transfer counts as unsuccessful if this node leads again soon: within the current transfer
/// delay times this factor.
const BACKOFF_RESET_FACTOR: u32 = 8;
const DOUBLINGS_MAX: u32 = 10;

/// The leader's record of its traffic with another member. Times are on the leader's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contact {
    /// When the leader sent the latest message that the member answered.
    pub last_reply: Option<BootNanos>,
    /// When the member's last request arrived.
    pub last_request: Option<BootNanos>,
    /// Members that cannot reach the leader, and have recently asked this member who leads.
    pub queried_by: BTreeSet<NodeId>,
}

/// Decides when this node should transfer its leadership.
#[derive(Clone, Debug)]
pub struct LeaderReachability {
    ttl: Duration,
    /// How much longer a healthy member, or the caller, may pause while the cluster is idle.
    idle: Duration,
    term: Option<u64>,
    last_poll: BootNanos,
    /// Since when each member has replied continuously. Reset when this leader stalls.
    replying_since: BTreeMap<NodeId, BootNanos>,
    /// The members that reach another voter but not this leader, each with the time when that
    /// began.
    missed_since: BTreeMap<NodeId, BootNanos>,
    /// When this node last transferred the leadership, and to which voter.
    last_transfer: Option<(BootNanos, NodeId)>,
    /// How often the transfer delay has doubled. It doubles with each consecutive transfer for the
    /// members in `missed_since`.
    doublings: u32,
}

impl LeaderReachability {
    #[must_use]
    pub fn new(ttl: Duration, idle: Duration) -> Self {
        Self {
            ttl,
            idle,
            term: None,
            last_poll: BootNanos::default(),
            replying_since: BTreeMap::new(),
            missed_since: BTreeMap::new(),
            last_transfer: None,
            doublings: 0,
        }
    }

    /// Call several times per ttl while this node leads, or once per idle interval. A quorum is a majority of each of
    /// `voter_sets`. Returns the voter to transfer the leadership to, if a transfer is needed.
    pub fn poll(
        &mut self,
        term: u64,
        voter_sets: &[BTreeSet<NodeId>],
        contacts: &BTreeMap<NodeId, Contact>,
        now: BootNanos,
    ) -> Option<NodeId> {
        // A leader that was just elected or has stalled has had no time to receive requests.
        if self.term != Some(term) || now.since(self.last_poll) > self.idle + self.ttl / 2 {
            self.term = Some(term);
            self.replying_since.clear();
            self.missed_since.clear();
        }
        self.last_poll = now;
        // Short enough that a dead member is dropped in time. Otherwise it would look
        // like a member that replies but sends no requests.
        let recent = self.idle + self.ttl * 3 / 4;
        let is_replying =
            |contact: &Contact| contact.last_reply.is_some_and(|at| now.since(at) < recent);
        self.replying_since = contacts
            .iter()
            .filter(|(_, contact)| is_replying(contact))
            .map(|(node, _)| (*node, self.replying_since.get(node).copied().unwrap_or(now)))
            .collect();
        let votes = |node: &NodeId| voter_sets.iter().all(|set| set.contains(node));
        let voters: Vec<NodeId> = self.replying_since.keys().copied().filter(votes).collect();
        // Do not count this node towards the quorum: the next leader may be unable to reach it.
        let quorum = |set: &BTreeSet<NodeId>| {
            let up = set.iter().filter(|node| self.replying_since.contains_key(node)).count();
            up > set.len() / 2
        };
        let sends_requests = |node: &NodeId| {
            let last_request = contacts.get(node).and_then(|contact| contact.last_request);
            last_request.is_some_and(|at| now.since(at) < recent)
        };
        let requesters =
            || contacts.iter().filter(|(node, _)| voters.contains(node) && sends_requests(node));
        self.missed_since = requesters()
            .flat_map(|(_, contact)| &contact.queried_by)
            .filter(|node| contacts.contains_key(node) && !sends_requests(node))
            .map(|node| (*node, self.missed_since.get(node).copied().unwrap_or(now)))
            .collect();
        let reply_only = self.reply_only_members(contacts, now);
        let to = if voters.iter().all(|voter| reply_only.contains(voter)) {
            if !voter_sets.iter().all(quorum) {
                return None;
            }
            let last = self.last_transfer.map(|(_, to)| to);
            voters.into_iter().min_by_key(|voter| (Some(*voter) == last, *voter))?
        } else {
            let delay = self.transfer_delay(now);
            let is_missed = |node: &&NodeId| {
                self.missed_since.get(node).is_some_and(|at| now.since(*at) >= delay)
            };
            let gains = requesters().map(|(node, contact)| {
                (contact.queried_by.iter().filter(is_missed).count(), *node)
            });
            let (_, to) = gains.filter(|(gain, _)| *gain > 0).max()?;
            self.doublings = (self.doublings + 1).min(DOUBLINGS_MAX);
            to
        };
        self.last_transfer = Some((now, to));
        Some(to)
    }

    fn transfer_delay(&mut self, now: BootNanos) -> Duration {
        let delay = Backoff::new(self.ttl, Duration::MAX).delay(self.doublings);
        if self.last_transfer.is_some_and(|(at, _)| now.since(at) <= delay * BACKOFF_RESET_FACTOR) {
            return delay;
        }
        self.doublings = 0;
        self.ttl
    }

    /// Members that kept replying to the leader, but sent it no request for a whole ttl. A member's
    /// last request may be an idle interval older than its last reply.
    fn reply_only_members(
        &self,
        contacts: &BTreeMap<NodeId, Contact>,
        now: BootNanos,
    ) -> BTreeSet<NodeId> {
        let last_request =
            |node: &NodeId| contacts.get(node).and_then(|contact| contact.last_request);
        let reply_only = self.replying_since.iter().filter(|(node, since)| {
            let last = last_request(node).map_or(**since, |at| at.max(**since));
            now.since(last) >= self.ttl + self.idle * 2
        });
        reply_only.map(|(node, _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_millis(1000);
    const STEP: u64 = 150;

    /// A cluster led by node 1. The members in `answering` reply to it, and those in `calling` send
    /// it requests.
    struct TestCluster {
        reachability: LeaderReachability,
        term: u64,
        now_ms: u64,
        voters: BTreeSet<NodeId>,
        contacts: BTreeMap<NodeId, Contact>,
        answering: BTreeSet<u64>,
        calling: BTreeSet<u64>,
    }

    impl TestCluster {
        fn of(voters: u64) -> Self {
            Self {
                reachability: LeaderReachability::new(TTL, Duration::ZERO),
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
                        contact.last_reply = Some(now);
                    }
                    if self.calling.contains(&node.0) {
                        contact.last_request = Some(now);
                    }
                }
                let sets = [self.voters.clone()];
                if let Some(to) = self.reachability.poll(self.term, &sets, &self.contacts, now) {
                    return Some((to, self.now_ms - begun));
                }
            }
            None
        }
    }

    #[test]
    fn a_leader_that_every_member_reaches_stays() {
        assert_eq!(TestCluster::of(3).run(60_000), None);
    }

    #[test]
    fn an_unreachable_leader_transfers_within_two_ttls() {
        let mut cluster = TestCluster::of(3);
        cluster.run(5000);
        cluster.calling.clear();
        let (to, after_ms) = cluster.run(60_000).expect("somebody else leads");
        assert_ne!(to, NodeId(1));
        assert!((1000..1500).contains(&after_ms), "{after_ms}");
    }

    #[test]
    fn in_an_idle_cluster_a_dead_member_is_not_mistaken_for_one_that_cannot_call() {
        let idle = Duration::from_secs(1);
        let mut cluster = TestCluster::of(3);
        cluster.reachability = LeaderReachability::new(TTL, idle);
        cluster.run(5000);
        // The last requests come almost an idle interval before the last replies.
        cluster.calling.clear();
        assert_eq!(cluster.run(900), None);
        cluster.answering.clear();
        assert_eq!(cluster.run(10_000), None);
        cluster.answering = [2, 3].into();
        assert!(cluster.run(3200).is_some(), "they reply, but never call");
    }

    #[test]
    fn a_leader_waits_after_an_election_a_stall_or_the_start_of_its_peers() {
        let mut cluster = TestCluster::of(3);
        cluster.calling.clear();
        assert_eq!(cluster.run(900), None, "just elected");
        cluster.now_ms += 20_000;
        assert_eq!(cluster.run(900), None, "it slept");
        let mut cluster = TestCluster::of(3);
        cluster.calling.clear();
        cluster.answering.clear();
        assert_eq!(cluster.run(10_000), None, "nobody is there");
        cluster.answering = [2, 3].into();
        assert_eq!(cluster.run(900), None, "they just started");
    }

    #[test]
    fn a_leader_stays_if_there_is_no_quorum_without_it() {
        let mut cluster = TestCluster::of(3);
        cluster.calling.clear();
        cluster.answering = [2].into();
        assert_eq!(cluster.run(60_000), None);
        let mut pair = TestCluster::of(2);
        pair.calling.clear();
        assert_eq!(pair.run(60_000), None);
    }

    #[test]
    fn leadership_moves_to_the_voter_that_a_cut_off_member_reaches() {
        let mut cluster = TestCluster::of(3);
        cluster.calling = [3].into();
        assert_eq!(cluster.run(60_000), None, "nobody is known to hear node 2");
        cluster.contacts.get_mut(&NodeId(3)).expect("it is there").queried_by = [NodeId(2)].into();
        assert_eq!(cluster.run(60_000).map(|(to, _)| to), Some(NodeId(3)));
    }

    #[test]
    fn a_cut_between_the_leader_and_one_member_makes_the_third_lead() {
        let mut cluster = TestCluster::of(3);
        cluster.run(5000);
        (cluster.calling, cluster.answering) = ([3].into(), [3].into());
        assert_eq!(cluster.run(5000), None, "node 2 may be dead");
        cluster.contacts.get_mut(&NodeId(3)).expect("it is there").queried_by = [NodeId(2)].into();
        assert_eq!(cluster.run(900), None, "it may have just returned, and found node 3 first");
        assert_eq!(cluster.run(600).map(|(to, _)| to), Some(NodeId(3)));
    }

    #[test]
    fn transfers_back_off_if_no_voter_is_reachable_by_all() {
        let mut cluster = TestCluster::of(3);
        cluster.calling = [3].into();
        cluster.contacts.get_mut(&NodeId(3)).expect("it is there").queried_by = [NodeId(2)].into();
        let mut moves = 0;
        let end = cluster.now_ms + 3_600_000;
        while cluster.now_ms < end {
            if cluster.run(600_000).is_some() {
                moves += 1;
                // The next leader was unreachable for other members, and transferred the leadership
                // back to node 1.
                cluster.term += 2;
                cluster.now_ms += 2000;
            }
        }
        assert!((2..20).contains(&moves), "{moves} in an hour");
    }

    #[test]
    fn a_second_transfer_picks_another_voter() {
        let mut cluster = TestCluster::of(3);
        cluster.calling.clear();
        let first = cluster.run(5000).expect("somebody");
        cluster.term += 2;
        assert_ne!(cluster.run(5000).expect("somebody").0, first.0);
    }
}
