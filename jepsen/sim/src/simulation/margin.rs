//! Takes the leader's view at its word: if it promises a margin, one more member fails, and clients
//! must be served. Conversely, a cluster without a fault must promise its margin.

use serde_json::json;

use super::healing::Handicap;
use super::{Checked, SECOND, Simulation, TICK};
use crate::daemon::OperatorRequest;
use crate::host::Host;
use crate::world::MachineFault;

/// A view counts as settled once it has made its promise for this long.
const SETTLED_AFTER: u64 = SECOND;
const READ_EVERY: u64 = 100 * TICK;

/// Long enough for a client check to fail, and long enough for it to become steady elsewhere.
const FAULT_AGES: [u64; 2] = [15 * SECOND, 80 * SECOND];

impl Simulation {
    pub(super) fn judge_margin(&mut self) -> Checked {
        // A plain pair has no margin.
        if self.settings.shape.is_pair() && !self.settings.shape.has_arbiter {
            return self.fail_if_promised(self.holder_of(1), "no fault");
        }
        self.require_promise()?;
        let director = self.random.below(self.settings.shape.directors);
        let fault = match self.random.below(5) {
            0 => return self.fail_twice(),
            1 => Handicap::DeadService(director),
            // No check could know of a closed port on a director that holds nothing.
            2 => Handicap::Machine(self.holder_of(1), MachineFault::DropsClients),
            3 => Handicap::Machine(director, MachineFault::LinkDown),
            _ => Handicap::Machine(director, MachineFault::ScriptFails("vital")),
        };
        self.faults += 1;
        self.impose(&fault);
        let age = self.random.pick(&FAULT_AGES);
        self.wait(age)?;
        // A restart repairs nothing, so it must not bring the promise back.
        if self.random.one_in(3) {
            self.kill(director, 100, true);
            self.wait(FAULT_AGES[0])?;
        }
        let any = self.random.below(self.hosts.len());
        let victim = self.random.pick(&[self.holder_of(1), self.holder_of(2), any]);
        self.fail_if_promised(victim, &format!("{fault:?}"))?;
        self.heal_and_judge(None)?;
        self.require_promise()?;
        self.require_service_without(victim, &format!("the repair of {fault:?}"))
    }

    fn fail_twice(&mut self) -> Checked {
        let host = self.random.below(self.hosts.len());
        self.require_service_without(host, "no fault")?;
        self.power_on(host);
        self.require_promise()?;
        self.require_service_without(host, "its return")
    }

    /// Runs the commands of each notice about an unproven director.
    fn try_unproven_directors(&mut self) -> Checked {
        for host in 0..self.hosts.len() {
            let node = self.hosts[host].node();
            let groups = Vec::from_iter(self.hosts[0].applied.client_records.keys().copied());
            for group in groups {
                let is_proven = |this: &Self| {
                    let record = this.hosts[0].applied.client_records.get(&group);
                    record.zip(node).is_none_or(|(record, node)| !record.unproven.contains(&node))
                };
                if is_proven(self) {
                    continue;
                }
                self.hosts[host].submit(OperatorRequest::Pin(group, host));
                if !self.wait_until(self.heal_limit(), is_proven)? {
                    return self.fail(format!("host {host} stays unproven after a move"));
                }
                self.hosts[host].submit(OperatorRequest::Unpin(group));
                self.heal_and_judge(None)?;
            }
        }
        Ok(())
    }

    fn require_promise(&mut self) -> Checked {
        self.try_unproven_directors()?;
        if self.wait_for_promise(2 * self.heal_limit())? {
            return Ok(());
        }
        let view = self.hosts.iter().find_map(Host::health_as_leader);
        self.fail(format!("a cluster without a fault promises no margin: {view:?}"))
    }

    fn fail_if_promised(&mut self, victim: usize, after: &str) -> Checked {
        if self.wait_for_promise(3 * SETTLED_AFTER)? {
            return self.require_service_without(victim, after);
        }
        self.site.world.lock().note(0, "margin_denied", &json!(after));
        Ok(())
    }

    fn wait_for_promise(&mut self, limit: u64) -> Checked<bool> {
        let mut last_denied = self.now;
        self.wait_until(limit, |this| {
            if !this.now.is_multiple_of(READ_EVERY) {
                return false;
            }
            let view = this.hosts.iter().find_map(Host::health_as_leader);
            if view.and_then(|health| health.survives) < Some(1) {
                last_denied = this.now;
            }
            this.now - last_denied >= SETTLED_AFTER
        })
    }

    fn require_service_without(&mut self, victim: usize, after: &str) -> Checked {
        let off = Handicap::Off(vec![victim]);
        self.faults += 1;
        self.impose(&off);
        if !self.wait_for_service(Some(&off))? {
            let down = self.down();
            return self.fail(format!(
                "a margin was promised after {after}, but {down:?} are down without host {victim}"
            ));
        }
        self.site.world.lock().note(victim, "margin_held", &json!(after));
        Ok(())
    }
}
