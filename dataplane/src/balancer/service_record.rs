//! Records which kernel services are ours, before they are created.
//!
//! The kernel stores no owner with a service. A dead daemon may leave services behind that are not
//! in the configuration. The next daemon and the guard use this record to find those services.
//!
//! There is no fsync: a daemon crash loses no completed write, and a machine crash also clears the
//! kernel's services. If a write fails, the state stays in memory and the write is retried.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use leasehold_dataplane_core::service::Key;

/// The services and settings that we may have put into the kernel.
#[derive(Debug)]
pub struct ServiceRecord {
    path: PathBuf,
    scope: String,
    keys: BTreeSet<Key>,
    owned: BTreeSet<Owned>,
    /// The file differs from the state in memory.
    dirty: bool,
}

/// A record is valid only for the boot that wrote it.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// A record is valid only in the network namespace that wrote it.
const NAMESPACE: &str = "/proc/self/ns/net";

/// What we may have started, created or switched on, apart from services.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owned {
    SyncDaemon,
    SyncPace,
    ExpireNodestConn,
    ExpireTemplates,
    SloppyTcp,
    Conntrack,
    /// The raised timeout of IPVS's idle TCP connections.
    TcpTimeout,
    /// The nftables tables.
    Tables,
}

impl Owned {
    const ALL: [Self; 8] = [
        Self::SyncDaemon,
        Self::SyncPace,
        Self::ExpireNodestConn,
        Self::ExpireTemplates,
        Self::SloppyTcp,
        Self::Conntrack,
        Self::TcpTimeout,
        Self::Tables,
    ];

    /// The line in the file. A sysctl has its name in `net.ipv4.vs`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::SyncDaemon => "sync daemon",
            Self::SyncPace => "sync_threshold",
            Self::ExpireNodestConn => "expire_nodest_conn",
            Self::ExpireTemplates => "expire_quiescent_template",
            Self::SloppyTcp => "sloppy_tcp",
            Self::Conntrack => "conntrack",
            Self::TcpTimeout => "tcp timeout",
            Self::Tables => "rule table",
        }
    }
}

impl ServiceRecord {
    /// Reads the record at `path`. The record is empty if the file is missing, or is from an
    /// earlier boot or another network namespace. An unreadable file or invalid lines are logged
    /// and skipped.
    ///
    /// # Errors
    /// If either the boot ID or the network namespace cannot be read from `/proc`.
    pub fn open(path: &Path) -> io::Result<Self> {
        let scope = scope()?;
        let mut record = Self {
            path: path.to_owned(),
            scope,
            keys: BTreeSet::new(),
            owned: BTreeSet::new(),
            dirty: false,
        };
        let name = path.display();
        match fs::read(path) {
            Ok(bytes) => {
                record.dirty = !record.load(&String::from_utf8_lossy(&bytes));
                if record.dirty {
                    tracing::warn!(
                        "ignoring invalid lines in the record of programmed services, {name}"
                    );
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!(
                    "cannot read {name}: {error}; services from an earlier run may stay in the \
                     kernel"
                );
                record.dirty = true;
            }
        }
        Ok(record)
    }

    /// Loads the file's text. Returns false if any of it is invalid.
    fn load(&mut self, text: &str) -> bool {
        let Some((scope, rest)) = text.split_once('\n') else { return text.is_empty() };
        if scope != self.scope {
            return true;
        }
        let mut sensible = true;
        for line in rest.lines() {
            if let Ok(key) = line.parse() {
                self.keys.insert(key);
            } else if let Some(owned) = Owned::ALL.into_iter().find(|owned| owned.name() == line) {
                self.owned.insert(owned);
            } else {
                sensible = false;
            }
        }
        sensible
    }

    #[must_use]
    pub fn keys(&self) -> &BTreeSet<Key> {
        &self.keys
    }

    #[must_use]
    pub fn has(&self, owned: Owned) -> bool {
        self.owned.contains(&owned)
    }

    /// Replaces the set of services, in memory and in the file, before returning.
    ///
    /// # Errors
    /// If the file cannot be written. The next call retries, even with the same services.
    pub fn write(&mut self, keys: BTreeSet<Key>) -> io::Result<()> {
        self.dirty |= keys != self.keys;
        self.keys = keys;
        self.save()
    }

    /// Records whether `owned` is ours, as [`ServiceRecord::write`] does for services.
    ///
    /// # Errors
    /// If the file cannot be written. The next call retries.
    pub fn note(&mut self, owned: Owned, is_ours: bool) -> io::Result<()> {
        self.dirty |= if is_ours { self.owned.insert(owned) } else { self.owned.remove(&owned) };
        self.save()
    }

    /// Like [`note`](Self::note), for changes that a full disk must not prevent.
    pub fn note_or_warn(&mut self, owned: Owned, is_ours: bool) {
        if let Err(error) = self.note(owned, is_ours) {
            tracing::warn!(%error, "cannot record the change of {}; a crash would not undo it", owned.name());
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.owned.is_empty()
    }

    fn save(&mut self) -> io::Result<()> {
        if !self.dirty && (self.is_empty() || self.path.exists()) {
            return Ok(());
        }
        self.dirty = true;
        let mut text = format!("{}\n", self.scope);
        for owned in &self.owned {
            text.push_str(owned.name());
            text.push('\n');
        }
        for key in &self.keys {
            text.push_str(&key.to_string());
            text.push('\n');
        }
        let new = self.path.with_extension("new");
        fs::write(&new, text)?;
        fs::rename(&new, &self.path)?;
        self.dirty = false;
        Ok(())
    }
}

/// Identifies the kernel state that a record describes: the boot ID and the network namespace.
fn scope() -> io::Result<String> {
    let boot = fs::read_to_string(BOOT_ID)?;
    let namespace = fs::read_link(NAMESPACE)?;
    Ok(format!("{} {}", boot.trim(), namespace.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(all: &[&str]) -> BTreeSet<Key> {
        all.iter().map(|text| text.parse().expect("a service")).collect()
    }

    fn reopened(path: &Path) -> ServiceRecord {
        ServiceRecord::open(path).expect("it never fails for what is written")
    }

    #[test]
    fn what_was_written_is_read_in_this_boot_and_namespace_only() {
        let folder = tempfile::tempdir().expect("a directory");
        let path = folder.path().join("services");
        let mut record = reopened(&path);
        assert_eq!(record.keys().len(), 0);
        let written = keys(&["-t 10.0.0.1:80", "-u [fd00::1]:53", "-f 7 -6"]);
        record.write(written.clone()).expect("a disk");
        assert_eq!(reopened(&path).keys(), &written);
        let text = fs::read_to_string(&path).expect("readable");
        let boot = text.split(' ').next().expect("a boot id");
        fs::write(&path, text.replace(boot, "another-boot")).expect("writable");
        assert_eq!(reopened(&path).keys().len(), 0);
        fs::write(&path, text.replace("net:[", "net:[1")).expect("writable");
        assert_eq!(reopened(&path).keys().len(), 0, "a container that was made anew");
    }

    #[test]
    fn the_sync_daemon_is_remembered_beside_the_services() {
        let folder = tempfile::tempdir().expect("a directory");
        let path = folder.path().join("services");
        let mut record = reopened(&path);
        record.note(Owned::SyncDaemon, true).expect("a disk");
        record.write(keys(&["-t 10.0.0.1:80"])).expect("a disk");
        let mut again = reopened(&path);
        assert_eq!((again.has(Owned::SyncDaemon), again.keys().len()), (true, 1));
        again.note(Owned::SyncDaemon, false).expect("a disk");
        assert!(!reopened(&path).has(Owned::SyncDaemon));
        again.note(Owned::ExpireTemplates, true).expect("a disk");
        let again = reopened(&path);
        assert_eq!(
            (again.has(Owned::SyncDaemon), again.has(Owned::ExpireTemplates), again.keys().len()),
            (false, true, 1)
        );
    }

    #[test]
    fn a_failed_write_keeps_the_services_and_is_retried() {
        let folder = tempfile::tempdir().expect("a directory");
        let directory = folder.path().join("data");
        let path = directory.join("services");
        let mut record = reopened(&path);
        let written = keys(&["-t 10.0.0.1:80"]);
        record.write(written.clone()).expect_err("there is no such directory");
        assert_eq!(record.keys(), &written);
        fs::create_dir(&directory).expect("a disk");
        record.write(written.clone()).expect("the disk is there again");
        assert_eq!(reopened(&path).keys(), &written);
        fs::remove_file(&path).expect("by hand");
        record.write(written.clone()).expect("a disk");
        assert_eq!(reopened(&path).keys(), &written, "deleted by hand");
    }

    #[test]
    fn a_corrupt_record_is_tolerated() {
        let folder = tempfile::tempdir().expect("a directory");
        let path = folder.path().join("services");
        for nonsense in [&b""[..], b"\xff\xfe\0\n\xff", b"no end of line"] {
            fs::write(&path, nonsense).expect("writable");
            assert_eq!(reopened(&path).keys().len(), 0, "{nonsense:?}");
        }
        let text = format!("{}\n-t 10.0.0.1:80\nnonsense\n", scope().expect("/proc"));
        fs::write(&path, text).expect("writable");
        let mut record = reopened(&path);
        assert_eq!(record.keys(), &keys(&["-t 10.0.0.1:80"]), "what makes sense counts");
        record.write(keys(&["-t 10.0.0.1:80"])).expect("a disk");
        assert!(!fs::read_to_string(&path).expect("readable").contains("nonsense"));
        fs::remove_file(&path).expect("ours");
        fs::create_dir(&path).expect("ours");
        let mut record = reopened(&path);
        assert_eq!(record.keys().len(), 0, "what can't be read");
        record.write(keys(&["-f 1"])).expect_err("it is in the way");
        assert_eq!(record.keys().len(), 1);
    }
}
