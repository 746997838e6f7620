//! The faults and checks of `--members`: clean stops, wipes and rollbacks under a dynamic quorum.
//! docs/simulation.md has the rule for when a host may lose its data.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::NodeId;
use leasehold_raft::node::RaftNode;
use serde_json::json;

use super::{Phase, SECOND, Simulation, TICK};
use crate::daemon::changes;
use crate::host::{Host, VmSnapshot};
use crate::nemesis::Fault;
use crate::plant::Plant;

/// How long a host stays off while the others can't do without its data. It then starts with them.
const LOSS_WITHIN_MS: u64 = 4_000;

#[derive(Default)]
pub(super) struct MemberFaults {
    /// Each host's snapshots since it last joined.
    snapshots: BTreeMap<usize, Vec<VmSnapshot>>,
    loss: Option<Loss>,
}

/// A host that is about to lose its data.
#[derive(Clone, Copy)]
struct Loss {
    host: usize,
    is_wipe: bool,
    off_since: Option<u64>,
}

impl Simulation {
    /// Schedules the first starts. Faults begin before the cluster exists.
    pub(super) fn start_empty_hosts(&mut self) {
        for host in &mut self.hosts {
            host.starts_at = Some(self.random.in_range(0, 3 * SECOND));
        }
        self.phase = Phase::Chaos { until: self.random.in_range(3, 10) * SECOND, next: 0 };
    }

    pub(super) fn inject_among_members(&mut self) {
        let host = self.random.below(self.hosts.len());
        let fault = match self.random.below(16) {
            0..=3 if self.members.loss.is_none() => return self.begin_loss(host),
            4 | 5 => {
                let count = 1 + self.random.below(self.hosts.len());
                for nth in 0..count {
                    self.stop_cleanly((host + nth) % self.hosts.len());
                }
                return;
            }
            0..=7 => Fault::Configure { host },
            8 => Fault::HealNetwork,
            _ => self.bounds.draw(&mut self.random),
        };
        // The leader's own loop moves the votes, and the limits of this mode assume one ttl.
        if !matches!(fault, Fault::Vote { .. } | Fault::Retime { .. }) {
            self.inject(fault);
        }
    }

    fn stop_cleanly(&mut self, host: usize) {
        self.faults += 1;
        self.site.world.lock().note(host, "stopping", &json!(null));
        if self.hosts[host].raft().is_some() {
            self.hosts[host].signal_stop();
        } else {
            self.kill(host, 1_000, false);
        }
    }

    fn begin_loss(&mut self, host: usize) {
        if self.hosts[host].node().is_none() {
            return;
        }
        let needs_wipes = self.settings.plant == Some(Plant::UnreachableCountsAsEmpty);
        let is_wipe =
            self.random.one_in(3) || !self.members.snapshots.contains_key(&host) || needs_wipes;
        self.members.loss = Some(Loss { host, is_wipe, off_since: None });
        if self.random.one_in(2) {
            self.stop_cleanly(host);
        } else {
            self.inject(Fault::CutPower { host, down: LOSS_WITHIN_MS });
        }
    }

    /// Takes snapshots, advances a pending loss, and checks the acknowledged changes.
    pub(super) fn follow_members(&mut self) {
        let host = self.random.below(self.hosts.len());
        if self.random.one_in(10)
            && let Some(snapshot) = self.hosts[host].snapshot()
        {
            self.members.snapshots.entry(host).or_default().push(snapshot);
        }
        self.members.loss = self.members.loss.and_then(|loss| self.follow_loss(loss));
        let (number, revision) = self.last_acknowledged();
        for host in &self.hosts {
            let Some(raft) = host.raft() else { continue };
            let state = raft.state().borrow().clone();
            if state.applied >= revision && changes(&state) < number {
                let why = format!("host {} has lost the acknowledged change {number}", host.index);
                self.site.world.lock().report_violation(why);
            }
        }
    }

    /// The number and the revision of the last acknowledged change.
    fn last_acknowledged(&self) -> (u64, u64) {
        let ledger = self.site.ledger();
        ledger.acknowledged.last_key_value().map_or((0, 0), |(number, at)| (*number, *at))
    }

    /// Returns the loss if it is still pending.
    fn follow_loss(&mut self, loss: Loss) -> Option<Loss> {
        match (self.hosts[loss.host].runs(), loss.off_since) {
            (true, _) => self.hosts[loss.host].is_stopping().then_some(loss),
            (false, None) => {
                self.cut_power(loss.host, LOSS_WITHIN_MS);
                Some(Loss { off_since: Some(self.now), ..loss })
            }
            // After a ttl, none of the host's votes and acknowledgements is still under way.
            (false, Some(since))
                if self.now - since > self.bounds.ttl_ms * TICK && self.is_survivable(loss) =>
            {
                self.lose_data(loss);
                None
            }
            (false, Some(_)) => Some(loss),
        }
    }

    fn leader(&self) -> Option<RaftNode> {
        let all = self.hosts.iter().filter_map(Host::raft);
        let leaders = all.filter(|raft| raft.leadership().borrow().is_leader);
        leaders.max_by_key(|raft| raft.status().term)
    }

    /// The running members that are in the leader's term, and have applied its whole log.
    fn up_to_date(&self, leader: &RaftNode) -> BTreeSet<NodeId> {
        let led = leader.status();
        let awake = self.hosts.iter().filter(|host| !host.is_frozen(self.now));
        let is_up_to_date = |raft: &RaftNode| {
            let own = raft.status();
            (own.term, own.applied) == (led.term, led.last_log)
        };
        awake.filter_map(Host::raft).filter(is_up_to_date).map(|raft| raft.node()).collect()
    }

    fn is_survivable(&self, loss: Loss) -> bool {
        let Some(leader) = self.leader() else { return false };
        let others = self.up_to_date(&leader);
        let has_majority = |voters: &BTreeSet<NodeId>| (voters & &others).len() > voters.len() / 2;
        others.contains(&leader.node())
            && leader.members().voter_sets.iter().all(has_majority)
            && (loss.is_wipe || others.len() == self.hosts.len() - 1)
    }

    fn lose_data(&mut self, Loss { host, is_wipe, .. }: Loss) {
        if is_wipe {
            self.members.snapshots.remove(&host);
        }
        let snapshot =
            self.members.snapshots.get(&host).map(|all| &all[self.random.below(all.len())]);
        let votes_alone = snapshot.is_some_and(|snapshot| snapshot.votes_alone);
        if votes_alone && self.hosts.iter().any(Host::is_stopping) {
            return;
        }
        self.hosts[host].restore(snapshot);
        self.hosts[host].starts_at = Some(self.now + self.random.in_range(1, 500) * TICK);
        let what = if is_wipe { "wiped" } else { "rolled_back" };
        let data = snapshot.map(
            |old| json!({"applied": old.applied, "nodes": old.nodes, "votes_alone": votes_alone}),
        );
        self.site.world.lock().note(host, what, &json!(data));
        if votes_alone {
            // Only a peer can tell this host that it is no longer a quorum by itself.
            self.heal();
            self.phase = Phase::Healing { since: self.now, asked: 0 };
        } else if matches!(self.phase, Phase::Chaos { .. }) && self.random.one_in(3) {
            self.inject(Fault::Isolate { host, inward: true, outward: true });
        }
    }

    /// What the members still lack after a heal.
    pub(super) fn unsettled(&self) -> Option<String> {
        if !self.settings.tests_members {
            return None;
        }
        let Some(leader) = self.leader() else { return Some("there is no leader".to_owned()) };
        let (state, up_to_date) = (leader.state().borrow().clone(), self.up_to_date(&leader));
        let is_back = |host: &Host| {
            let node = host.node().filter(|node| up_to_date.contains(node) && !host.is_stopping());
            node.is_some_and(|node| state.has_start(node, host.life().1))
        };
        if let Some(host) = self.hosts.iter().find(|host| !is_back(host)) {
            return Some(format!("host {} is not a member with the whole log", host.index));
        }
        let (number, _) = self.last_acknowledged();
        if changes(&state) < number {
            return Some(format!("the acknowledged change {number} is lost"));
        }
        let wanted = if self.hosts.len() == 2 { 1 } else { self.hosts.len() };
        let is_right =
            |voters: &BTreeSet<_>| voters.len() == wanted && voters.is_subset(&up_to_date);
        (!state.voters.iter().all(is_right)).then(|| format!("the voters are {:?}", state.voters))
    }
}
