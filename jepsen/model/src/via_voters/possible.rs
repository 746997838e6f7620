//! Lists the actions that are enabled in a state, and proposes the entries that are due.

use leasehold_raft_core::lease::HolderLease;

use super::cluster::Cluster;
use super::log::{Condition, Name};
use super::node::Node;
use super::steps::{Action, Voters};
use super::{Fault, Run};

impl Run<'_> {
    pub(super) fn possible(self, cluster: &Cluster, actions: &mut Vec<Action>) {
        if cluster.is_over {
            return;
        }
        // Until a renewal is sent or a wait begins, all ticks are alike.
        let time_matters =
            cluster.renewals > 0 || cluster.nodes.iter().any(|node| node.is_waiting());
        if time_matters && cluster.tick < self.bounds.horizon {
            actions.push(Action::Tick);
        }
        if self.scope.has_slow_network {
            actions.extend(cluster.network.iter().copied().map(Action::Deliver));
        }
        for node in cluster.nodes.iter().filter(|node| node.is_running) {
            let later = node.applied + 1..=cluster.committed();
            actions.extend(later.map(|position| Action::Apply(node.name, position)));
            if self.log.view(0, node.name).is_some() {
                self.possible_for_director(cluster, node, actions);
            }
        }
        for (entry, condition) in self.log.conditions.iter().enumerate() {
            if !cluster.is_proposed(entry) {
                self.possible_for_entry(cluster, entry, condition, actions);
            }
        }
    }

    fn possible_for_director(self, cluster: &Cluster, node: &Node, actions: &mut Vec<Action>) {
        let name = node.name;
        let has_news = self.log.view(node.applied, name) != self.log.view(node.acted, name);
        let is_hasty = self.has(Fault::ActOnUncleared)
            || self.has(Fault::OnlyGrantsWait)
            || (self.has(Fault::WinnerSkipsWait) && node.stand_in().is_some());
        if has_news && (node.may_act(self) || is_hasty) {
            actions.push(Action::Act(name));
        }
        if node.programmed < node.acted {
            actions.push(Action::Program(name));
        }
        actions.extend(self.possible_wins(cluster, node));
        let may_renew =
            cluster.renewals < self.bounds.renewals && self.log.takes_from(name, node.programmed);
        if node.renewals.is_none() {
            if may_renew && !self.log.states[cluster.committed()].renews_with_voters() {
                actions.push(Action::RenewWithLeader(name));
            }
            return;
        }
        if may_renew && self.scope.has_slow_network {
            actions.push(Action::Send(name));
        } else if may_renew {
            let subsets = self.other_voters(node).subsets();
            actions.extend(subsets.map(|reached| Action::Renew(name, reached)));
        }
        let may_open =
            |lease: HolderLease| Some(lease.group) == node.group(self) && !lease.surrendered;
        let has_rival = cluster.nodes.iter().any(|other| other.answers(self));
        // With no rival, an opening shows only that the whole log can be reached.
        let matters = has_rival || node.applied == self.log.items.len();
        if matters && !node.answers(self) && node.holder.0.leases().any(may_open) {
            actions.push(Action::Open(name));
        }
    }

    /// The actions that meet the condition of an entry.
    fn possible_for_entry(
        self,
        cluster: &Cluster,
        entry: usize,
        condition: &Condition,
        actions: &mut Vec<Action>,
    ) {
        match *condition {
            Condition::Released(name, group, epoch) => {
                let node = cluster.node(name);
                let is_it = |lease: HolderLease| (lease.group, lease.epoch) == (group, epoch);
                if node.is_running && node.holder.0.leases().any(is_it) {
                    actions.push(Action::Surrender { name, group, entry });
                    actions.extend(self.scope.has_guards.then_some(Action::Guard { name, entry }));
                }
            }
            Condition::Restarted(name, incarnation) => {
                if cluster.node(name).incarnation + 1 == incarnation {
                    actions.push(Action::Restart(name));
                }
            }
            Condition::Switched => actions.push(Action::Switch { entry }),
            Condition::None
            | Condition::Programmed(_)
            | Condition::VotersSettled(_)
            | Condition::TimingSettled(_) => {}
        }
    }

    /// Proposes each entry whose condition is met.
    pub(super) fn propose(self, cluster: &mut Cluster) {
        for (entry, condition) in self.log.conditions.iter().enumerate() {
            if !cluster.is_proposed(entry) && self.is_met(cluster, condition) {
                cluster.proposed |= 1 << entry;
            }
        }
    }

    fn is_met(self, cluster: &Cluster, condition: &Condition) -> bool {
        let mut nodes = cluster.nodes.iter().filter(|node| node.is_running);
        let is_settled = |node: &Node| node.state(self).rules_are_settled(node.clearance().cleared);
        match condition {
            Condition::None => true,
            Condition::Released(..) | Condition::Switched => false,
            Condition::Restarted(name, incarnation) => {
                cluster.node(*name).incarnation >= *incarnation
            }
            Condition::Programmed(reports) => reports.iter().all(|(holder, index)| {
                let reflects = |node: &Node| self.log.states[node.programmed].applied >= *index;
                nodes.clone().any(|node| node.name.id() == *holder && reflects(node))
            }),
            Condition::VotersSettled(position) => {
                let is_joint = self.log.states[*position].voters.len() > 1;
                self.has(Fault::HastyVoterChange)
                    || (self.has(Fault::HastyJointEnd) && is_joint)
                    || nodes.any(|node| node.applied >= *position && is_settled(node))
            }
            Condition::TimingSettled(index) => {
                let is_latest =
                    |node: &Node| node.state(self).retimed.is_some_and(|last| last.index == *index);
                self.has(Fault::HastyShortened)
                    || nodes.any(|node| is_latest(node) && is_settled(node))
            }
        }
    }

    /// The other nodes that get the renewals of `node`.
    pub(super) fn other_voters(self, node: &Node) -> Voters {
        let sets = &node.state(self).voters;
        let votes = |name: &Name| sets.iter().any(|voters| voters.contains(&name.id()));
        self.log.names().filter(votes).filter(|name| *name != node.name).collect()
    }
}
