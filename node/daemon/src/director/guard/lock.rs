//! A file lock that allows only one guard per data directory.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};

/// How long to wait for the previous guard. A guard exits within milliseconds, unless its daemon
/// hangs in the kernel.
const PREDECESSOR_WITHIN: Duration = Duration::from_secs(15);

fn open(data_dir: &Path) -> anyhow::Result<File> {
    let path = data_dir.join("guard.lock");
    let file = File::options().create(true).truncate(false).write(true).open(&path);
    file.with_context(|| format!("opening {}", path.display()))
}

/// Takes the lock until this process exits. A container ends as soon as the lock is free, so an
/// earlier release would lose the guard's last log lines.
pub(super) fn take(data_dir: &Path) -> anyhow::Result<()> {
    Flock::lock(open(data_dir)?, FlockArg::LockExclusiveNonblock)
        .map(std::mem::forget)
        .map_err(|(_, error)| error)
        .context("guard: another guard is already running for this data directory")
}

/// Waits for the previous daemon's guard to exit. Otherwise that guard's cleanup would unbind the
/// addresses that this daemon binds.
pub async fn wait_for_predecessor(data_dir: &Path) -> anyhow::Result<()> {
    let file = open(data_dir)?;
    let lock = tokio::task::spawn_blocking(move || Flock::lock(file, FlockArg::LockExclusive));
    match tokio::time::timeout(PREDECESSOR_WITHIN, lock).await {
        Ok(locked) => {
            let locked = locked?.map_err(|(_, error): (File, Errno)| error);
            drop(locked.context("waiting for the previous daemon's guard to exit")?);
            Ok(())
        }
        Err(_) => anyhow::bail!(
            "the previous daemon's guard is still running for {}; check whether that daemon is \
             stuck in the kernel (`ps` shows state D)",
            data_dir.display()
        ),
    }
}
