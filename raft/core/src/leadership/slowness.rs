//! Counts this node's stalls, and judges whether another member would make a better leader.
//!
//! Every member counts its own stalls, whether it leads or not, and reports the count. If all members
//! are slow, as on an overcommitted host, an election only adds to the load.

use std::collections::VecDeque;
use std::time::Duration;

use leasehold_model::BootNanos;

use super::Peer;

/// A stall counts for this long.
const STALL_COUNTS_FOR: Duration = Duration::from_secs(30);

/// A member with this many stalls is slow. No more are counted.
const SLOW: usize = 3;

/// Earlier versions report no count. This node passes the leadership to them for its own stalls once
/// in this time, and meanwhile takes them to be slow.
const TRY_UNKNOWN_EVERY: Duration = Duration::from_secs(600);

#[derive(Clone, Debug, Default)]
pub(super) struct Slowness {
    /// This node's latest stalls, oldest first.
    stalls: VecDeque<BootNanos>,
    doubts_unknown_until: BootNanos,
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

    /// Notes that this node passes the leadership to `peer` because of its own stalls.
    pub(super) fn handle_transfer(&mut self, peer: &Peer, now: BootNanos) {
        if peer.stalls.is_none() {
            self.doubts_unknown_until = now.after(TRY_UNKNOWN_EVERY);
        }
    }

    pub(super) fn runs_smoothly(&self, peer: &Peer, now: BootNanos) -> bool {
        self.stalls_of(peer, now) == 0
    }

    pub(super) fn is_slow(&self, peer: &Peer, now: BootNanos) -> bool {
        self.stalls_of(peer, now) >= SLOW
    }

    fn stalls_of(&self, peer: &Peer, now: BootNanos) -> usize {
        peer.stalls.unwrap_or(if now < self.doubts_unknown_until { SLOW } else { 0 })
    }
}
