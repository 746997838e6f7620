//! A watchdog device, which resets the machine if the guard stops feeding the device.
//!
//! The daemon does not feed the watchdog. If the daemon dies or hangs, the guard can clean up, so
//! no reset is needed. See `Documentation/watchdog/watchdog-api.rst` in the kernel's sources.

mod nowayout;

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use leasehold_raft::lease::Timing;
use nix::sys::stat::{major, minor};

use crate::support::sys;

/// The timeout to use if a lease can move in under a second. No watchdog is that fast, so a short
/// timeout would only risk needless resets.
const LENIENT_SECONDS: u64 = 15;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    Optional,
    Required,
}

/// The shortest time from the start of a hang until the lease can move. In the worst case the hang
/// starts just before a renewal is due.
fn limit(timing: &Timing) -> Duration {
    timing.ttl.saturating_sub(timing.holder_interval())
}

/// Whether the watchdog timeout that was set for the timing `prepared` is also short enough for the
/// timing `next`. Watchdog timeouts are whole seconds.
pub(crate) fn suits(prepared: &Timing, next: &Timing) -> bool {
    limit(next).as_secs() >= limit(prepared).as_secs()
}

/// Sets the device's timeout, so that a hung holder is reset before its lease can be reassigned.
/// Returns the path of the device if the guard should feed the watchdog.
pub(crate) fn prepare(path: &Path, need: Need, timing: &Timing) -> anyhow::Result<Option<PathBuf>> {
    let limit = limit(timing);
    let shown = path.display();
    let (device, problem) = match set_timeout(path, limit) {
        Ok(timeout) if timeout <= limit => {
            tracing::info!("watchdog {shown} will reset this host if it hangs for {timeout:?}");
            return Ok(Some(path.to_owned()));
        }
        Ok(timeout) => (
            Some(path.to_owned()),
            format!(
                "the timeout of {shown} is {timeout:?}, but a lease can move to another director \
                 after {limit:?}; use the timing profile wan or lifetime, or a faster watchdog"
            ),
        ),
        Err(error) => (None, format!("{shown} can't be used: {error:#}")),
    };
    match need {
        Need::Required => bail!("--watchdog required: {problem}"),
        Need::Optional => tracing::warn!("--watchdog on: {problem}"),
    }
    Ok(device)
}

/// Sets the timeout, and returns the value that the driver chose. The driver keeps that value after
/// the device is closed.
fn set_timeout(path: &Path, limit: Duration) -> anyhow::Result<Duration> {
    let watchdog = Watchdog::arm(path)?;
    // Drivers take whole seconds, and reject a timeout below their minimum.
    let shortest = if limit.as_secs() > 0 { limit.as_secs() } else { LENIENT_SECONDS };
    let mut candidates = shortest..=60;
    let seconds =
        candidates.find_map(|seconds| sys::set_watchdog_timeout(&watchdog.0, seconds).ok());
    watchdog.disarm();
    seconds.map(Duration::from_secs).context("its driver accepts no timeout of 60 s or less")
}

/// An armed watchdog. Only [`disarm`](Self::disarm) stops it, so it stays armed if the guard fails
/// or is killed.
pub(super) struct Watchdog(File);

impl Watchdog {
    pub(super) fn arm(path: &Path) -> anyhow::Result<Self> {
        ensure!(
            !is_unstoppable(path)?,
            "it can't be disarmed, so stopping the daemon would reset the host; load its \
             driver with nowayout=0"
        );
        let device = File::options().write(true).open(path);
        device.map(Self).context(
            "can't open it; check whether another program uses it, such as systemd \
                 (RuntimeWatchdogSec)",
        )
    }

    pub(super) fn feed(&mut self) {
        // If this fails, the reset that follows is the safe outcome.
        let _ = self.0.write(b"\0");
    }

    pub(super) fn disarm(mut self) {
        // The "magic close": after this character, closing the device disarms it.
        let _ = self.0.write(b"V");
    }
}

/// Whether the watchdog can't be disarmed. Fails if `path` is not a watchdog, so that the guard
/// never writes to another device.
fn is_unstoppable(path: &Path) -> anyhow::Result<bool> {
    let device = fs::metadata(path)
        .context("the device is missing; load its driver or the softdog module")?;
    ensure!(device.file_type().is_char_device(), "it is not a watchdog device");
    nowayout::is_set(Path::new("/sys"), (major(device.rdev()), minor(device.rdev())))
}
