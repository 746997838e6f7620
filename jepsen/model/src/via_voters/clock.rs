//! The model's clocks and timings.
//!
//! A holder whose ttl is n ticks answers for n ticks on a fast clock, and for n + 1 on the slow
//! one. A voter waits for n + 1 ticks, so no tick is to spare.

use std::time::Duration;

use leasehold_raft_core::lease::Timing;
use leasehold_raft_core::model::BootNanos;

const TICK_NS: u64 = 110_000_000;
/// The slow clock's reading of a tick.
const SLOW_TICK_NS: u64 = 100_000_000;
const DRIFT_PPM: u32 = 100_000;

/// A time from which every wait has ended before tick 0.
pub(super) const LONG_AGO: BootNanos = BootNanos(0);
const TICK_ZERO_NS: u64 = 10 * TICK_NS;

/// The ttls, in ticks.
pub(super) const SHORT: u64 = 1;
pub(super) const LONG: u64 = 2;

/// A clock's reading at the true time `tick`.
pub(super) fn reading(tick: u64, is_slow: bool) -> BootNanos {
    BootNanos(TICK_ZERO_NS + tick * if is_slow { SLOW_TICK_NS } else { TICK_NS })
}

/// A timing that the real `State` accepts. Its ttl and its margin add up to `ticks`.
pub(super) fn timing(ticks: u64) -> Timing {
    let (ms, margin) = (Duration::from_millis, Duration::from_nanos(1));
    Timing {
        ttl: Duration::from_nanos(ticks * TICK_NS) - margin,
        renew_interval: ms(10),
        heartbeat: ms(1),
        idle_heartbeat: None,
        election_min: ms(2),
        election_max: ms(3),
        margin,
        slack: ms(1),
        max_clock_drift_ppm: DRIFT_PPM,
    }
}
