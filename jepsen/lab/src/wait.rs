//! The lab's clock, and polling for a condition with a timeout.

use std::fmt::Debug;
use std::time::{Duration, Instant};

use nix::time::{ClockId, clock_gettime};

use crate::{LabError, Result};

/// The shortest and the longest pause between two polls.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// The current time in nanoseconds of CLOCK_BOOTTIME. All times that the lab reports use this
/// clock.
pub fn now_ns() -> u64 {
    clock_ns(ClockId::CLOCK_BOOTTIME)
}

/// A duration in nanoseconds, for arithmetic with [`now_ns`].
pub fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

pub(crate) fn clock_ns(clock: ClockId) -> u64 {
    let time = clock_gettime(clock).expect("every Linux since 2.6.39 has this clock");
    time.tv_sec() as u64 * 1_000_000_000 + time.tv_nsec() as u64
}

/// The environment variable that is set inside the virtual machine.
pub(crate) const INSIDE: &str = "LEASEHOLD_VM";

/// The factor by which the virtual machine may be slower.
const SLOWER_INSIDE: u32 = 5;

/// The timeout `limit`, scaled up inside the virtual machine.
pub(crate) fn scaled_timeout(limit: Duration) -> Duration {
    if std::env::var_os(INSIDE).is_some() { limit * SLOWER_INSIDE } else { limit }
}

/// Polls `read` until its value `is_right`, and returns that value. The error has the last value.
pub fn until_right<T: Debug>(
    what: &str,
    limit: Duration,
    read: impl Fn() -> T,
    is_right: impl Fn(&T) -> bool,
) -> Result<T> {
    let mut last = None;
    let found = until(what, limit, || {
        last = Some(read());
        last.take_if(|value| is_right(value))
    });
    found.map_err(|error| LabError::Argument(format!("{error}; last read {last:?}")))
}

/// Polls until `condition` returns a value. Fails after `limit`, with `what` in the error.
pub fn until<T>(
    what: &str,
    limit: Duration,
    mut condition: impl FnMut() -> Option<T>,
) -> Result<T> {
    let (start, limit) = (Instant::now(), scaled_timeout(limit));
    loop {
        let polled = Instant::now();
        if let Some(found) = condition() {
            return Ok(found);
        }
        if start.elapsed() >= limit {
            return Err(LabError::Timeout { what: what.to_owned(), limit });
        }
        // Pause longer after a slow poll, so that polling does not saturate a CPU. Callers measure
        // the total wait, so limit the pause to a fraction of the time waited so far.
        let pause = (polled.elapsed() * 4).min(start.elapsed() / 8);
        std::thread::sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX));
    }
}
