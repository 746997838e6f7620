//! Detects another BPF program that keeps attaching itself ahead of the fence.
//!
//! A program that attaches first once, at its start, is harmless: the daemon moves the fence back
//! to the front. A program that does so repeatedly is a problem, because the fence may be behind it
//! when the daemon is killed.

use std::collections::BTreeMap;

use leasehold_model::BootNanos;

use crate::placement::timers::DISPLACEMENT_LASTS;

#[derive(Clone, Debug, Default)]
pub struct Displacements {
    /// For each hook, the time at which its last displacement expires.
    recent: BTreeMap<String, BootNanos>,
    /// The message for the operator, and when it is withdrawn.
    contest: Option<(String, BootNanos)>,
}

impl Displacements {
    /// Drops expired displacements. Call this before the other methods.
    pub fn handle_time(&mut self, now: BootNanos) {
        self.recent.retain(|_, until| now < *until);
        self.contest.take_if(|(_, until)| now >= *until);
    }

    /// Records that `program` ran before the fence at `place`, the ingress or egress of an
    /// interface.
    pub fn handle_displaced(&mut self, place: String, program: &str, now: BootNanos) {
        let until = now.after(DISPLACEMENT_LASTS);
        if self.recent.contains_key(&place) {
            // Keep the first message. Otherwise each reload of the program would cause a new
            // report.
            let message = self.contest.take().map(|(message, _)| message).unwrap_or_else(|| {
                format!(
                    "the fence can't stay first on the {place}: the BPF program {program} keeps \
                     attaching ahead of it, so two directors may serve a VIP if the daemon is \
                     killed"
                )
            });
            self.contest = Some((message, until));
        }
        self.recent.insert(place, until);
    }

    #[must_use]
    pub fn problem(&self) -> Option<&str> {
        self.contest.as_ref().map(|(message, _)| message.as_str())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Whether a problem is reported at second `asked`. Each displacement is given as its second
    /// and its hook.
    fn is_contested(displacements: &[(u64, &str)], asked: u64) -> bool {
        let at = |seconds| BootNanos::default().after(Duration::from_secs(seconds));
        let mut history = Displacements::default();
        for (seconds, place) in displacements {
            history.handle_time(at(*seconds));
            history.handle_displaced((*place).to_owned(), "agent", at(*seconds));
        }
        history.handle_time(at(asked));
        history.problem().is_some()
    }

    #[test]
    fn occasional_displacements_are_no_problem() {
        assert!(!is_contested(&[(0, "ingress of eth0"), (1, "egress of eth0")], 1));
        assert!(!is_contested(&[(0, "ingress of eth0"), (60, "ingress of eth0")], 60));
    }

    #[test]
    fn repeated_displacements_are_a_problem_until_a_minute_after_the_last() {
        let insisting = [(0, "ingress of eth0"), (30, "ingress of eth0"), (60, "ingress of eth0")];
        assert!(is_contested(&insisting[..2], 30));
        assert!(is_contested(&insisting, 119));
        assert!(!is_contested(&insisting, 120));
    }
}
