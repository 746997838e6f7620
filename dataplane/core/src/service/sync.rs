//! Which directors send IPVS connection sync.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{Config, GroupId, SyncDaemon};

/// What the kernel's connection sync should do here. Every director listens, the holder too if it
/// can: the last batch of its predecessor arrives up to three seconds late.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sync {
    pub daemon: SyncDaemon,
    /// It sends.
    pub master: bool,
    /// It holds a lease, so it must not listen if that would stop it from balancing.
    pub serves: bool,
}

/// `None` if no sync daemon is configured. If it names an instance, only that one's holder sends.
/// Otherwise all do, so that a takeover need not wait for the kernel to start and stop threads. A
/// standby has no traffic to tell of.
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
