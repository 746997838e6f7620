//! Counters for metrics: failed notifications, and each instance's transitions.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use leasehold_node_core::host::notify::{Kind, State, Transition};

static FAILURES: [AtomicU64; Sink::ALL.len()] = [const { AtomicU64::new(0) }; _];

/// Where a notification can fail.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Sink {
    Script,
    Fifo,
    Mail,
    Webhook,
    /// A queue was full, and its oldest notification was dropped.
    Queue,
}

/// The transition counters, by instance name.
pub(crate) type Tallies = BTreeMap<String, Tally>;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    /// The last state that was notified.
    pub(crate) state: Option<State>,
    pub(crate) became_master: u64,
    pub(crate) released_master: u64,
}

impl Sink {
    pub(crate) const ALL: [Self; 5] =
        [Self::Script, Self::Fifo, Self::Mail, Self::Webhook, Self::Queue];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Script => "script",
            Self::Fifo => "fifo",
            Self::Mail => "mail",
            Self::Webhook => "webhook",
            Self::Queue => "queue",
        }
    }

    /// The number of failures since the daemon started.
    pub(crate) fn failures(self) -> u64 {
        FAILURES[self as usize].load(Ordering::Relaxed)
    }

    pub(crate) fn failed(self) {
        FAILURES[self as usize].fetch_add(1, Ordering::Relaxed);
    }
}

pub(super) fn count(tallies: &mut Tallies, transition: &Transition) {
    if transition.kind == Kind::Instance
        && let state @ (State::Master | State::Backup | State::Fault | State::Stop) =
            transition.state
    {
        let tally = tallies.entry(transition.name.clone()).or_default();
        let was = tally.state == Some(State::Master);
        let is = state == State::Master;
        tally.became_master += u64::from(is && !was);
        tally.released_master += u64::from(was && !is);
        tally.state = Some(state);
    }
}
