//! Which directors send IPVS connection sync, when they send a connection, and what a handover adds.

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
/// If the configuration names an instance, a director that holds only other instances does not
/// send. All other directors run the master daemon, because stopping it drops the last batch of a
/// handover. A standby has no connections, so it sends nothing.
#[must_use]
pub fn sync(
    config: &Config,
    groups: &BTreeMap<String, GroupId>,
    open: &BTreeSet<GroupId>,
) -> Option<Sync> {
    let daemon = config.global.lvs_sync_daemon.clone()?;
    let named = daemon.instance.as_ref().and_then(|name| groups.get(name));
    let master = named.is_none_or(|group| open.is_empty() || open.contains(group));
    Some(Sync { daemon, master, serves: !open.is_empty() })
}

/// When the kernel syncs a connection: the sysctls `sync_threshold` and `sync_refresh_period`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncPace {
    pub threshold: usize,
    pub period: usize,
    pub refresh_s: usize,
}

impl SyncPace {
    /// At the third packet, and at every fiftieth after it.
    pub const KERNEL: Self = Self { threshold: 3, period: 50, refresh_s: 0 };
    /// At the first packet of an established connection, and then at most once a second. So any
    /// packet makes up for a message that a standby has missed.
    pub const OURS: Self = Self { threshold: 3, period: 0, refresh_s: 1 };

    /// Whether a connection is synced as soon as it is established.
    #[must_use]
    pub fn is_prompt(self) -> bool {
        self.period == 0 && self.refresh_s > 0
    }
}

/// Whether the other directors have all of this director's established connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Copies {
    Complete,
    Incomplete,
}

/// Neither a handover nor the tickles read a larger table of IPVS. On older kernels, the time to read
/// the table grows with the square of its size.
pub const IPVS_ENTRIES_READ_MAX: u64 = 50_000;

/// What a handover sends while the VIPs are down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastSync {
    /// The whole table, which also has the handshakes and whatever a standby has missed.
    Table,
    /// The table may not be read in time, so the kernel's last batch goes first.
    BatchAndTable,
    /// Reading the table would only prolong the outage.
    Batch,
}

impl LastSync {
    #[must_use]
    pub fn for_table_of(entries: u64) -> Self {
        match entries {
            ..=10_000 => Self::Table,
            10_001..=IPVS_ENTRIES_READ_MAX => Self::BatchAndTable,
            _ => Self::Batch,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pace_without_a_period_and_with_a_refresh_is_prompt() {
        assert!(SyncPace::OURS.is_prompt() && !SyncPace::KERNEL.is_prompt());
        assert!(!SyncPace { refresh_s: 0, ..SyncPace::OURS }.is_prompt());
    }
}
