//! Saves a cluster's backup on the operator's host.

use std::path::Path;
use std::time::SystemTime;

use anyhow::{Context, ensure};
use leasehold_daemon::support::out;
use leasehold_node_core::setup::Backup;
use leasehold_raft::identity::Directory;

use crate::commands::cluster_file::temporary_file;

/// Only its owner can read the file, since it may have passwords. No earlier backup is replaced.
pub(super) fn save(backup: &Backup, directory: &Path) -> anyhow::Result<()> {
    let time = humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(':', "");
    let (what, extension) = match backup.is_extra {
        true => ("a director's cluster file", "toml.orig"),
        false => ("a backup", "toml"),
    };
    let write = || {
        let directory = directory.canonicalize()?;
        ensure!(
            !directory.ancestors().any(Directory::is_occupied),
            "it is a member's data directory"
        );
        let suffixes = std::iter::once(String::new()).chain((2..100).map(|nth| format!("-{nth}")));
        let name = |suffix| {
            directory.join(format!("leasehold-{}-{time}{suffix}.{extension}", backup.cluster))
        };
        let path = suffixes.map(name).find(|path| !path.exists()).context("it has too many")?;
        temporary_file(&directory, &format!("{}\n", backup.text.trim_end()))?
            .persist_noclobber(&path)?;
        std::fs::File::open(directory)?.sync_all()?;
        anyhow::Ok(path)
    };
    let path = write().map_err(|why| {
        anyhow::anyhow!(
            "cannot save a backup in {} ({why}), so nothing was changed; choose another with --backup-dir",
            directory.display()
        )
    })?;
    out::note(&format!("saved {what} as {}", path.display()));
    Ok(())
}
