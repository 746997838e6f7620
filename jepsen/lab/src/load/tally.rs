//! Counts what has become of requests, by the time at which they began.

use std::ops::Range;

const STEP_NS: u64 = 100_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub requests: u64,
    /// Refused, reset, closed without a reply, or given up.
    pub failed: u64,
    /// Of those that have failed, the ones whose handshake was never completed.
    pub unconnected: u64,
    /// Answered, but only after about a second or more.
    pub slow: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Tally {
    begun_ns: u64,
    steps: Vec<Counts>,
    /// The bytes of all replies.
    pub bytes: u64,
    /// The longest time between two replies.
    pub pause_ns: u64,
    replied_ns: Option<u64>,
    /// The CPU time of the clients' thread.
    pub cpu_ns: u64,
}

impl Tally {
    pub(super) fn new(begun_ns: u64) -> Self {
        Self { begun_ns, ..Self::default() }
    }

    /// Counts a request that began at `time_ns`, and returns the counts that include it.
    pub(super) fn count(&mut self, time_ns: u64) -> &mut Counts {
        let step = ((time_ns - self.begun_ns) / STEP_NS) as usize;
        if self.steps.len() <= step {
            self.steps.resize(step + 1, Counts::default());
        }
        self.steps[step].requests += 1;
        &mut self.steps[step]
    }

    pub(super) fn count_failure(&mut self, time_ns: u64, has_connected: bool) {
        let counts = self.count(time_ns);
        counts.failed += 1;
        counts.unconnected += u64::from(!has_connected);
    }

    pub(super) fn note_reply(&mut self, now_ns: u64) {
        let before_ns = self.replied_ns.replace(now_ns).unwrap_or(now_ns);
        self.pause_ns = self.pause_ns.max(now_ns - before_ns);
    }

    /// The requests that began in this time, to a tenth of a second.
    #[must_use]
    pub fn during(&self, span_ns: Range<u64>) -> Counts {
        let ends = (1..).map(|step| self.begun_ns + step * STEP_NS);
        let steps = self.steps.iter().zip(ends).filter(|(_, end)| span_ns.contains(end));
        steps.fold(Counts::default(), |sum, (step, _)| Counts {
            requests: sum.requests + step.requests,
            failed: sum.failed + step.failed,
            unconnected: sum.unconnected + step.unconnected,
            slow: sum.slow + step.slow,
        })
    }

    #[must_use]
    pub fn total(&self) -> Counts {
        self.during(0..u64::MAX)
    }
}
