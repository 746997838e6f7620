//! The private folder that keeps an edit until it is applied or discarded.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

use super::update::Base;
use crate::commands::cluster_file::temporary_file;
use crate::commands::config;

const TEXT: &str = "cluster.toml";
const BASE: &str = "base.json";
/// Exists if somebody has edited the draft on a terminal.
const INTERACTIVE: &str = "interactive";
const OWN_FILES: [&str; 3] = [TEXT, BASE, INTERACTIVE];
const BACKUP_SUFFIXES: [&str; 4] = ["~", ".bak", ".old", ".orig"];

pub(super) struct Draft {
    folder: PathBuf,
    /// The lock ends with the process.
    _lock: File,
}

impl Draft {
    /// Fails if another command has the folder.
    pub(super) fn lock(folder: PathBuf) -> anyhow::Result<Self> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&folder);
        let lock = created.and_then(|()| File::open(&folder));
        let lock = lock.with_context(|| format!("creating {}", folder.display()))?;
        let is_locked = match lock.try_lock() {
            // The last holder may have removed the folder since it was opened.
            Ok(()) => {
                fs::metadata(&folder).ok().map(|now| now.ino()) == Some(lock.metadata()?.ino())
            }
            Err(TryLockError::WouldBlock) => false,
            Err(TryLockError::Error(error)) => return Err(error).context("locking the draft"),
        };
        ensure!(is_locked, "another `leasehold edit` is running on this host; finish that first");
        Ok(Self { folder, _lock: lock })
    }

    /// The file that the editor opens.
    pub(super) fn path(&self) -> PathBuf {
        self.folder.join(TEXT)
    }

    pub(super) fn text(&self) -> anyhow::Result<String> {
        config::read(&self.path())
    }

    pub(super) fn base(&self) -> anyhow::Result<Base> {
        let path = self.folder.join(BASE);
        let read = || anyhow::Ok(serde_json::from_slice(&fs::read(&path)?)?);
        read().with_context(|| format!("reading {}", path.display()))
    }

    pub(super) fn has_base(&self) -> bool {
        self.folder.join(BASE).exists()
    }

    pub(super) fn set_text(&self, text: &str) -> anyhow::Result<()> {
        write(&self.folder, TEXT, text)
    }

    pub(super) fn set_base(&self, base: &Base) -> anyhow::Result<()> {
        write(&self.folder, BASE, &serde_json::to_string(base)?)
    }

    pub(super) fn is_interactive(&self) -> bool {
        self.folder.join(INTERACTIVE).exists()
    }

    pub(super) fn set_interactive(&self, is_interactive: bool) -> anyhow::Result<()> {
        match (self.is_interactive(), is_interactive) {
            (false, true) => write(&self.folder, INTERACTIVE, ""),
            (true, false) => Ok(fs::remove_file(self.folder.join(INTERACTIVE))?),
            _ => Ok(()),
        }
    }

    /// Names what an editor has saved beside the draft, except backups. Its exit status tells nothing
    /// about these files: `xterm -e vim` succeeds when its window is closed.
    ///
    /// Work that is recovered from them has the draft's base. On a later base, it would undo what
    /// came since. So nothing is begun, merged or submitted while they exist.
    pub(super) fn unsaved_work(&self) -> Option<String> {
        // An editor that died while it saved may have left the only copy as a backup.
        let backups = if self.path().exists() { &BACKUP_SUFFIXES[..] } else { &[] };
        let is_work = |name: &str| {
            !OWN_FILES.contains(&name) && !backups.iter().any(|end| name.ends_with(end))
        };
        let entries = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        let work = entries.filter(|entry| is_work(&entry.file_name().to_string_lossy()));
        let names =
            Vec::from_iter(work.map(|entry| entry.path().display().to_string())).join(" and ");
        (!names.is_empty()).then(|| {
            format!("an editor has left work in {names}; recover what you need, and delete that")
        })
    }

    /// Also removes the editor's copies, since they may have secrets.
    pub(super) fn remove(self) -> anyhow::Result<()> {
        fs::remove_dir_all(&self.folder)
            .with_context(|| format!("removing {}", self.folder.display()))
    }
}

fn write(folder: &Path, name: &str, text: &str) -> anyhow::Result<()> {
    let path = folder.join(name);
    let write = || {
        temporary_file(folder, text)?.persist(&path)?;
        File::open(folder)?.sync_all()
    };
    write().with_context(|| format!("writing {}", path.display()))
}
