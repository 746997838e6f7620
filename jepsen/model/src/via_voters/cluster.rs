//! The model's state, and the properties that every state must satisfy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use leasehold_raft_core::lease::{Promise, RenewalId};
use leasehold_raft_core::model::NodeId;

use super::Run;
use super::clock::{LONG, LONG_AGO, SHORT};
use super::log::{DIRECTORS, Item, NAMES, Name};
use super::node::Node;

/// The state of the whole cluster at one instant.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Cluster {
    /// Which of the scope's logs this run has.
    pub(super) log: usize,
    /// The true time.
    pub(super) tick: u64,
    /// A bit for each entry whose condition has been met. A proposal may commit at any later time.
    pub(super) proposed: u32,
    pub(super) nodes: Vec<Arc<Node>>,
    /// In a slow network a message stays here after its delivery, so it can be repeated.
    pub(super) network: BTreeSet<Message>,
    /// The arbiter's winner for each of the log's spares that has one.
    pub(super) winners: BTreeMap<usize, Name>,
    /// How many renewals were sent.
    pub(super) renewals: u8,
    pub(super) is_over: bool,
    pub(super) history: History,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Message {
    Renewal { from: Name, to: Name, id: RenewalId },
    Promise { from: Name, to: Name, promise: Promise },
}

/// Facts that only the properties read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// For each director and each node, the last tick at which the node made it a promise.
    pub(super) promised: [[Option<u8>; NAMES.len()]; DIRECTORS.len()],
    /// For each director, the last tick at which a leader approved its renewal.
    pub(super) approved: [Option<u8>; DIRECTORS.len()],
    pub(super) has_a_answered: bool,
}

impl Cluster {
    pub(super) fn node(&self, name: Name) -> &Node {
        &self.nodes[name as usize]
    }

    pub(super) fn node_mut(&mut self, name: Name) -> &mut Node {
        Arc::make_mut(&mut self.nodes[name as usize])
    }

    /// The position up to which the log is committed.
    pub(super) fn committed(&self) -> usize {
        self.proposed.trailing_ones() as usize
    }

    pub(super) fn is_proposed(&self, entry: usize) -> bool {
        self.proposed & (1 << entry) != 0
    }
}

impl Run<'_> {
    /// The initial state: all daemons started long ago, and no fence is open.
    pub(super) fn initial(self, log: usize) -> Cluster {
        let nodes = self.log.names().map(|name| Arc::new(Node::new(self, name, 0, LONG_AGO)));
        let mut cluster = Cluster {
            log,
            tick: 0,
            proposed: 0,
            nodes: nodes.collect(),
            network: BTreeSet::new(),
            winners: BTreeMap::new(),
            renewals: 0,
            is_over: false,
            history: History::default(),
        };
        self.run_timers(&mut cluster);
        self.spread_clearances(&mut cluster);
        self.propose(&mut cluster);
        cluster
    }

    /// Both directors may answer only if both do so under a share.
    pub(super) fn one_answerer(self, cluster: &Cluster) -> bool {
        let nodes = DIRECTORS.map(|name| cluster.node(name));
        let has_share = |node: &&Node| {
            self.log.view(node.programmed, node.name).is_some_and(|view| view.is_shared)
        };
        !nodes.iter().all(|node| node.answers(self)) || nodes.iter().all(has_share)
    }

    /// Checks that a director's fence is open only within a ttl of promises by a quorum, or of a
    /// leader's approval. The voters may be those of any state that the director has applied.
    /// Its own promise counts again for each spare that the arbiter has awarded to it.
    pub(super) fn has_quorums(self, cluster: &Cluster) -> bool {
        let is_long = self.log.start.ttl == LONG || self.log.items.contains(&Item::Retime(LONG));
        let ttl = if is_long { LONG } else { SHORT };
        let is_recent = |at: Option<u8>| at.is_some_and(|at| cluster.tick <= u64::from(at) + ttl);
        DIRECTORS.into_iter().all(|name| {
            let promised = cluster.history.promised[name as usize];
            let recent = NAMES.into_iter().filter(|voter| is_recent(promised[*voter as usize]));
            let won = cluster
                .winners
                .iter()
                .filter(|(_, winner)| **winner == name && is_recent(promised[name as usize]));
            let recent = recent.map(Name::id).chain(won.map(|(spare, _)| self.log.spares[*spare]));
            let has_majority = |voters: &BTreeSet<NodeId>| {
                2 * recent.clone().filter(|voter| voters.contains(voter)).count() > voters.len()
            };
            let node = cluster.node(name);
            let states = &self.log.states[..=node.applied];
            node.fence.is_empty()
                || is_recent(cluster.history.approved[name as usize])
                || states.iter().any(|state| state.voters.iter().all(has_majority))
        })
    }

    /// Whether A has answered, and a director that has applied the whole log answers under a lease
    /// that did not cover the address at first.
    pub(super) fn changed_hands(self, cluster: &Cluster) -> bool {
        let is_new_holder = |name| {
            let node = cluster.node(name);
            node.applied == self.log.items.len()
                && node.answers(self)
                && self.log.lease(node.programmed, name) != self.log.lease(0, name)
        };
        cluster.history.has_a_answered && DIRECTORS.into_iter().any(is_new_holder)
    }
}
