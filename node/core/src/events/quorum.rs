//! Tells a lost quorum from an election, by how long this member stays without a leader.

use std::fmt;
use std::time::Duration;

use leasehold_model::BootNanos;
use leasehold_raft_core::lease::Timing;
use leasehold_raft_core::state::{Event, What};
use serde::Serialize;

use super::ms;

/// The voters, as a member without a leader finds them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Voters {
    pub voters: usize,
    /// Those that do not answer this member.
    pub silent: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NoQuorum {
    /// When this member last had a leader.
    pub since_unix_ms: u64,
    #[serde(flatten)]
    pub voters: Voters,
}

#[derive(Debug)]
pub struct QuorumWatch {
    node: String,
    /// Enough for an election, and for asking every voter once.
    patience: Duration,
    /// The last look that found a leader, or the start.
    led: BootNanos,
    /// The first look since then. Patience counts from it, so that a paused machine loses nothing.
    leaderless: Option<BootNanos>,
    lost: Option<NoQuorum>,
}

fn patience(timing: &Timing) -> Duration {
    timing.ttl * 3 / 2
}

impl QuorumWatch {
    #[must_use]
    pub fn new(node: String, timing: &Timing, now: BootNanos) -> Self {
        Self { node, patience: patience(timing), led: now, leaderless: None, lost: None }
    }

    pub fn handle_timing(&mut self, timing: &Timing) {
        self.patience = patience(timing);
    }

    /// This member has a leader, which it heard `ago`.
    pub fn handle_leader(&mut self, ago: Duration, now: BootNanos, unix_ms: u64) -> Option<Event> {
        let lost_ms = ms(now.since(self.led));
        (self.led, self.leaderless) = (now.before(ago), None);
        self.lost.take()?;
        Some(Event::new(unix_ms, What::QuorumBack { node: self.node.clone(), lost_ms }))
    }

    pub fn handle_no_leader(
        &mut self,
        voters: Voters,
        now: BootNanos,
        unix_ms: u64,
    ) -> Option<Event> {
        if let Some(lost) = &mut self.lost {
            lost.voters = voters;
            return None;
        }
        // A node that has only just joined knows no voters, and has had no quorum to lose.
        if voters.voters == 0 {
            return None;
        }
        if now.since(*self.leaderless.get_or_insert(now)) < self.patience {
            return None;
        }
        let since_unix_ms = unix_ms.saturating_sub(ms(now.since(self.led)));
        let (node, reached) = (self.node.clone(), voters.reached());
        let what = What::QuorumLost { node, reached, voters: voters.voters };
        self.lost = Some(NoQuorum { since_unix_ms, voters });
        Some(Event::new(since_unix_ms, what))
    }

    #[must_use]
    pub fn lost(&self) -> Option<&NoQuorum> {
        self.lost.as_ref()
    }
}

impl Voters {
    #[must_use]
    pub fn reached(&self) -> usize {
        self.voters.saturating_sub(self.silent.len())
    }
}

impl fmt::Display for Voters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (reached, voters) = (self.reached(), self.voters);
        match &self.silent[..] {
            [] => write!(f, "{reached} of {voters} voters answer, and elect no leader"),
            silent => {
                write!(f, "{reached} of {voters} voters, no answer from {}", silent.join(", "))
            }
        }
    }
}
