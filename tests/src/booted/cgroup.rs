//! The cgroup that a booted host's systemd manages.

use std::fs;
use std::path::{Path, PathBuf};

use leasehold_lab::Host;

/// It is removed on drop, or by a later test if this one is killed.
pub(super) struct Cgroup {
    pub(super) path: PathBuf,
}

impl Cgroup {
    /// Each is named after the lab's host.
    pub(super) fn create(host: &Host) -> Self {
        let mounts = fs::read_to_string("/proc/self/mounts").expect("the mounts");
        let unified = mounts.lines().find(|line| line.split(' ').nth(2) == Some("cgroup2"));
        let unified = unified.and_then(|line| line.split(' ').nth(1)).expect("cgroup v2");
        let all = Path::new(unified).join("leasehold-lab");
        let own_files = host.file("/");
        for entry in fs::read_dir(&all).into_iter().flatten().flatten() {
            if entry.path().is_dir() && !own_files.with_file_name(entry.file_name()).exists() {
                remove(&entry.path());
            }
        }
        let path = all.join(host.namespace());
        fs::create_dir_all(&path).expect("a cgroup");
        Self { path }
    }

    /// The host's first process, once it has become systemd.
    pub(super) fn systemd(&self) -> Option<u32> {
        let pids = fs::read_to_string(self.path.join("payload/init.scope/cgroup.procs")).ok()?;
        let is_first = |pid: &&str| {
            let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
            status.lines().any(|line| line.starts_with("NSpid:") && line.ends_with("\t1"))
        };
        pids.lines().find(is_first)?.parse().ok()
    }

    pub(super) fn is_empty(&self) -> bool {
        let events = fs::read_to_string(self.path.join("cgroup.events"));
        events.is_ok_and(|events| events.contains("populated 0"))
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        remove(&self.path);
    }
}

fn remove(cgroup: &Path) {
    for entry in fs::read_dir(cgroup).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            remove(&entry.path());
        }
    }
    // A cgroup that still has a process stays for a later test.
    let _ = fs::remove_dir(cgroup);
}
