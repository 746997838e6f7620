//! Tests of the leadership policy.

use super::*;
use crate::lease::{IDLE_INTERVAL, Profile, Timing};

const TTL: Duration = Duration::from_millis(1000);
const STEP: u64 = 150;

/// A cluster led by node 1. The members in `answering` reply to it, and those in `calling` send
/// it requests.
struct TestCluster {
    policy: Policy,
    peers: Peers,
    now_ms: u64,
    answering: BTreeSet<u64>,
    calling: BTreeSet<u64>,
}

impl TestCluster {
    fn of(voters: u64) -> Self {
        let standing = Standing { is_connected: true, is_ready: true, leases: 0 };
        let (idle, syncs) = Default::default();
        let peers = Peers {
            uses_spare_vote: false,
            node: NodeId(1),
            term: 1,
            leader: Some(NodeId(1)),
            since: BootNanos::default(),
            is_led: true,
            is_log_stalled: false,
            must_lead_without_vote: false,
            is_moving: Some(false),
            voter_sets: vec![(1..=voters).map(NodeId).collect()],
            members: (1..=voters)
                .map(|id| (NodeId(id), Peer { standing, ..Peer::default() }))
                .collect(),
            limits: Limits { ttl: TTL, idle, election_max: Duration::from_millis(300), syncs },
        };
        let (answering, calling) = ((2..=voters).collect(), (2..=voters).collect());
        Self { policy: Policy::default(), peers, now_ms: 50_000, answering, calling }
    }

    fn peer(&mut self, id: u64) -> &mut Peer {
        self.peers.members.get_mut(&NodeId(id)).expect("a member")
    }

    fn now(&self) -> BootNanos {
        BootNanos(self.now_ms * 1_000_000)
    }

    /// Returns the chosen successor, if any. The leadership comes back afterwards.
    fn keeps_stalling(&mut self) -> Option<NodeId> {
        let decision = self.policy.handle_reason(Reason::Stalls, &self.peers, self.now());
        self.peers.term += 2;
        if let Decision::Transfer { to, .. } = decision? { Some(to) } else { None }
    }

    /// Polls for up to `for_ms`. Returns the chosen successor, if any, and the elapsed
    /// milliseconds.
    fn run(&mut self, for_ms: u64) -> Option<(NodeId, u64)> {
        let begun = self.now_ms;
        while self.now_ms < begun + for_ms {
            self.now_ms += STEP;
            let now = self.now();
            for (node, contact) in &mut self.peers.members {
                if self.answering.contains(&node.0) {
                    contact.last_reply = Some(now);
                }
                if self.calling.contains(&node.0) {
                    contact.last_report = Some(now);
                }
            }
            if let Some(decision) = self.policy.poll(&self.peers, now) {
                let to =
                    if let Decision::Transfer { to, .. } = decision { to } else { self.peers.node };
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
    cluster.peers.limits.idle = idle;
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
    cluster.peer(3).queried_by = [NodeId(2)].into();
    assert_eq!(cluster.run(60_000).map(|(to, _)| to), Some(NodeId(3)));
}

#[test]
fn a_cut_between_the_leader_and_one_member_makes_the_third_lead() {
    let mut cluster = TestCluster::of(3);
    cluster.run(5000);
    (cluster.calling, cluster.answering) = ([3].into(), [3].into());
    assert_eq!(cluster.run(5000), None, "node 2 may be dead");
    cluster.peer(3).queried_by = [NodeId(2)].into();
    assert_eq!(cluster.run(900), None, "it may have just returned, and found node 3 first");
    assert_eq!(cluster.run(600).map(|(to, _)| to), Some(NodeId(3)));
}

#[test]
fn transfers_back_off_if_no_voter_is_reachable_by_all() {
    let mut cluster = TestCluster::of(3);
    cluster.calling = [3].into();
    cluster.peer(3).queried_by = [NodeId(2)].into();
    let mut moves = 0;
    let end = cluster.now_ms + 3_600_000;
    while cluster.now_ms < end {
        if cluster.run(600_000).is_some() {
            moves += 1;
            // The next leader was unreachable for other members, and transferred the leadership
            // back to node 1.
            cluster.peers.term += 2;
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
    cluster.peers.term += 2;
    assert_ne!(cluster.run(5000).expect("somebody").0, first.0);
}

#[test]
fn a_failed_member_causes_a_transfer_only_if_it_keeps_asking() {
    let mut cluster = TestCluster::of(3);
    cluster.peers.limits.idle = IDLE_INTERVAL;
    (cluster.calling, cluster.answering) = ([3].into(), [3].into());
    cluster.peer(2).failed_at = Some(BootNanos(1));
    cluster.peer(3).queried_by = [NodeId(2)].into();
    assert_eq!(cluster.run(3000), None, "one query is reported for this long");
    assert!(!cluster.policy.avoids_leading(cluster.now()));
    assert_eq!(cluster.run(600).map(|(to, _)| to), Some(NodeId(3)));
}

#[test]
fn a_holder_passes_the_leadership_on_and_replaces_a_target_that_has_died() {
    let mut cluster = TestCluster::of(3);
    cluster.peer(1).standing.leases = 1;
    cluster.peer(2).is_last_resort = true;
    cluster.peers.is_moving = Some(true);
    assert_eq!(cluster.run(5000), None);
    cluster.peers.is_moving = Some(false);
    cluster.peer(3).standing.is_connected = false;
    assert_eq!(cluster.run(5000), None);
    cluster.peer(3).standing.is_connected = true;
    assert_eq!(cluster.run(5000), Some((NodeId(3), STEP)));
    assert_eq!(cluster.run(5000), Some((NodeId(2), 600)));
    assert_eq!(cluster.run(5000), None, "openraft's timeout takes over");
}

#[test]
fn a_stop_passes_over_an_unfit_member() {
    let faults: [fn(&mut Peer); 6] = [
        |peer| peer.is_silent = true,
        |peer| peer.is_stopping = true,
        |peer| peer.is_being_demoted = true,
        |peer| peer.is_last_resort = true,
        |peer| peer.standing.is_connected = false,
        |peer| peer.standing.is_ready = false,
    ];
    for fault in faults {
        let mut cluster = TestCluster::of(3);
        cluster.peer(3).standing.leases = 9;
        fault(cluster.peer(2));
        let (why, now) = (Reason::Stopping, cluster.now());
        let decision = cluster.policy.handle_reason(why, &cluster.peers, now);
        assert_eq!(decision, Some(Decision::Transfer { to: NodeId(3), why }));
    }
}

#[test]
fn a_stalled_log_goes_to_the_voter_that_has_most_of_it() {
    let mut cluster = TestCluster::of(3);
    (cluster.peer(2).stored, cluster.peer(3).stored) = (Some(7), Some(8));
    cluster.peers.is_log_stalled = true;
    cluster.answering.clear();
    assert_eq!(cluster.run(5000), None, "their disks stall too");
    cluster.answering = [2, 3].into();
    assert_eq!(cluster.run(5000), Some((NodeId(3), STEP)));
}

#[test]
fn a_leader_that_stalls_passes_the_leadership_only_to_a_member_that_does_not() {
    let mut cluster = TestCluster::of(3);
    (cluster.peer(2).stalls, cluster.peer(3).stalls) = (1, 3);
    assert_eq!(cluster.keeps_stalling(), None);
    cluster.peer(3).stalls = 0;
    assert_eq!(cluster.keeps_stalling(), Some(NodeId(3)));
}

#[test]
fn a_slow_member_gets_no_leadership_for_its_few_leases_until_its_stalls_are_old() {
    let (mut cluster, mut slow) = (TestCluster::of(2), Policy::default());
    cluster.peer(1).standing.leases = 1;
    (0..9).for_each(|_| slow.handle_stall(cluster.now()));
    for expected in [None, Some((NodeId(2), STEP))] {
        cluster.peer(2).stalls = slow.recent_stalls(cluster.now());
        assert_eq!(cluster.run(30_000), expected);
    }
}

#[test]
fn a_leader_without_a_vote_passes_the_leadership_on_once_a_voter_has_caught_up() {
    let mut cluster = TestCluster::of(2);
    cluster.peers.voter_sets = vec![[NodeId(2)].into()];
    cluster.peer(2).standing = Standing { is_connected: true, is_ready: false, leases: 1 };
    assert_eq!(cluster.run(5000), None);
    cluster.peer(2).standing.is_ready = true;
    assert_eq!(cluster.run(5000), Some((NodeId(2), STEP)));
}

#[test]
fn the_voters_take_turns_to_replace_a_failed_leader() {
    for (node, after_ms) in [(NodeId(2), STEP), (NodeId(3), STEP + 300)] {
        let mut cluster = TestCluster::of(3);
        cluster.peers.node = node;
        assert_eq!(cluster.run(5000), None);
        cluster.peer(1).failed_at = Some(cluster.now());
        assert_eq!(cluster.run(5000), Some((node, after_ms)));
        assert_eq!(cluster.run(5000), None, "once in a term");
    }
}

#[test]
fn pre_votes_back_off_while_elections_fail() {
    let TestCluster { mut policy, peers, .. } = TestCluster::of(3);
    let mut vote = Vote { term: 1, is_elected: false };
    let mut asks = |second: &u64| {
        let now = BootNanos(second * 1_000_000_000);
        let asks = policy.poll_without_leader(&peers, vote, TTL, now).is_some();
        vote.term += u64::from(asks);
        asks
    };
    assert_eq!(Vec::from_iter((0..80).filter(&mut asks)), [0, 3, 9, 21, 45, 77]);
}

#[test]
fn the_limits_are_in_order_for_every_profile() {
    for profile in Profile::ALL {
        let Timing { ttl, election_max, renew_interval, .. } =
            Timing::profile(profile).for_control();
        for idle in [Duration::ZERO, IDLE_INTERVAL] {
            let limits = Limits { ttl, idle, election_max, syncs: Duration::ZERO };
            assert!(renew_interval < ttl / 2, "{profile}: a poll would count as a stall");
            assert!(
                limits.recent() + idle < limits.report_gap(),
                "{profile}: the dead would seem to reply"
            );
            assert!(limits.transfer() < ttl * 2, "{profile}: a dead target would stop the log");
        }
    }
}
