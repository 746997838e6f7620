//! Tests addresses in a cloud. Each round gives the provider one kind of fault, and moves the
//! instances until that fault has struck. Then each address must come to its holder.

use leasehold_model::{Code, Severity};
use serde_json::json;

use super::healing::address;
use super::{Checked, SECOND, Simulation, TICK};
use crate::cloud::{CloudFault, INSTANCES};
use crate::daemon::OperatorRequest;
use crate::nemesis::Fault;

/// The bound: a late or lost call of 8 s, a Hetzner holder's 15 s between reads, and the repair.
const ATTACHED_WITHIN: u64 = 30 * SECOND;
/// The same while the provider's fault lasts.
const ATTACHED_UNDER_FAULT_WITHIN: u64 = 60 * SECOND;
const STEADY_FOR: u64 = 3 * SECOND;

/// A round fails if its fault has not struck after this many moves.
const MOVES_MAX: usize = 100;

impl Simulation {
    pub(super) fn test_cloud(&mut self) -> Checked {
        self.require_addresses(ATTACHED_WITHIN, "after the start")?;
        let mut faults = CloudFault::ALL;
        loop {
            faults.into_iter().try_for_each(|fault| self.cloud_round(fault))?;
            if self.now >= self.settings.span {
                return Ok(());
            }
            self.random.shuffle(&mut faults);
        }
    }

    fn cloud_round(&mut self, fault: CloudFault) -> Checked {
        let directors = self.settings.shape.directors;
        let is_mild = matches!(fault, CloudFault::Stale | CloudFault::Throttled);
        let hits_all = is_mild || (fault != CloudFault::Late && self.random.one_in(3));
        let spared = (!hits_all).then(|| self.random.below(directors));
        // A director that failed in an earlier round ranks lower for a while.
        let can_serve = is_mild
            || (fault != CloudFault::Late && spared.is_some_and(|host| self.is_trusted(host)));
        let hit = (0..directors).filter(|host| Some(*host) != spared);
        self.site.world.lock().provider().faults = hit.map(|host| (host, fault)).collect();
        let round = format!("{fault:?}, sparing {spared:?}");
        self.site.world.lock().note(0, "fault", &json!(round));

        let strikes = |this: &Self| this.site.world.lock().tally.get(fault.event()).copied();
        let (before, mut moves) = (strikes(self), 0);
        while moves < 2 || strikes(self) == before {
            if moves == MOVES_MAX {
                return self.fail(format!("no call met the fault {round}"));
            }
            self.disturb_a_holder()?;
            moves += 1;
        }
        self.heal();
        if is_mild && !self.settings.shape.is_pair() {
            // Otherwise the instance could simply return to its address.
            let owner = self.site.world.lock().provider().addresses[0].owner_at(self.now);
            owner.into_iter().for_each(|host| self.power_off(host));
        }
        if can_serve && fault != CloudFault::Lost {
            self.require_addresses(ATTACHED_UNDER_FAULT_WITHIN, &format!("during {round}"))?;
        }
        self.heal();
        self.site.world.lock().provider().faults.clear();
        self.require_addresses(ATTACHED_WITHIN, &format!("after {round}"))
    }

    fn disturb_a_holder(&mut self) -> Checked {
        let vip = address(self.random.pick(&INSTANCES).1);
        let host = self.site.world.lock().answerers(vip).pop().unwrap_or(0);
        let span = self.random.in_range(1_000, 4_000);
        match self.random.below(6) {
            0 => self.inject(Fault::KillDaemon { host, down: span }),
            1 => self.inject(Fault::CutPower { host, down: span }),
            2 => self.inject(Fault::Stop { host, span, guard_too: true }),
            3 => self.inject(Fault::Isolate { host, inward: true, outward: true }),
            _ => self.hosts[host].submit(OperatorRequest::Drain(host, true)),
        }
        self.wait(span * TICK)?;
        self.site.network.heal();
        self.drain_for(None);
        self.wait(SECOND)
    }

    fn require_addresses(&mut self, limit: u64, when: &str) -> Checked {
        let (since, mut last_outage) = (self.now, self.now);
        while self.now - last_outage < STEADY_FOR {
            if (self.now - since).is_multiple_of(SECOND) {
                self.hosts[0].submit(OperatorRequest::RestoreAddress);
                self.drain_for(None);
            }
            self.wait(10 * TICK)?;
            let Some(nth) = (0..INSTANCES.len()).find(|nth| !self.is_at_holder(*nth)) else {
                continue;
            };
            last_outage = self.now;
            if last_outage - since > limit {
                let (name, seconds) = (INSTANCES[nth].0, limit / SECOND);
                return self.fail(format!("{name} lacks its address for {seconds} s {when}"));
            }
        }
        (self.heals, self.longest_heal) =
            (self.heals + 1, self.longest_heal.max(last_outage - since));
        Ok(())
    }

    /// Whether the holder has the address and knows it, and no call will take it away.
    fn is_at_holder(&self, nth: usize) -> bool {
        let mut world = self.site.world.lock();
        let Some(holder) = world.answerers(address(INSTANCES[nth].1)).pop() else { return false };
        let (leases, address) = (world.leases_of(holder), &world.provider().addresses[nth]);
        let status = address.reports.get(&holder).map(|(status, _)| *status).unwrap_or_default();
        address.owner_at(self.now) == Some(holder)
            && address.owners.range(self.now..).all(|(_, owner)| *owner == holder)
            && leases.iter().any(|(_, epoch)| status.confirms(*epoch))
    }

    fn is_trusted(&self, host: usize) -> bool {
        let mut world = self.site.world.lock();
        let all = world.provider().addresses.iter();
        let mut conditions = all.filter_map(|address| address.reports.get(&host)?.1.as_ref());
        conditions
            .all(|found| found.severity < Severity::Suspect || found.code == Code::CloudRecovered)
    }
}
