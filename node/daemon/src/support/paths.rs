//! The paths of state that survives a restart of the daemon, but not a reboot.

use std::path::{Path, PathBuf};

use leasehold_raft::identity::Identity;

/// The directory in which the nodes on this machine pin their fences.
pub const PINS: &str = "/sys/fs/bpf/leasehold";

pub fn pin_dir(identity: &Identity) -> PathBuf {
    Path::new(PINS).join(format!("{}-{}", identity.cluster(), identity.node()))
}

/// The directory in which directors list the services that they added to the kernel. The directory
/// is on a tmpfs, so a slow disk can't delay a takeover. Only a director creates it: a witness
/// may not write to `/run`.
pub const JOURNALS: &str = "/run/leasehold";

pub fn services_journal(identity: &Identity) -> PathBuf {
    let name = format!("{}-{}.services", identity.cluster(), identity.node());
    Path::new(JOURNALS).join(name)
}

/// The cluster to which a [`pin_dir`] or a [`services_journal`] belongs.
pub fn cluster_of(path: &Path) -> Option<&str> {
    Some(path.file_name()?.to_str()?.rsplit_once('-')?.0)
}
