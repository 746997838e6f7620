//! Counts this node's stalls.
//!
//! Every member counts its own stalls, whether it leads or not, and reports the count. If all members
//! are slow, as on an overcommitted host, an election only adds to the load.

use std::collections::VecDeque;
use std::time::Duration;

use leasehold_model::BootNanos;

/// A stall counts for this long.
const STALL_COUNTS_FOR: Duration = Duration::from_secs(30);

/// A member with this many stalls is slow. No more are counted.
pub(super) const SLOW: usize = 3;

#[derive(Clone, Debug, Default)]
pub(super) struct Slowness {
    /// This node's latest stalls, oldest first.
    stalls: VecDeque<BootNanos>,
}

impl Slowness {
    pub(super) fn handle_stall(&mut self, now: BootNanos) {
        if self.stalls.len() == SLOW {
            self.stalls.pop_front();
        }
        self.stalls.push_back(now);
    }

    pub(super) fn recent_stalls(&self, now: BootNanos) -> usize {
        self.stalls.iter().filter(|at| now.since(**at) < STALL_COUNTS_FOR).count()
    }
}
