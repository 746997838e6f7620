//! The acts in which the client check fails. Whatever the members remember of that, the VIPs must
//! reach a director that serves.

use leasehold_node_core::placement::timers::CLIENT_STEADY_AFTER;
use serde_json::json;

use super::healing::{Handicap, address};
use super::{Checked, SECOND, Simulation};
use crate::world::MachineFault;

impl Simulation {
    /// Requires that the earlier failures are forgotten, since they would make the waits longer.
    pub(super) fn forget_failed_checks(&mut self) -> Checked {
        let is_clean = |this: &Self| {
            this.hosts[0].applied.client_records.values().all(|record| record.failed.is_empty())
        };
        let steady_after = CLIENT_STEADY_AFTER.as_secs() * SECOND;
        if self.wait_until(steady_after + self.heal_limit(), is_clean)? {
            return Ok(());
        }
        self.fail("a failed client check is still recorded, although clients are served".to_owned())
    }

    pub(super) fn fail_checks_then_service(&mut self) -> Checked {
        self.fail_checks_everywhere(15)?;
        self.heal_and_judge(None)?;
        let pause = self.random.pick(&[10, 60]);
        self.wait(pause * SECOND)?;
        // Only the second instance tracks the service with a weight.
        let holder = self.holder_of(2);
        self.heal_and_judge(Some(&Handicap::DeadService(holder)))
    }

    pub(super) fn fail_checks_beside_closed_port(&mut self) -> Checked {
        // The first two directors have the highest priorities.
        let standby = usize::from(self.holder_of(1) == 0);
        self.fail_checks_everywhere(7)?;
        self.heal_and_judge(Some(&Handicap::Machine(standby, MachineFault::DropsClients)))
    }

    pub(super) fn fail_checks_at_random(&mut self) -> Checked {
        self.repeat_for(5, 25, |this| match this.random.below(6) {
            0 | 1 => this.inject_among_members(),
            2 => {
                let director = this.random.below(this.settings.shape.directors);
                this.site.world.lock().kernels[director].machine.fault = None;
            }
            _ => {
                let fault = this.draw_machine_fault();
                this.site.world.lock().note(0, "checks_failed", &json!(format!("{fault:?}")));
                this.impose(&fault);
            }
        })?;
        let handicap = self.draw_machine_fault();
        self.heal_and_judge(Some(&handicap))
    }

    fn draw_machine_fault(&mut self) -> Handicap {
        let director = self.random.below(self.settings.shape.directors);
        match self.random.below(8) {
            0 => Handicap::Machine(director, MachineFault::LinkDown),
            1 | 2 => Handicap::DeadService(director),
            _ => Handicap::Machine(director, MachineFault::DropsClients),
        }
    }

    fn fail_checks_everywhere(&mut self, seconds: u64) -> Checked {
        self.faults += 1;
        self.site.world.lock().note(0, "checks_failed", &json!(seconds));
        for director in 0..self.settings.shape.directors {
            self.impose(&Handicap::Machine(director, MachineFault::DropsClients));
        }
        self.wait(seconds * SECOND)
    }

    pub(super) fn holder_of(&self, last: u8) -> usize {
        self.site.world.lock().answerers(address(last)).pop().unwrap_or(0)
    }
}
