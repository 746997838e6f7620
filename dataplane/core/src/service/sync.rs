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
    const KERNEL: Self = Self { threshold: 3, period: 50, refresh_s: 0 };
    /// At the first packet of an established connection, and then at most once a second. So any
    /// packet makes up for a message that a standby has missed.
    const OURS: Self = Self { threshold: 3, period: 0, refresh_s: 1 };

    /// Whether a connection is synced as soon as it is established.
    #[must_use]
    pub fn is_prompt(self) -> bool {
        self.period == 0 && self.refresh_s > 0
    }

    /// The pace to set instead of this one, if any. An operator's own pace stays.
    #[must_use]
    pub fn change(self, syncs: bool) -> Option<Self> {
        let (from, to) =
            if syncs { (Self::KERNEL, Self::OURS) } else { (Self::OURS, Self::KERNEL) };
        (self == from).then_some(to)
    }
}

/// Whether the other directors have all of this director's established connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Copies {
    Complete,
    Incomplete,
}

/// Whether a handover reads a connection table of this size, although the VIPs are down meanwhile.
/// With complete copies that saves only the connections in their handshake, so it must be quick.
#[must_use]
pub fn is_worth_reading(entries: u64, copies: Copies) -> bool {
    match copies {
        Copies::Complete => entries <= 10_000,
        Copies::Incomplete => entries <= 50_000,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_pace_is_made_prompt_and_is_restored() {
        let ours = SyncPace::KERNEL.change(true).unwrap();
        assert!(ours.is_prompt() && !SyncPace::KERNEL.is_prompt());
        assert_eq!((ours.change(true), ours.change(false)), (None, Some(SyncPace::KERNEL)));
        assert_eq!(SyncPace::KERNEL.change(false), None);
    }

    #[test]
    fn an_operators_pace_stays() {
        let own = SyncPace { threshold: 0, period: 0, refresh_s: 10 };
        assert_eq!((own.change(true), own.change(false)), (None, None));
        assert!(own.is_prompt() && !SyncPace { refresh_s: 0, ..own }.is_prompt());
    }

    #[test]
    fn a_handover_reads_more_for_a_standby_that_lacks_connections() {
        let reads = |entries| {
            [Copies::Complete, Copies::Incomplete].map(|copies| is_worth_reading(entries, copies))
        };
        assert_eq!([10_000, 50_000, 50_001].map(reads), [[true; 2], [false, true], [false; 2]]);
    }
}
