//! Which directors send IPVS connection sync.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{Config, GroupId, SyncDaemon};

/// What the kernel's connection sync should do here. Every director listens, the holder too: the
/// last batches of its predecessor arrive up to three seconds late.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sync {
    pub daemon: SyncDaemon,
    /// It sends.
    pub master: bool,
}

/// `None` if no sync daemon is configured. If it names an instance, only that one's holder sends.
/// Otherwise all do: a director sends only what passes its fence, and so a takeover need not wait
/// for the kernel to start and stop threads.
#[must_use]
pub fn sync(
    config: &Config,
    groups: &BTreeMap<String, GroupId>,
    open: &BTreeSet<GroupId>,
) -> Option<Sync> {
    let daemon = config.global.lvs_sync_daemon.clone()?;
    let named = daemon.instance.as_ref().and_then(|name| groups.get(name));
    let master = named.is_none_or(|group| open.contains(group));
    Some(Sync { daemon, master })
}
