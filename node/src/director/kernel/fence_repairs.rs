//! Reports that the fence had to be put back, and that it can't stay the first program.

use leasehold_dataplane::fence::{Attached, Displaced, boot_now};
use leasehold_raft::state::What;

use super::KernelThread;

impl KernelThread {
    /// `was_attaching`: this goes on with the work of the pass before.
    pub(super) fn report_fence_repairs(&mut self, attached: &Attached, was_attaching: bool) {
        let now = boot_now();
        let mut repairs = Vec::new();
        // A new interface gets the fence as a matter of course.
        for name in &attached.lacking {
            if self.links.get(name).is_some_and(|link| self.guarded.contains(&link.index)) {
                repairs.push(format!("the fence was taken off {name}: it is attached again"));
            }
        }
        self.is_attaching = attached.is_unfinished;
        if !self.is_attaching {
            let links = self.links.values().filter(|link| !link.ours);
            self.guarded = links.map(|link| link.index).collect();
        }

        self.displacements.handle_time(now);
        // A lasting contest is reported once, and a program that came to many interfaces too.
        let is_known = self.displacements.problem().is_some();
        for Displaced { interface, side, program } in &attached.displaced {
            self.displacements.handle_displaced(format!("{side} of {interface}"), program, now);
        }
        if let Some(Displaced { interface, program, .. }) = attached.displaced.first()
            && !is_known
            && !was_attaching
        {
            repairs.push(format!(
                "the BPF program {program} ran before the fence on {interface}: the fence is first \
                 again"
            ));
        }
        for repair in repairs {
            tracing::warn!("{repair}");
            self.reporter.report(|node| What::Repaired { node, repair });
        }

        let problem = self.displacements.problem().map(str::to_owned);
        if let Some(problem) = problem.as_ref().filter(|_| !is_known) {
            tracing::error!("{problem}");
        }
        self.eligibility.send_if_modified(|report| {
            let differs = report.fence_displaced != problem;
            report.fence_displaced = problem;
            differs
        });
    }
}
