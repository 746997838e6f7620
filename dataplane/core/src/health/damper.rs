//! Flap damping: a real server that flaps is held down for a while.
//!
//! The damper counts falls within a time window. A decaying penalty, as in BGP's route flap damping
//! (RFC 2439), would work equally well, but is harder for an operator to predict.

use std::collections::VecDeque;
use std::time::Duration;

use leasehold_model::{BootNanos, Damping};

/// The upper bound on `flaps`, since the time of each flap is stored.
const MAX_FLAPS: u32 = 1000;

/// Counts the falls of one real server. A fall is a change from up to down.
///
/// After more than `flaps` falls within `window_ms`, the server is held down. The hold ends
/// `hold_ms` after the last fall, so a fall during the hold restarts the hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damper {
    damping: Damping,
    /// Whether the checks report the server as up, before damping.
    up: bool,
    /// The latest falls within the window, oldest first. At most `flaps + 1` are kept.
    pub(super) falls: VecDeque<BootNanos>,
    /// When the current hold ends.
    until: Option<BootNanos>,
}

impl Damper {
    #[must_use]
    pub fn new(damping: Damping, up: bool) -> Self {
        Self { damping, up, falls: VecDeque::new(), until: None }
    }

    /// Changes the settings. Earlier falls still count, and a running hold keeps its end time.
    pub fn handle_damping(&mut self, damping: Damping) {
        self.damping = damping;
        self.trim_falls();
    }

    /// Records whether the checks report the server as up.
    pub fn handle_state(&mut self, up: bool, now: BootNanos) {
        self.handle_timeout(now);
        let fell = self.up && !up;
        self.up = up;
        if !fell {
            return;
        }
        self.falls.push_back(now);
        let window = Duration::from_millis(self.damping.window_ms.into());
        self.falls.retain(|fall| now.since(*fall) <= window);
        let too_many = self.falls.len() > self.flaps();
        self.trim_falls();
        if too_many || self.until.is_some() {
            self.until = Some(now.after(Duration::from_millis(self.damping.hold_ms.into())));
        }
    }

    pub fn handle_timeout(&mut self, now: BootNanos) {
        self.until = self.until.filter(|until| now < *until);
    }

    /// Whether the server is held down, regardless of its checks.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.until.is_some()
    }

    /// When the hold ends.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<BootNanos> {
        self.until
    }

    fn flaps(&self) -> usize {
        usize::try_from(self.damping.flaps.clamp(1, MAX_FLAPS)).unwrap_or(usize::MAX)
    }

    fn trim_falls(&mut self) {
        let most = self.flaps().saturating_add(1);
        let surplus = self.falls.len().saturating_sub(most);
        self.falls.drain(..surplus);
    }
}
