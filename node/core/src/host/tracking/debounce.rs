//! Debounces tracked scripts and processes, so that a brief change does not move an instance.

use std::time::Duration;

use leasehold_model::{BootNanos, TrackProcess};

/// The health of a script: `rise` consecutive successes make it healthy, `fall` consecutive
/// failures unhealthy. The very first result decides at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Streak {
    state: State,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Unknown,
    Healthy {
        failures: u32,
    },
    Failed {
        successes: u32,
    },
}

impl Streak {
    /// The initial state with `init_fail`: unhealthy before the first run.
    #[must_use]
    pub fn failed() -> Self {
        Self { state: State::Failed { successes: 0 } }
    }

    /// Records a result and returns whether the health changed.
    pub fn handle_result(&mut self, good: bool, rise: u32, fall: u32) -> bool {
        let before = self.is_healthy();
        self.state = match (self.state, good) {
            (State::Unknown | State::Healthy { .. }, true) => State::Healthy { failures: 0 },
            (State::Unknown | State::Failed { .. }, false) => State::Failed { successes: 0 },
            (State::Healthy { failures }, false) if failures + 1 >= fall => {
                State::Failed { successes: 0 }
            }
            (State::Healthy { failures }, false) => State::Healthy { failures: failures + 1 },
            (State::Failed { successes }, true) if successes + 1 >= rise => {
                State::Healthy { failures: 0 }
            }
            (State::Failed { successes }, true) => State::Failed { successes: successes + 1 },
        };
        self.is_healthy() != before
    }

    /// Whether the script is healthy; `None` before its first result.
    #[must_use]
    pub fn is_healthy(&self) -> Option<bool> {
        match self.state {
            State::Unknown => None,
            State::Healthy { .. } => Some(true),
            State::Failed { .. } => Some(false),
        }
    }
}

/// Whether the number of matching processes is between `quorum` and `quorum_max`. A change takes
/// effect after `fork_delay` if the number rose, and after `terminate_delay` if it fell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quorum {
    /// `None` before the first count, which takes effect without delay.
    known: Option<Known>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Known {
    is_healthy: bool,
    level: Level,
    /// When `is_healthy` changes, unless the count returns to its previous range first.
    due: Option<BootNanos>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Few,
    Enough,
    Many,
}

impl Quorum {
    pub fn handle_count(&mut self, count: u32, process: &TrackProcess, now: BootNanos) {
        let level = level(count, process);
        let enough = level == Level::Enough;
        let Some(known) = &mut self.known else {
            self.known = Some(Known { is_healthy: enough, level, due: None });
            return;
        };
        if level != known.level {
            let rose = level > known.level;
            let delay = if rose { process.fork_delay_ms } else { process.terminate_delay_ms };
            known.level = level;
            known.due = Some(now.after(Duration::from_millis(u64::from(delay))));
        }
        if enough == known.is_healthy {
            known.due = None;
        }
        self.handle_timeout(now);
    }

    pub fn handle_timeout(&mut self, now: BootNanos) {
        if let Some(known) = &mut self.known
            && known.due.is_some_and(|due| due <= now)
        {
            known.is_healthy = known.level == Level::Enough;
            known.due = None;
        }
    }

    #[must_use]
    pub fn poll_timeout(&self) -> Option<BootNanos> {
        self.known.and_then(|known| known.due)
    }

    #[must_use]
    pub fn is_healthy(&self) -> Option<bool> {
        self.known.map(|known| known.is_healthy)
    }
}

fn level(count: u32, process: &TrackProcess) -> Level {
    let most = process.quorum_max.unwrap_or(u32::MAX);
    // `quorum_max` 0 means that the process must not run, even though `quorum` defaults to 1.
    let least = process.quorum.min(most);
    match count {
        count if count < least => Level::Few,
        count if count > most => Level::Many,
        _ => Level::Enough,
    }
}
