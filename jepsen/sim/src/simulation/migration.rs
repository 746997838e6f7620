//! The judge of the switch from keepalived. Whatever fails during a switch, the two programs never
//! serve a VIP together, and in the end exactly one of them is in charge.

use leasehold_raft::state::{MigrationPhase, State};
use serde_json::json;

use super::{Checked, SECOND, Simulation, TICK};
use crate::daemon::OperatorRequest;
use crate::nemesis::Fault;

/// From a heal. It covers the time limits of all phases.
const ENDS_WITHIN: u64 = 100 * SECOND;

/// The longest outage of a switch without faults.
const OUTAGE_MAX: u64 = SECOND;

impl Simulation {
    pub(super) fn test_migration(&mut self) -> Checked {
        self.rehearse()?;
        self.switch_without_faults()?;
        loop {
            self.rehearse()?;
            self.switch_among_faults()?;
            if self.now >= self.settings.span {
                return Ok(());
            }
        }
    }

    /// Advances keepalived, and compares its VIPs with those of the directors.
    pub(super) fn step_keepalived(&self) {
        let mut world = self.site.world.lock();
        let Some(routers) = &mut world.keepalived else { return };
        routers.step(self.now);
        for (vip, master) in routers.masters.clone() {
            if let Some(host) = world.answerers(vip).first() {
                world.report_violation(format!(
                    "host {host} answers for {vip} beside the keepalived of host {master}"
                ));
            }
        }
    }

    /// Goes back to keepalived, unless the last switch was given up.
    fn rehearse(&mut self) -> Checked {
        let is_ready = |state: &State| state.is_rehearsing() && !state.config.instances.is_empty();
        self.request_until(OperatorRequest::Rehearse, is_ready)?;
        self.wait(3 * self.ttl())?;
        for unit in &mut self.site.world.lock().routers().units {
            unit.enable_and_start(self.now);
        }
        self.heal_and_judge(None)
    }

    fn arm_switch(&mut self) -> Checked {
        self.request_until(OperatorRequest::Switch, |state| {
            state.migration_phase() != Some(&MigrationPhase::Rehearsal)
        })
    }

    fn request_until(&mut self, request: OperatorRequest, is_done: fn(&State) -> bool) -> Checked {
        let has_ended = self.wait_until(self.heal_limit(), |this| {
            if this.now.is_multiple_of(SECOND) && !is_done(&this.hosts[0].applied) {
                this.hosts[0].submit(request);
            }
            this.hosts.iter().all(|host| is_done(&host.applied))
        })?;
        if has_ended { Ok(()) } else { self.fail(format!("the cluster refuses {request:?}")) }
    }

    fn switch_without_faults(&mut self) -> Checked {
        let (masters, mut outage) = (self.site.world.lock().routers().masters.clone(), 0);
        self.arm_switch()?;
        self.wait_until(ENDS_WITHIN, |this| {
            outage += TICK * u64::from(!this.down().is_empty());
            this.are_all_in(&MigrationPhase::Done)
        })?;
        let is_in_place =
            masters.iter().all(|(vip, host)| self.site.world.lock().answers(*host, *vip));
        if !is_in_place || outage > OUTAGE_MAX {
            let ms = outage / TICK;
            return self.fail(format!(
                "a switch without faults was down for {ms} ms, or did not keep {masters:?}"
            ));
        }
        self.judge_end_of_switch()
    }

    fn switch_among_faults(&mut self) -> Checked {
        let host = self.random.below(self.settings.shape.directors);
        self.site.world.lock().routers().units[host].ignores_stop = self.random.one_in(5);
        self.arm_switch()?;
        // Otherwise the first fault would seldom hit a later step.
        let calm = self.random.in_range(0, 4_000) * TICK;
        self.wait(calm)?;
        if self.random.one_in(3) {
            let down = self.random.in_range(1_000, 8_000);
            self.inject(Fault::CutPower { host, down });
        }
        self.inject_for(2, 30)?;
        self.heal();
        self.judge_end_of_switch()?;
        self.site.world.lock().routers().units[host].ignores_stop = false;
        Ok(())
    }

    fn judge_end_of_switch(&mut self) -> Checked {
        let ends = [MigrationPhase::Done, MigrationPhase::Rehearsal];
        let has_ended = self.wait_until(ENDS_WITHIN, |this| {
            if this.now.is_multiple_of(SECOND) {
                this.operate(None);
            }
            ends.iter().any(|end| this.are_all_in(end))
        })?;
        if !has_ended {
            let phase = self.hosts[0].applied.migration_phase();
            return self.fail(format!("the switch does not end; host 0 is in {phase:?}"));
        }
        self.heal_and_judge(None)?;
        let is_given_up = self.are_all_in(&MigrationPhase::Rehearsal);
        let (end, units) = (
            if is_given_up { "switch_given_up" } else { "switched" },
            self.site.world.lock().routers().units.clone(),
        );
        if units.iter().any(|unit| unit.runs() != is_given_up || unit.is_enabled != is_given_up) {
            return self.fail(format!("{end}, but keepalived's units are {units:?}"));
        }
        self.site.world.lock().note(0, end, &json!(null));
        Ok(())
    }

    fn are_all_in(&self, phase: &MigrationPhase) -> bool {
        self.hosts.iter().all(|host| host.applied.migration_phase() == Some(phase))
    }
}
