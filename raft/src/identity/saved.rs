//! The JSON files in which a daemon leaves what it knows to the next. A node can run without them.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::{Error, files};

#[derive(Clone, Copy, Debug)]
pub struct SavedFile {
    pub(super) name: &'static str,
    is_synced: bool,
}

impl SavedFile {
    pub const ALERTS: Self = Self { name: "alerts.json", is_synced: true };
    pub const ARBITER: Self = Self { name: "arbiter.json", is_synced: true };
    pub const ATTACHMENTS: Self = Self { name: "attachments.json", is_synced: true };
    pub const SERVED: Self = Self { name: "served.json", is_synced: true };
    /// It is written during a failover, when the log needs the disk.
    pub const OUTAGES: Self = Self { name: "outages.json", is_synced: false };
    /// A stop must not wait for it.
    pub const CONNECTIONS: Self = Self { name: "connections.json", is_synced: false };

    /// The default if the file is missing or damaged.
    #[must_use]
    pub fn read<T: DeserializeOwned + Default>(self, dir: &Path) -> T {
        let bytes = fs::read(dir.join(self.name)).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    pub fn save(self, dir: &Path, value: &impl Serialize) -> Result<(), Error> {
        let path = dir.join(self.name);
        let json =
            serde_json::to_vec(value).map_err(|error| Error::io("write", &path)(error.into()))?;
        if self.is_synced {
            return files::write(dir, self.name, &json);
        }
        // On a full disk, no file is better than an outdated file.
        self.remove(dir);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        file.and_then(|mut file| file.write_all(&json)).map_err(Error::io("write", &path))
    }

    pub fn remove(self, dir: &Path) {
        let _ = fs::remove_file(dir.join(self.name));
    }

    /// Reads the file, and saves each change of the result on another thread, so that a slow disk
    /// delays nothing. `loss` tells the operator what a failure means.
    #[must_use]
    pub fn keep_saved<T>(self, dir: PathBuf, loss: &'static str) -> watch::Sender<T>
    where
        T: Serialize + DeserializeOwned + Clone + Default + Send + Sync + 'static,
    {
        let (sender, mut changes) = watch::channel(self.read::<T>(&dir));
        tokio::spawn(async move {
            while changes.changed().await.is_ok() {
                let dir = dir.clone();
                let value = changes.borrow_and_update().clone();
                let save = move || self.save(&dir, &value);
                if let Ok(Err(error)) = tokio::task::spawn_blocking(save).await {
                    tracing::warn!("{error}; after a restart, {loss}");
                }
            }
        });
        sender
    }
}
