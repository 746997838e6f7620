//! A watchdog device, which resets the machine if the guard stops feeding it.
//!
//! The guard feeds it, not the daemon: a guard that runs can deal with a dead or hung daemon
//! without a reset. See `Documentation/watchdog/watchdog-api.rst` in the kernel's sources.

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

/// Used if no timeout can be shorter than the lease: a short one would only risk needless resets.
const LENIENT_SECONDS: u64 = 15;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    Optional,
    Required,
}

/// The shortest time from a hang until a lease can move: it may begin just before a renewal is due.
fn limit(timing: &Timing) -> Duration {
    timing.ttl.saturating_sub(timing.renew_interval)
}

/// Whether a timeout that was set in whole seconds for `prepared` is short enough for `other`.
pub(crate) fn suits(prepared: &Timing, other: &Timing) -> bool {
    limit(other).as_secs() >= limit(prepared).as_secs()
}

/// Sets the device's timeout, so that a hung holder is reset before its lease can be reassigned.
/// Returns the device if the guard is to feed it.
pub(crate) fn prepare(path: &Path, need: Need, timing: &Timing) -> anyhow::Result<Option<PathBuf>> {
    let limit = limit(timing);
    let shown = path.display();
    let (device, problem) = match set_timeout(path, limit) {
        Ok(timeout) if timeout <= limit => {
            tracing::info!("{shown} resets this machine if it hangs for {timeout:?}");
            return Ok(Some(path.to_owned()));
        }
        Ok(timeout) => (
            Some(path.to_owned()),
            format!(
                "{shown} resets after {timeout:?}, and a lease can move after \
                 {limit:?}: use the profile wan or lifetime, or a quicker watchdog"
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

/// Returns the timeout that the driver chose. It keeps that after the device is closed.
fn set_timeout(path: &Path, limit: Duration) -> anyhow::Result<Duration> {
    let watchdog = Watchdog::arm(path)?;
    // Drivers count in seconds, and refuse what is below their minimum.
    let shortest = if limit.as_secs() > 0 { limit.as_secs() } else { LENIENT_SECONDS };
    let mut candidates = shortest..=60;
    let seconds = candidates.find_map(|one| sys::set_watchdog_timeout(&watchdog.0, one).ok());
    watchdog.disarm();
    seconds.map(Duration::from_secs).context("its driver takes no timeout of up to a minute")
}

/// Armed until [`disarm`](Self::disarm): a guard that fails or is killed leaves it armed.
pub(super) struct Watchdog(File);

impl Watchdog {
    pub(super) fn arm(path: &Path) -> anyhow::Result<Self> {
        ensure!(
            !is_unstoppable(path)?,
            "it can't be disarmed, so a stop would reset the machine: load its driver with nowayout=0"
        );
        let device = File::options().write(true).open(path);
        device
            .map(Self)
            .context("does another program have it, such as systemd (RuntimeWatchdogSec)?")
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

/// Fails for anything but a watchdog, which must not be written to.
fn is_unstoppable(path: &Path) -> anyhow::Result<bool> {
    let device = fs::metadata(path).context("load its driver, or softdog")?;
    ensure!(device.file_type().is_char_device(), "it is no watchdog device");
    nowayout::is_set(Path::new("/sys"), (major(device.rdev()), minor(device.rdev())))
}
