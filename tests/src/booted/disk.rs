//! A booted host's disk: an overlay of the root that `.ci/setup/booted` makes.
//!
//! It is kept in the `/run` of the lab's host, so the lab removes it, also after a killed test.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use leasehold_lab::{Host, LabError, Result};
use nix::mount::{MsFlags, mount};

use crate::root;

/// Where the programs of the lab's host find the disk.
pub(super) const ROOT: &str = "/run/disk/root";

/// Every host changes what is here, by booting, by a login or by installing any package.
const ALWAYS_CHANGING: [&str; 4] = ["/var/log", "/var/cache", "/var/lib/dpkg", "/var/lib/sudo"];

pub(super) struct Disk {
    lower: PathBuf,
    upper: PathBuf,
    pub(super) root: PathBuf,
}

/// A file's last change, in seconds and nanoseconds.
pub(super) type ChangeTime = (i64, i64);

impl Disk {
    pub(super) fn create(host: &Host) -> Result<Self> {
        let lower = root().join("target/booted/root").canonicalize();
        let lower = lower.map_err(|_| LabError::Missing {
            program: "the root of the booted hosts".to_owned(),
            install: "sh .ci/setup/booted".to_owned(),
        })?;
        let [upper, work, root] = ["/run/disk/upper", "/run/disk/work", ROOT].map(|path| {
            fs::create_dir_all(host.file(path)).expect("a folder");
            host.file(path)
        });
        let options = format!(
            "lowerdir={},upperdir={},workdir={}",
            lower.display(),
            upper.display(),
            work.display()
        );
        mount(Some("disk"), &root, Some("overlay"), MsFlags::empty(), Some(options.as_str()))
            .expect("an overlay");
        Ok(Self { lower, upper, root })
    }

    /// Each path at which the disk differs from the Debian root, with the time of its last change.
    pub(super) fn differences(&self) -> Vec<(String, ChangeTime)> {
        let mut found = Vec::new();
        self.collect_differences("", &mut found);
        found.sort();
        found
    }

    fn collect_differences(&self, folder: &str, found: &mut Vec<(String, ChangeTime)>) {
        // A running host may remove a file at any time.
        for entry in fs::read_dir(below(&self.upper, folder)).into_iter().flatten().flatten() {
            let path = format!("{folder}/{}", entry.file_name().to_string_lossy());
            let Ok(metadata) = entry.metadata() else { continue };
            if ALWAYS_CHANGING.contains(&path.as_str()) {
                continue;
            }
            if !is_same(&entry.path(), &below(&self.lower, &path)) {
                // A folder's time changes with its content, which is listed by itself.
                let time = (metadata.ctime(), metadata.ctime_nsec());
                found.push((path.clone(), if metadata.is_dir() { (0, 0) } else { time }));
            }
            if metadata.is_dir() {
                self.collect_differences(&path, found);
            }
        }
    }
}

pub(super) fn below(root: &Path, path: &str) -> PathBuf {
    root.join(path.trim_start_matches('/'))
}

fn is_same(first: &Path, second: &Path) -> bool {
    let describe = |path: &Path| {
        let metadata = path.symlink_metadata().ok()?;
        let content = metadata.is_file().then(|| fs::read(path).ok());
        Some((metadata.mode(), metadata.uid(), fs::read_link(path).ok(), content))
    };
    second.symlink_metadata().is_ok() && describe(first) == describe(second)
}
