//! Finds out whether the store's disk takes a write now, without writing to the log.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::Mutex;

use crate::blocking::blocking;

/// Clones share one file. The lock lets a stalled disk block one thread at most.
#[derive(Clone, Debug)]
pub struct Probe(Arc<Mutex<PathBuf>>);

impl Probe {
    /// For the store in this directory.
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self(Arc::new(Mutex::new(dir.join("probe"))))
    }

    /// Writes a byte and syncs it. A full disk passes, because the log has room in reserve.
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
