//! Checks whether the store's disk is completing writes, without writing to the log.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::Mutex;

use crate::blocking::blocking;

/// A disk probe. Clones share one file and a lock, so a stalled disk blocks at most one thread.
#[derive(Clone, Debug)]
pub struct Probe(Arc<Mutex<PathBuf>>);

impl Probe {
    /// Creates a probe for the store in `dir`.
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self(Arc::new(Mutex::new(dir.join("probe"))))
    }

    /// Writes a byte and syncs it. A full disk counts as success, because the log has a disk
    /// reserve.
    pub async fn sync(&self) -> io::Result<()> {
        let path = self.0.clone().lock_owned().await;
        let synced = blocking(move || {
            let file = File::options().create(true).truncate(false).write(true).open(&*path)?;
            file.write_all_at(b"\n", 0).and_then(|()| file.sync_data())
        });
        synced.await.or_else(|error| {
            let is_full = matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
            if is_full { Ok(()) } else { Err(error) }
        })
    }
}
