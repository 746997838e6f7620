//! Instants of the clock that leases are measured with.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Nanoseconds of `CLOCK_BOOTTIME`, which never jumps and keeps running during suspend.
///
/// Instants from different machines are never compared. Only durations are sent between machines.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct BootNanos(pub u64);

impl BootNanos {
    /// The instant `span` later; saturates at `u64::MAX`.
    #[must_use]
    pub fn after(self, span: Duration) -> Self {
        Self(self.0.saturating_add(nanos(span)))
    }

    /// The instant `span` earlier; saturates at boot.
    #[must_use]
    pub fn before(self, span: Duration) -> Self {
        Self(self.0.saturating_sub(nanos(span)))
    }

    /// The first instant from this instant on that is a whole number of `period`s after boot.
    #[must_use]
    pub fn next_multiple_of(self, period: Duration) -> Self {
        Self(self.0.checked_next_multiple_of(nanos(period)).unwrap_or(self.0))
    }

    /// The time elapsed since `earlier`, or zero if `earlier` is later than this instant.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}
