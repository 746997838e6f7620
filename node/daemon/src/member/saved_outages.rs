//! Keeps the beginnings of running outages over a restart, a reboot and `recover`.
//!
//! The file is written only around an outage, and is not synced. Without it, the next daemon relies
//! on its peers, or records a lower bound.

use std::path::Path;
use std::time::Duration;

use leasehold_model::BootNanos;
use leasehold_node_core::observability::outages::{Daemon, Sightings, boot_ms, shifted};
use leasehold_node_lease::Outages;
use leasehold_raft::clock::{boot_now, unix_ms};
use leasehold_raft::identity::SavedFile;
use leasehold_raft::state::Precision;
use serde::{Deserialize, Serialize};

/// Its times are those of the wall clock.
#[derive(Default, Serialize, Deserialize)]
struct Saved {
    running: Sightings,
    /// The incarnation of a daemon that died with open leases, and when its fence closed.
    fence_closed: Option<(u64, u64)>,
}

/// What the daemon `own` knows of outages at its start.
pub(crate) fn restore(data_dir: &Path, own: Daemon) -> Outages {
    let Saved { running, fence_closed } = read(data_dir);
    let mut running = shifted(running, -wall_clock_ahead_ms(), Precision::About);
    // A host without a hardware clock may start in the past.
    running.retain(|_, sighting| sighting.at_ms <= boot_ms(boot_now()));
    let outages = Outages::new(own, running);
    if let Some((incarnation, at_unix_ms)) = fence_closed
        && let Some(ago) = unix_ms().checked_sub(at_unix_ms).map(Duration::from_millis)
        && ago < boot_now().since(BootNanos::default())
    {
        outages.note(move |times, now| times.handle_heard((own.0, incarnation), now.before(ago)));
    }
    outages
}

pub(super) fn save_running(data_dir: &Path, running: Sightings) {
    let running = shifted(running, wall_clock_ahead_ms(), Precision::About);
    write(data_dir, &Saved { running, ..read(data_dir) });
}

/// Saves until when the fence of a dead daemon was open, if it was.
pub fn save_fence_closed(data_dir: &Path, incarnation: u64, at: Option<BootNanos>) {
    let Some(at) = at else { return };
    let at_unix_ms = (boot_ms(at) + wall_clock_ahead_ms()).cast_unsigned();
    write(data_dir, &Saved { fence_closed: Some((incarnation, at_unix_ms)), ..read(data_dir) });
}

/// Passes the running outages on to the data directory of a recovered cluster.
pub fn copy(from: &Path, to: &Path) {
    write(to, &Saved { fence_closed: None, ..read(from) });
}

fn wall_clock_ahead_ms() -> i64 {
    unix_ms().cast_signed() - boot_ms(boot_now())
}

fn read(data_dir: &Path) -> Saved {
    SavedFile::OUTAGES.read(data_dir)
}

fn write(data_dir: &Path, saved: &Saved) {
    if saved.running.is_empty() && saved.fence_closed.is_none() {
        SavedFile::OUTAGES.remove(data_dir);
    } else if let Err(error) = SavedFile::OUTAGES.save(data_dir, saved) {
        tracing::debug!(%error, "could not save the running outages");
    }
}
