//! Decides for how long a director asks to keep its groups from a peer that has failed.
//!
//! In a pair that is not armed, the only vote follows the VIPs, and a second failure of the peer would
//! take both away. The survivor keeps this time, since the peer may become the leader.

use leasehold_model::BootNanos;

use super::{ArbiterStatus, View};
use crate::placement::timers::{CAUGHT_UP_WITHIN, FAILBACK_ARMED_FOR, FAILBACK_WITHIN};

#[derive(Debug, Default)]
pub(super) struct Failback {
    /// When the peer last counted as failed. `None` once the wait is over.
    failed_at: Option<BootNanos>,
    armed_since: Option<BootNanos>,
    /// After a clean stop, the peer's start is in the log before its renewals arrive.
    excused_until: BootNanos,
}

impl Failback {
    pub(super) fn handle_failure(&mut self, now: BootNanos) {
        if now >= self.excused_until {
            (self.failed_at, self.armed_since) = (Some(now), None);
        }
    }

    pub(super) fn update(&mut self, view: &View<'_>, now: BootNanos) {
        if view.arbiter == ArbiterStatus::Absent {
            self.failed_at = None;
        }
        self.armed_since = view.state.is_armed().then_some(self.armed_since.unwrap_or(now));
        if view.arbiter == ArbiterStatus::Absent || !view.is_in_pair() {
            self.excused_until = now.after(CAUGHT_UP_WITHIN);
        } else if self.armed_since.is_some() {
            self.excused_until = now;
        }
        if view.has_peer_failed {
            self.handle_failure(now);
        }
        let is_steady = self.armed_since.is_some_and(|at| now.since(at) >= FAILBACK_ARMED_FOR);
        self.failed_at.take_if(|at| is_steady || now.since(*at) >= FAILBACK_WITHIN);
    }

    pub(super) fn is_delayed(&self) -> bool {
        self.failed_at.is_some()
    }
}
