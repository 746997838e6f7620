//! Applies each action to the model's state.

use std::fmt;

use leasehold_raft_core::lease::{Clearance, RenewalId};
use leasehold_raft_core::model::GroupId;

use super::cluster::{Cluster, Message};
use super::log::{NAMES, Name};
use super::node::Node;
use super::{Fault, Run};

/// One event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Chooses one of the scope's logs, which the text describes.
    Begin(usize, String),
    /// The true time advances by one tick.
    Tick,
    /// The node applies the log up to this position.
    Apply(Name, usize),
    /// The director takes the leases and addresses of its newest state.
    Act(Name),
    /// The director's kernel catches up.
    Program(Name),
    /// The director renews. These voters reply at once, and the others get nothing.
    Renew(Name, Voters),
    /// The director renews, all voters reply at once, and the run ends.
    Open(Name),
    /// The director puts a renewal for each voter into the network.
    Send(Name),
    Deliver(Message),
    /// The director gives up the lease that `entry` releases.
    Surrender {
        name: Name,
        group: GroupId,
        entry: usize,
    },
    /// The guard ends the daemon, closes the fence, and asks for the release in `entry`.
    Guard {
        name: Name,
        entry: usize,
    },
    /// The daemon starts again, from the state that it had at the start of the run.
    Restart(Name),
    /// The arbiter has named the director for the spare with this number, and the win is used.
    Win(Name, usize),
    /// A leader approves the director's renewal under the old protocol.
    RenewWithLeader(Name),
    /// The leader proposes the switch from the old protocol.
    Switch {
        entry: usize,
    },
}

/// A set of nodes, with a bit for each.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Voters(u8);

impl Run<'_> {
    pub(super) fn step(self, cluster: &mut Cluster, action: &Action) {
        let tick = cluster.tick;
        let now = |name| self.clock(name, tick);
        let clearances = clearances(cluster);
        match *action {
            Action::Begin(..) => {}
            Action::Tick => {
                cluster.tick += 1;
                self.run_timers(cluster);
            }
            Action::Apply(name, position) => self.at(cluster, name, |node| {
                node.apply(self, position, now(name));
            }),
            Action::Act(name) => self.at(cluster, name, |node| node.act(self, now(name))),
            Action::Program(name) => self.at(cluster, name, |node| node.program(self)),
            Action::Renew(name, reached) => self.renew(cluster, name, reached),
            Action::Open(name) => {
                self.renew(cluster, name, self.other_voters(cluster.node(name)));
                cluster.is_over = true;
            }
            Action::Send(from) => {
                let id = self.renewal(cluster, from);
                let voters = self.other_voters(cluster.node(from)).names();
                cluster.network.extend(voters.map(|to| Message::Renewal { from, to, id }));
                self.renew(cluster, from, Voters(0));
            }
            Action::Deliver(message) => {
                let reply = self.deliver(cluster, message);
                cluster.network.extend(reply);
            }
            Action::Surrender { name, group, entry } => {
                self.at(cluster, name, |node| {
                    node.holder_mut().handle_surrender([group], now(name))
                });
                cluster.proposed |= 1 << entry;
            }
            Action::Guard { name, entry } => {
                self.guard(cluster.node_mut(name));
                cluster.proposed |= 1 << entry;
            }
            Action::Restart(name) => self.at(cluster, name, |node| {
                *node = Node::new(self, name, node.incarnation + 1, now(name));
            }),
            Action::Win(name, spare) => {
                cluster.winners.insert(spare, name);
                self.at(cluster, name, |node| node.handle_win(self.stand_in(name, spare)));
            }
            Action::RenewWithLeader(name) => {
                let state = &self.log.states[cluster.committed()];
                self.at(cluster, name, |node| node.renew_with_leader(state, now(name)));
                cluster.history.approved[name as usize] = u8::try_from(tick).ok();
                cluster.renewals += 1;
            }
            Action::Switch { entry } => cluster.proposed |= 1 << entry,
        }
        self.finish_step(cluster, action, clearances);
    }

    /// Does what follows from a step at once. `before` has the clearances before the step.
    fn finish_step(self, cluster: &mut Cluster, action: &Action, before: [Clearance; NAMES.len()]) {
        // A new state may have other voters, or lift the limit on `cleared`. A win adds a voter's wait.
        if let Action::Apply(name, _) | Action::Restart(name) | Action::Win(name, _) = *action {
            self.hear_all(cluster, name);
        }
        if clearances(cluster) != before {
            self.spread_clearances(cluster);
        }
        if !self.scope.has_slow_network {
            self.deliver_promises_that_count(cluster);
        }
        self.propose(cluster);
        cluster.history.has_a_answered |= cluster.node(Name::A).answers(self);
    }

    fn deliver_promises_that_count(self, cluster: &mut Cluster) {
        for message in cluster.network.clone() {
            if let Message::Promise { to, promise, .. } = message
                && promise.must_know <= cluster.node(to).state(self).applied
            {
                cluster.network.remove(&message);
                self.deliver(cluster, message);
            }
        }
    }

    pub(super) fn run_timers(self, cluster: &mut Cluster) {
        for name in self.log.names() {
            let now = self.clock(name, cluster.tick);
            self.at(cluster, name, |node| node.end_waits(now));
        }
    }

    /// Tells every node every clearance, until none changes.
    pub(super) fn spread_clearances(self, cluster: &mut Cluster) {
        loop {
            let before = clearances(cluster);
            self.log.names().for_each(|name| self.hear_all(cluster, name));
            if clearances(cluster) == before {
                return;
            }
        }
    }

    fn hear_all(self, cluster: &mut Cluster, to: Name) {
        let clearances = clearances(cluster);
        let node = cluster.node_mut(to);
        for from in self.log.names() {
            node.handle_clearance(self, from, clearances[from as usize]);
        }
    }

    /// Sends a renewal to the director itself and to `reached`, and delivers their promises.
    fn renew(self, cluster: &mut Cluster, from: Name, reached: Voters) {
        cluster.renewals = cluster.renewals.saturating_add(1);
        let id = self.renewal(cluster, from);
        for to in reached.names().chain([from]) {
            let reply = self.deliver(cluster, Message::Renewal { from, to, id });
            let Some(reply @ Message::Promise { promise, .. }) = reply else { continue };
            self.deliver(cluster, reply);
            if promise.must_know > cluster.node(from).state(self).applied {
                cluster.network.insert(reply);
            }
        }
    }

    fn renewal(self, cluster: &Cluster, from: Name) -> RenewalId {
        let incarnation = cluster.node(from).incarnation;
        RenewalId { incarnation, sent: self.clock(from, cluster.tick) }
    }

    /// Returns the reply, if any.
    fn deliver(self, cluster: &mut Cluster, message: Message) -> Option<Message> {
        let tick = cluster.tick;
        match message {
            Message::Renewal { from, to, id } => {
                let now = self.clock(to, tick);
                let promise = cluster.node_mut(to).handle_renewal(self, from, id, now)?;
                cluster.history.promised[from as usize][to as usize] = u8::try_from(tick).ok();
                Some(Message::Promise { from: to, to: from, promise })
            }
            Message::Promise { from, to, promise } => {
                let now = self.clock(to, tick);
                self.at(cluster, to, |node| node.handle_promise(self, from, promise, now));
                None
            }
        }
    }

    fn guard(self, node: &mut Node) {
        node.fence.clear();
        if !self.has(Fault::DaemonOutlivesGuard) {
            node.is_running = false;
            node.renewals = None;
        }
    }

    /// Lets a node handle an event, and then write its fence.
    fn at(self, cluster: &mut Cluster, name: Name, event: impl FnOnce(&mut Node)) {
        let now = self.clock(name, cluster.tick);
        let node = cluster.node_mut(name);
        event(node);
        node.extend_leases(self, now);
    }
}

fn clearances(cluster: &Cluster) -> [Clearance; NAMES.len()] {
    let of = |name| cluster.nodes.get(name as usize).map(|node| node.clearance());
    NAMES.map(|name| of(name).unwrap_or_default())
}

impl Voters {
    pub(super) fn subsets(self) -> impl Iterator<Item = Self> {
        (0..=self.0).filter(move |bits| bits & !self.0 == 0).map(Self)
    }

    fn names(self) -> impl Iterator<Item = Name> {
        NAMES.into_iter().filter(move |name| self.0 & (1 << *name as u8) != 0)
    }
}

impl FromIterator<Name> for Voters {
    fn from_iter<I: IntoIterator<Item = Name>>(names: I) -> Self {
        Self(names.into_iter().fold(0, |bits, name| bits | (1 << name as u8)))
    }
}

impl fmt::Debug for Voters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.names()).finish()
    }
}
