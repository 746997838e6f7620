//! Which directors send IPVS connection sync.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{Config, GroupId, SyncDaemon};

/// The desired IPVS connection sync on this director. Every director runs a backup daemon. Even the
/// holder runs a backup daemon if possible, because the previous holder's last batch arrives up to
/// 3 s late.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sync {
    pub daemon: SyncDaemon,
    /// Whether to run the master daemon, which sends connections.
    pub master: bool,
    /// This director holds a lease. With the sysctl `backup_only` on, it must then not run a backup
    /// daemon, because IPVS would stop balancing.
    pub serves: bool,
}

/// The desired connection sync, or `None` if no sync daemon is configured.
///
/// If the configuration names an instance, only that instance's holder sends. Otherwise all
/// directors send, so that a takeover need not wait for the kernel to start and stop threads. A
/// standby has no connections, so it sends nothing.
#[must_use]
pub fn sync(
    config: &Config,
    groups: &BTreeMap<String, GroupId>,
    open: &BTreeSet<GroupId>,
) -> Option<Sync> {
    let daemon = config.global.lvs_sync_daemon.clone()?;
    let named = daemon.instance.as_ref().and_then(|name| groups.get(name));
    let master = named.is_none_or(|group| open.contains(group));
    Some(Sync { daemon, master, serves: !open.is_empty() })
}
