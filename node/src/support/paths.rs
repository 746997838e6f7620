//! The paths of state that survives a restart of the daemon, but not a reboot.

use std::path::{Path, PathBuf};

use anyhow::Context;
use leasehold_raft::identity::Identity;

/// The directory in which the nodes on this machine pin their fences.
pub(crate) const PINS: &str = "/sys/fs/bpf/leasehold";

pub(crate) fn pin_dir(identity: &Identity) -> PathBuf {
    Path::new(PINS).join(format!("{}-{}", identity.cluster(), identity.node()))
}

/// The directory in which each node lists the services that it added to the kernel. The directory
/// is on a tmpfs, so a slow disk can't delay a takeover.
pub(crate) const JOURNALS: &str = "/run/leasehold";

pub(crate) fn services_journal(identity: &Identity) -> anyhow::Result<PathBuf> {
    std::fs::create_dir_all(JOURNALS).context(JOURNALS)?;
    let name = format!("{}-{}.services", identity.cluster(), identity.node());
    Ok(Path::new(JOURNALS).join(name))
}
