//! Reports two problems: the fence had to be reattached, or another BPF program keeps attaching
//! ahead of the fence.

use leasehold_dataplane::fence::{Attached, Displaced, boot_now};
use leasehold_raft::state::EventKind;

use super::KernelThread;

impl KernelThread {
    /// Logs and reports the repairs in `attached`. `was_attaching` is true if the previous pass ran
    /// out of time while attaching the fence, and this pass continues that work.
    pub(super) fn report_fence_repairs(&mut self, attached: &Attached, was_attaching: bool) {
        let now = boot_now();
        let mut repairs = Vec::new();
        // Attaching the fence to a new interface is normal, and is not reported as a repair.
        for name in &attached.lacking {
            if self.links.get(name).is_some_and(|link| self.guarded.contains(&link.index)) {
                repairs.push(format!(
                    "the fence was detached from {name}, and has been attached again"
                ));
            }
        }
        self.is_attaching = attached.is_unfinished;
        if !self.is_attaching {
            let links = self.links.values().filter(|link| !link.ours);
            self.guarded = links.map(|link| link.index).collect();
        }

        self.displacements.handle_time(now);
        // Report a program only once, even if it displaces the fence repeatedly or on many
        // interfaces.
        let is_known = self.displacements.problem().is_some();
        for Displaced { interface, side, program } in &attached.displaced {
            self.displacements.handle_displaced(format!("{side} of {interface}"), program, now);
        }
        if let Some(Displaced { interface, program, .. }) = attached.displaced.first()
            && !is_known
            && !was_attaching
        {
            repairs.push(format!(
                "the BPF program {program} was attached ahead of the fence on {interface}, so the \
                 fence was moved back to first place"
            ));
        }
        for repair in repairs {
            tracing::warn!("{repair}");
            self.reporter.report(|node| EventKind::Repaired { node, repair });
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
