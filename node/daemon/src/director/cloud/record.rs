//! Keeps on disk which addresses were last seen on this director.
//!
//! If the provider is down after a restart, nothing else can tell where the lease belongs. The
//! record only ranks directors that lack access, and the first read corrects it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use leasehold_model::Epoch;
use leasehold_raft::identity::Directory;
use tokio::sync::watch;

use super::provider::Addresses;

/// Each instance's addresses, and the lease under which they came here.
pub(super) type Record = BTreeMap<String, (Addresses, Epoch)>;

pub(super) fn read(data_dir: &Path) -> Record {
    let text = Directory::read_attachments(data_dir);
    text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
}

/// Saves each change on another thread, so that a slow disk delays no call to the provider.
pub(super) async fn keep_saved(data_dir: PathBuf, mut records: watch::Receiver<Record>) {
    while records.changed().await.is_ok() {
        let (data_dir, record) = (data_dir.clone(), records.borrow_and_update().clone());
        let save = move || {
            anyhow::Ok(Directory::save_attachments(&data_dir, &serde_json::to_vec(&record)?)?)
        };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(save).await {
            tracing::warn!(
                "{error}; after a restart, only the provider can tell where the addresses are"
            );
        }
    }
}
