//! Tracks the active faults, and heals each when its time is up.

use std::collections::BTreeMap;

use leasehold_lab::{LabError, nanos, now_ns};

use super::{InjectionResult, Injector, Kind, Planned, World};
use crate::history::{F, Fault, Outcome, Process};

/// A fault that was attempted, for the run's report.
#[derive(Clone, Debug)]
pub struct FaultRecord {
    pub id: u64,
    pub kind: Kind,
    pub legend: String,
    pub nodes: Vec<String>,
    pub outcome: Outcome,
    pub from_ns: u64,
    /// When the fault ended; 0 while it is active.
    pub until_ns: u64,
}

/// The active faults, and a record of every fault attempted so far.
#[derive(Debug, Default)]
pub struct Active {
    faults: Vec<ActiveFault>,
    pub records: Vec<FaultRecord>,
    /// The worst wake-up delay of a normal-priority thread, in ns. The test machine itself delayed
    /// clients and daemons by up to this much.
    pub late_ns: u64,
    /// By the name of a kind, the worst such delay while a fault of that kind was active.
    pub late_during_ns: BTreeMap<String, u64>,
}

#[derive(Debug)]
struct ActiveFault {
    fault: Fault,
    injector: Box<dyn Injector>,
    heal_ns: u64,
    tick_ns: Option<u64>,
}

impl Active {
    /// Injects a fault, and records the outcome.
    ///
    /// # Errors
    /// If the history is full. A fault that was already injected stays active, and will be healed.
    pub fn inject(&mut self, planned: Planned, world: &mut World) -> Result<(), LabError> {
        let Planned { kind, length, mut injector, .. } = planned;
        let id = self.records.len() as u64;
        let mut fault = Fault::new(id, &kind.name());
        fault.detail = format!("{}, {} ms", injector.legend(), length.as_millis());
        let from_ns = now_ns();
        write(world.recorder.invoke(Process::Nemesis, F::Start(fault.clone())))?;
        let injected = injector.inject(world).unwrap_or_else(InjectionResult::from);
        (fault.nodes, fault.effect) = (injected.nodes.clone(), injected.effect);
        let completed = fault.clone().with_outcome(injected.outcome.clone());
        let legend = fault.detail.clone();
        let (nodes, outcome) = (injected.nodes, injected.outcome);
        let record = FaultRecord { id, kind, legend, nodes, outcome, from_ns, until_ns: 0 };
        if let Outcome::Skipped { .. } = record.outcome {
            self.records.push(FaultRecord { until_ns: now_ns(), ..record });
        } else {
            self.records.push(record);
            let heal_ns = now_ns() + nanos(length);
            let tick_ns = injector.every().map(|wait| now_ns() + nanos(wait));
            self.faults.push(ActiveFault { fault, injector, heal_ns, tick_ns });
        }
        write(world.recorder.done(F::Start(completed)))
    }

    /// Heals the faults whose time is up, and runs the periodic work that is due.
    ///
    /// # Errors
    /// If a fault can't be healed.
    pub fn poll(&mut self, world: &mut World) -> Result<(), LabError> {
        for place in (0..self.faults.len()).rev() {
            let now = now_ns();
            if self.faults[place].heal_ns <= now && !self.faults[place].injector.is_busy() {
                self.heal(place, world)?;
                continue;
            }
            let active = &mut self.faults[place];
            if active.tick_ns.is_some_and(|at| at <= now) {
                active.injector.tick(world);
                active.tick_ns = active.injector.every().map(|wait| now_ns() + nanos(wait));
            }
        }
        Ok(())
    }

    /// Records that the test machine has woken a thread this late.
    pub fn record_delay(&mut self, late_ns: u64) {
        self.late_ns = self.late_ns.max(late_ns);
        for active in &self.faults {
            let worst_ns = self.late_during_ns.entry(active.fault.kind.clone()).or_default();
            *worst_ns = late_ns.max(*worst_ns);
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.faults.is_empty()
    }

    /// Heals every fault, continuing after errors, and returns the errors.
    pub fn heal_all(&mut self, world: &mut World) -> Vec<LabError> {
        let mut failed = Vec::new();
        // A busy fault is healed last, since it may be waiting for a quorum.
        self.faults.sort_by_cached_key(|active| !active.injector.is_busy());
        while let Some(last) = self.faults.len().checked_sub(1) {
            failed.extend(self.heal(last, world).err());
        }
        failed
    }

    fn heal(&mut self, place: usize, world: &mut World) -> Result<(), LabError> {
        let mut active = self.faults.remove(place);
        active.injector.before_heal(world);
        active.fault.effect = crate::history::Effect::default();
        let begun = world.recorder.invoke(Process::Nemesis, F::Stop(active.fault.clone()));
        let healed = active.injector.heal(world);
        // The history records whether the heal worked. The report records whether the fault took
        // effect.
        let (stopped, outcome) = match &healed {
            Ok(outcome) => (Outcome::Installed, outcome.clone()),
            Err(error) => {
                let doubt = Outcome::Indeterminate { reason: error.to_string() };
                (doubt.clone(), doubt)
            }
        };
        if let Some(record) = self.records.iter_mut().find(|record| record.id == active.fault.id) {
            record.until_ns = now_ns();
            // For some faults, only the heal reveals whether they took effect.
            if record.outcome == Outcome::Installed && outcome != Outcome::Installed {
                record.outcome = outcome;
            }
        }
        write(begun)?;
        write(world.recorder.done(F::Stop(active.fault.with_outcome(stopped))))?;
        healed.map(drop)
    }
}

fn write(written: Result<(), crate::history::HistoryFull>) -> Result<(), LabError> {
    written.map_err(|refused| LabError::Argument(refused.to_string()))
}
