//! Decides which VIPs of other members this member tries as a client, and what it reports.
//!
//! A VIP gets its instance's `client_check`, or else a ping. The work of a round is bounded. Most
//! faults hit all VIPs of a holder in a network, so the first of those is a *sample*, which is pinged
//! often. The others take turns. A VIP whose last probe has no answer yet is tried in every round.
//! All members choose the same samples, so they report the same VIPs, and the leader can compare.

mod target;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{Check, ClientFailure, ClientView, Network, NodeId, Role};
use leasehold_raft_core::state::State;

use crate::lease::renewals::Liveness;
use crate::placement::networks;
use target::Target;

/// How many checks, samples and other VIPs a round tries in turn.
const CHECKS_PER_ROUND: usize = 32;
const SAMPLES_PER_ROUND: usize = 3;
const OTHERS_PER_ROUND: usize = 1;

/// The most VIPs whose unanswered pings are followed up. Each may cause an ARP request a second.
const UNANSWERED_MAX: usize = 4;

/// One try of a VIP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    pub vip: IpAddr,
    /// The VIP's interface on this member. `None` on a witness.
    pub interface: Option<String>,
    /// `None` for a ping.
    pub check: Option<Arc<(SocketAddr, Check)>>,
    round: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Passed,
    Failed(ClientFailure),
    /// The pace left no room for the probe.
    Postponed,
    /// This member can't be a client of the VIP, as when it has no route or has the address itself.
    Impossible,
}

#[derive(Debug, Default)]
pub struct ClientProbes {
    state: Arc<State>,
    /// The members whose VIPs are tried.
    holders: BTreeSet<NodeId>,
    is_witness: bool,
    ttl: Duration,
    round: u32,
    /// Also the VIPs that are not tried now, to remember whether they have ever answered.
    targets: BTreeMap<IpAddr, Target>,
    checks: Rotation,
    samples: Rotation,
    others: Rotation,
    /// The VIPs with unanswered pings, the most telling first.
    unanswered: Vec<IpAddr>,
    pinged: BTreeSet<Network>,
}

/// VIPs that take turns.
#[derive(Debug, Default)]
struct Rotation {
    vips: BTreeSet<IpAddr>,
    last: Option<IpAddr>,
}

impl Rotation {
    fn take(&mut self, count: usize) -> Vec<IpAddr> {
        let rest = self.vips.range((self.last.map_or(Unbounded, Excluded), Unbounded));
        let next: Vec<_> =
            rest.chain(&self.vips).take(count.min(self.vips.len())).copied().collect();
        self.last = next.last().copied();
        next
    }
}

impl ClientProbes {
    pub fn handle_ttl(&mut self, ttl: Duration) {
        self.ttl = ttl;
    }

    /// Begins a round on the member `node`, and returns the probes to send.
    pub fn handle_round(
        &mut self,
        node: NodeId,
        state: &Arc<State>,
        liveness: &Liveness,
    ) -> Vec<Probe> {
        // A holder that can't renew has closed its fence, and may reopen it under the same lease.
        let renews = |other: &NodeId| {
            *other != node && liveness.has_quorum && !liveness.failed.contains_key(other)
        };
        let holders = state.members.keys().copied().filter(renews).collect();
        let before = std::mem::replace(&mut self.state, state.clone());
        let has_same_targets = Arc::ptr_eq(state, &before)
            || (Arc::ptr_eq(&state.config, &before.config)
                && state.leases == before.leases
                && state.members == before.members);
        if !has_same_targets || holders != self.holders {
            self.holders = holders;
            self.load_targets(node);
        }
        self.round += 1;
        self.limit_unanswered();
        let is_in_doubt = |vip: &&IpAddr| self.targets[vip].is_in_doubt(self.is_witness);
        let checks = self.checks.vips.iter().filter(is_in_doubt).take(CHECKS_PER_ROUND);
        let mut due: Vec<_> =
            checks.chain(self.unanswered.iter().filter(is_in_doubt)).copied().collect();
        let turns = match self.round.is_multiple_of(2) {
            true => {
                [self.checks.take(CHECKS_PER_ROUND), self.samples.take(SAMPLES_PER_ROUND)].concat()
            }
            false => self.others.take(OTHERS_PER_ROUND),
        };
        for vip in turns {
            if !due.contains(&vip) {
                due.push(vip);
            }
        }
        // A pace lets only the first few pass.
        due.sort_by_key(|vip| self.targets[vip].last_tried);
        let begin = |vip| self.targets.get_mut(&vip)?.begin_probe(vip, self.round);
        let probes: Vec<_> = due.into_iter().filter_map(begin).collect();
        self.unanswered
            .extend(probes.iter().filter(|probe| probe.check.is_none()).map(|probe| probe.vip));
        probes
    }

    pub fn handle_outcome(&mut self, probe: &Probe, outcome: Outcome) {
        let Some(target) = self.targets.get_mut(&probe.vip).filter(|target| target.awaits(probe))
        else {
            return;
        };
        if probe.check.is_none() && outcome == Outcome::Passed {
            self.pinged.insert(target.network);
        } else if probe.check.is_none() && outcome == Outcome::Impossible {
            self.pinged.remove(&target.network);
        }
        target.handle_outcome(probe.round, outcome, self.ttl);
    }

    #[must_use]
    pub fn view(&self) -> ClientView {
        let check = |vip: &IpAddr| Some((*vip, self.targets[vip].check_result(self.is_witness)?));
        let pings = |vip: &IpAddr| {
            let target =
                Some(&self.targets[vip]).filter(|target| self.pinged.contains(&target.network));
            Some((*vip, target?.unanswered_pings()?))
        };
        let checks: BTreeMap<_, _> = self.checks.vips.iter().filter_map(check).collect();
        ClientView {
            revision: (!checks.is_empty()).then_some(self.state.revision),
            checks,
            pinged: self.pinged.clone(),
            unanswered: self.unanswered.iter().take(UNANSWERED_MAX).filter_map(pings).collect(),
        }
    }

    fn limit_unanswered(&mut self) {
        let targets = &self.targets;
        self.unanswered.retain(|vip| {
            targets.get(vip).is_some_and(|target| target.check.is_none() && target.is_unanswered())
        });
        self.unanswered.sort_by_key(|vip| {
            (!targets[vip].has_answered, !self.samples.vips.contains(vip), *vip)
        });
        self.unanswered.dedup();
        for vip in self.unanswered.split_off(UNANSWERED_MAX.min(self.unanswered.len())) {
            self.targets.entry(vip).and_modify(|target| target.forget_results(self.round));
        }
    }

    fn load_targets(&mut self, node: NodeId) {
        let state = self.state.clone();
        let mut before = std::mem::take(&mut self.targets);
        for rotation in [&mut self.checks, &mut self.samples, &mut self.others] {
            rotation.vips.clear();
        }
        let Some(own) = state.members.get(&node) else { return };
        self.is_witness = own.role == Role::Witness;
        let mut sampled = BTreeSet::new();
        let mut all_networks = BTreeSet::new();
        for (_, _, instance, lease) in state.instances() {
            let holder = lease.holder.filter(|holder| self.holders.contains(holder));
            let check = instance.client_probe().map(Arc::new);
            for (interface, network, vip) in networks(instance, &own.name) {
                let check = check.clone().filter(|check| check.0.ip() == vip.address);
                if instance.zoned(vip).zone != 0 || !(instance.client_ping || check.is_some()) {
                    continue;
                }
                if let Some(holder) = holder {
                    let rotation = match check {
                        Some(_) => &mut self.checks,
                        None if sampled.insert((holder, network)) => &mut self.samples,
                        None => &mut self.others,
                    };
                    rotation.vips.insert(vip.address);
                }
                let target = Target::new((!self.is_witness).then_some(interface), network, check);
                let known = before.remove(&vip.address).filter(|known| known.is_same(&target));
                let mut target = known.unwrap_or(target);
                target.handle_lease(holder.map(|_| lease.epoch), self.round + 1);
                self.targets.insert(vip.address, target);
                all_networks.insert(network);
            }
        }
        self.pinged.retain(|network| all_networks.contains(network));
    }
}
