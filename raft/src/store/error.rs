//! Errors of the store, each with a remedy for the operator.

use std::io;
use std::path::{Path, PathBuf};

/// The remedy for a damaged store.
const REJOIN: &str = "keep the directory for inspection, run `leasehold member remove NAME` \
     on a healthy member, then join again with a new token into an empty data directory";

const REBOOT: &str = "reboot the host, because the damage may be only in the page cache; if \
    the error persists, keep the directory for inspection, run `leasehold member remove NAME` on \
    a healthy member, then join again with a new token into an empty data directory";

const OTHER_VERSION: &str = "start the version of leasehold that wrote it, or keep the directory, \
     run `leasehold member remove NAME` on a healthy member and join again with a new token into \
     an empty data directory";

/// Why a store was not opened.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("{}: the store is damaged: {what}; {todo}", path.display())]
    Damaged { path: PathBuf, what: String, todo: &'static str },
    #[error(
        "{}: this log is in the sled format, which this version cannot read; {OTHER_VERSION}",
        path.display()
    )]
    Sled { path: PathBuf },
    #[error(
        "{}: no Raft store found; run `leasehold init` or `leasehold join` first",
        dir.display()
    )]
    Missing { dir: PathBuf },
    #[error(
        "{}: the store is in use; stop the other leasehold process that uses this data directory",
        path.display()
    )]
    InUse { path: PathBuf },
    #[error("{}: cannot {action}: {source}; {}", path.display(), hint(source))]
    Io {
        path: PathBuf,
        action: &'static str,
        #[source]
        source: io::Error,
    },
}

impl StoreError {
    pub(super) fn damaged(path: &Path, what: impl Into<String>) -> Self {
        Self::Damaged { path: path.to_owned(), what: what.into(), todo: REJOIN }
    }

    /// Advises a reboot first: the damage may be only in the page cache, not on the disk.
    pub(super) fn advise_reboot(mut self) -> Self {
        if let Self::Damaged { todo, .. } = &mut self
            && *todo == REJOIN
        {
            *todo = REBOOT;
        }
        self
    }

    pub(super) fn newer(path: &Path, what: impl Into<String>) -> Self {
        Self::Damaged { path: path.to_owned(), what: what.into(), todo: OTHER_VERSION }
    }

    pub(super) fn io(path: &Path, action: &'static str) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self::Io { path, action, source }
    }

    pub(super) fn engine(
        path: &Path,
        action: &'static str,
    ) -> impl FnOnce(EngineError) -> Self + use<> {
        let path = path.to_owned();
        move |error| match error {
            EngineError::Io(source) => Self::Io { path, action, source },
            EngineError::Corrupt(what) => Self::damaged(&path, what),
            EngineError::Doubtful(what) => Self::damaged(&path, what).advise_reboot(),
            EngineError::InUse => Self::InUse { path },
        }
    }
}

/// Why an [`Engine`](super::Engine) call failed.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    #[error("{0}; {hint}", hint = hint(.0))]
    Io(#[from] io::Error),
    #[error("the store is damaged: {0}; {REJOIN}")]
    Corrupt(String),
    /// The data read is damaged, but the page cache may differ from the disk.
    #[error("the store is damaged: {0}; {REBOOT}")]
    Doubtful(String),
    #[error("the store is in use by another process")]
    InUse,
}

impl EngineError {
    /// Converts to the error type that openraft expects. Such an error stops Raft, and with it the
    /// process.
    pub(super) fn into_io(self, path: &Path, action: &str) -> io::Error {
        let kind = match &self {
            Self::Io(source) => source.kind(),
            Self::Corrupt(_) | Self::Doubtful(_) => io::ErrorKind::InvalidData,
            Self::InUse => io::ErrorKind::ResourceBusy,
        };
        io::Error::new(kind, format!("{}: cannot {action}: {self}", path.display()))
    }
}

fn hint(error: &io::Error) -> &'static str {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the kinds of error are not ours")]
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "free some space on this filesystem, then start again"
        }
        io::ErrorKind::ReadOnlyFilesystem => "mount the filesystem writable, then start again",
        io::ErrorKind::PermissionDenied => {
            "start as the owner of the data directory, or chown it to leasehold's user"
        }
        io::ErrorKind::NotFound => "check --data-dir",
        _ => "check the disk and the kernel log, then start again",
    }
}
