//! The random faults of `--members`: clean stops, wipes and rollbacks.
//! docs/contributors/simulation.md has the rule for when a host may lose its data.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::NodeId;
use leasehold_raft::node::RaftNode;
use serde_json::json;

use super::{Checked, Simulation, TICK};
use crate::daemon::changes;
use crate::host::{Backup, Host};
use crate::nemesis::Fault;
use crate::plant::Plant;

/// How long a host stays off while the others can't do without its data. It then starts with them.
const LOSS_WITHIN_MS: u64 = 4_000;

#[derive(Default)]
pub(super) struct MemberFaults {
    /// Each host's backups from the present history.
    pub(super) backups: BTreeMap<usize, Vec<Backup>>,
    /// The hosts that have lost data since the cluster was last whole.
    pub(super) lost: BTreeSet<usize>,
    /// Whether this round's faults have ended early.
    is_calm: bool,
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
    /// Injects faults for `least` to `most` seconds, with wipes and rollbacks among them.
    pub(super) fn inject_with_losses(&mut self, least: u64, most: u64) -> Checked {
        self.members.is_calm = false;
        self.repeat_for(least, most, |this| match this.random.below(4) {
            _ if this.members.is_calm => {}
            0 if this.members.loss.is_none() && !this.may_fork() => this.begin_loss(),
            _ => this.inject_among_members(),
        })?;
        self.wait_until(LOSS_WITHIN_MS * TICK, |this| this.members.loss.is_none())?;
        self.members.loss = None;
        Ok(())
    }

    pub(super) fn inject_among_members(&mut self) {
        let host = self.random.below(self.hosts.len());
        let fault = match self.random.below(12) {
            0 | 1 => {
                let count = 1 + self.random.below(self.hosts.len());
                for nth in 0..count {
                    self.stop_cleanly((host + nth) % self.hosts.len());
                }
                return;
            }
            2 | 3 => Fault::Configure { host },
            4 => Fault::HealNetwork,
            _ => self.bounds.draw(&mut self.random),
        };
        // The leader's own loop moves the votes, and the limits of this mode assume one ttl.
        if !matches!(fault, Fault::Vote { .. } | Fault::Retime { .. }) {
            self.inject(fault);
        }
    }

    pub(super) fn stop_cleanly(&mut self, host: usize) {
        self.faults += 1;
        self.site.world.lock().note(host, "stopping", &json!(null));
        if self.hosts[host].raft().is_some() {
            self.hosts[host].signal_stop();
        } else {
            self.kill(host, 1_000, false);
        }
    }

    fn begin_loss(&mut self) {
        let host = self.random.below(self.hosts.len());
        if self.hosts[host].node().is_none() {
            return;
        }
        let needs_wipes = self.settings.plant == Some(Plant::UnreachableCountsAsEmpty);
        let is_wipe = self.random.one_in(3) || self.own_backup(host).is_none() || needs_wipes;
        self.members.loss = Some(Loss { host, is_wipe, off_since: None });
        if self.random.one_in(2) {
            self.stop_cleanly(host);
        } else {
            self.inject(Fault::CutPower { host, down: LOSS_WITHIN_MS });
        }
    }

    /// A random backup of `host` that the logs still reach back to, so that they can be compared.
    fn draw_backup(&mut self, host: usize, suits: impl Fn(&Backup) -> bool) -> Option<Backup> {
        let first = self.hosts.iter().map(|host| host.disk.first_index()).max()?;
        let is_comparable = |backup: &&Backup| !backup.votes_alone || backup.state.applied >= first;
        let all = self.members.backups.get(&host)?.iter().filter(is_comparable);
        let all: Vec<_> = all.filter(|backup| suits(backup)).collect();
        (!all.is_empty()).then(|| self.random.pick(&all).clone())
    }

    /// A backup since `host` last joined.
    fn own_backup(&mut self, host: usize) -> Option<Backup> {
        let node = self.hosts[host].node()?;
        self.draw_backup(host, |backup| backup.identity.node == node)
    }

    /// A backup with a configuration. It may be that of a member that `host` has replaced.
    pub(super) fn any_backup(&mut self, host: usize) -> Option<Backup> {
        self.draw_backup(host, |Backup { state, identity, .. }| {
            changes(state) > 0 && state.members.contains_key(&identity.node)
        })
    }

    /// Makes backups, advances a pending loss, and checks the acknowledged changes.
    pub(super) fn follow_members(&mut self) {
        if self.may_fork() {
            return;
        }
        let host = self.random.below(self.hosts.len());
        if self.random.one_in(10)
            && let Some(backup) = self.hosts[host].backup()
        {
            self.members.backups.entry(host).or_default().push(backup);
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
            (false, Some(since)) if self.now - since > self.ttl() && self.is_survivable(loss) => {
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
            && leader.voter_sets().iter().all(has_majority)
            && (loss.is_wipe || others.len() == self.hosts.len() - 1)
    }

    fn lose_data(&mut self, Loss { host, is_wipe, .. }: Loss) {
        let backup = self.own_backup(host).filter(|_| !is_wipe);
        match &backup {
            Some(backup) => self.restore(host, backup, "rolled_back"),
            None => self.wipe(host),
        }
        self.members.lost.insert(host);
        self.power_on(host);
        if backup.is_some_and(|backup| backup.votes_alone) {
            // Only a peer can tell this host that it is no longer a quorum by itself. So it may fork
            // while faults last, but not on a whole network.
            if self.random.one_in(4) && !self.hosts.iter().any(Host::is_stopping) {
                self.members.is_calm = true;
                return self.heal();
            }
            self.allow_forks();
        }
        if self.random.one_in(3) {
            self.inject(Fault::Isolate { host, inward: true, outward: true });
        }
    }

    /// Describes an acknowledged change that no running host has.
    pub(super) fn lost_change(&self) -> Option<String> {
        let (number, _) = self.last_acknowledged();
        let is_kept = self.hosts.iter().any(|host| host.runs() && changes(&host.applied) >= number);
        (!is_kept && !self.may_fork()).then(|| format!("the acknowledged change {number} is lost"))
    }

    /// What the members still lack after a heal.
    pub(super) fn unsettled(&self) -> Option<String> {
        let Some(leader) = self.leader() else { return Some("there is no leader".to_owned()) };
        let (state, up_to_date) = (leader.state().borrow().clone(), self.up_to_date(&leader));
        let is_back = |host: &Host| {
            let node = host.node().filter(|node| up_to_date.contains(node) && !host.is_stopping());
            node.is_some_and(|node| state.has_start(node, host.life().1))
        };
        if let Some(host) = self.hosts.iter().find(|host| !is_back(host)) {
            return Some(format!("host {} is not a member with the whole log", host.index));
        }
        if let Some(member) = state.members.values().find(|member| !member.votes) {
            return Some(format!("{} is demoted", member.name));
        }
        let wanted = if self.settings.shape.is_pair() { 1 } else { self.hosts.len() };
        let is_right =
            |voters: &BTreeSet<_>| voters.len() == wanted && voters.is_subset(&up_to_date);
        let is_armed = self.settings.shape.is_pair() && state.is_armed();
        if !is_armed && !state.voters.iter().all(is_right) {
            return Some(format!("the voters are {:?}", state.voters));
        }
        self.lost_change()
    }
}
