//! Timers for the loops that run even in an idle daemon.
//!
//! Tokio divides any sleep of over 64 ms into two, and a wake-up costs more than the work of these
//! loops. A timer of the kernel wakes a thread once, but takes a descriptor.

use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::time::Duration;

use leasehold_dataplane::fence::boot_now;
use leasehold_model::BootNanos;
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::thread::die;

pub(crate) struct Timer {
    descriptor: AsyncFd<Descriptor>,
    set_to: Option<BootNanos>,
}

struct Descriptor(TimerFd);

impl AsRawFd for Descriptor {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_fd().as_raw_fd()
    }
}

impl Timer {
    /// Call this when a thread starts, on its runtime.
    pub(crate) fn new() -> Self {
        let open = || {
            let flags = TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC;
            let timer = TimerFd::new(ClockId::CLOCK_BOOTTIME, flags)?;
            #[expect(deprecated, reason = "a TimerFd keeps its descriptor for as long as it lives")]
            AsyncFd::with_interest(Descriptor(timer), Interest::READABLE)
        };
        let descriptor =
            open().unwrap_or_else(|error| die(&format!("can't open a timer: {error}")));
        Self { descriptor, set_to: None }
    }

    /// Sleeps until `instant`. Cancelling this loses nothing.
    pub(crate) async fn at(&mut self, instant: BootNanos) {
        if instant <= boot_now() {
            // Without any pause, a loop that is always due would starve its thread's other tasks.
            return tokio::time::sleep(Duration::ZERO).await;
        }
        while let Some(left) = Some(instant.since(boot_now())).filter(|left| !left.is_zero()) {
            if let Err(error) = self.wait(instant, left).await {
                die(&format!("a timer has failed: {error}"));
            }
        }
    }

    /// May return early, for the expiry of a sleep that was cancelled.
    async fn wait(&mut self, instant: BootNanos, left: Duration) -> std::io::Result<()> {
        if self.set_to.replace(instant) != Some(instant) {
            let expiration = Expiration::OneShot(left.into());
            self.descriptor.get_ref().0.set(expiration, TimerSetTimeFlags::empty())?;
        }
        self.descriptor.readable().await?.clear_ready();
        self.set_to = None;
        Ok(())
    }
}

/// Ticks at once, and then at each interval. It does not make up for missed ticks.
pub(crate) struct Ticker {
    timer: Timer,
    interval: Duration,
    next: BootNanos,
}

impl Ticker {
    pub(crate) fn new(interval: Duration) -> Self {
        Self { timer: Timer::new(), interval, next: BootNanos::default() }
    }

    /// Cancelling this loses nothing.
    pub(crate) async fn tick(&mut self) {
        // A tick that is due must not lose against other events that are always ready.
        if self.next > boot_now() {
            self.timer.at(self.next).await;
        }
        self.next = boot_now().after(self.interval);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const STEP: Duration = Duration::from_millis(20);

    #[tokio::test]
    async fn a_cancelled_sleep_neither_shortens_nor_lengthens_the_next() {
        let mut timer = Timer::new();
        for (cancelled, wanted) in [(STEP, STEP * 4), (STEP * 10_000, STEP * 4)] {
            let begun = boot_now();
            assert!(timer.at(begun.after(cancelled)).now_or_never().is_none());
            // Sleeps so that the first of the cancelled sleeps has expired.
            tokio::time::sleep(STEP * 2).await;
            timer.at(begun.after(wanted)).await;
            assert!((wanted..STEP * 5_000).contains(&boot_now().since(begun)));
        }
    }
}
