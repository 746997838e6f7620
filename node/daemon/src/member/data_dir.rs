//! The data directory, as the daemon's tasks share it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use leasehold_raft::identity::{Directory, Error};

/// The directory stays locked for this process as long as any clone exists.
#[derive(Clone, Debug)]
pub(crate) struct DataDir(Arc<Mutex<Directory>>);

impl DataDir {
    pub(crate) fn new(directory: Directory) -> Self {
        Self(Arc::new(Mutex::new(directory)))
    }

    pub(crate) fn read(&self) -> MutexGuard<'_, Directory> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `work` on a blocking thread, because it waits for the disk.
    pub(super) async fn write<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Directory) -> Result<T, Error> + Send + 'static,
    ) -> anyhow::Result<T> {
        let directory = self.clone();
        Ok(tokio::task::spawn_blocking(move || work(&mut directory.read())).await??)
    }
}
