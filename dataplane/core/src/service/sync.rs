//! When IPVS tells its sync daemon of a connection.

/// The sysctls `sync_threshold` and `sync_refresh_period`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncPace {
    pub threshold: usize,
    pub period: usize,
    pub refresh_s: usize,
}

impl SyncPace {
    /// At the third packet, and at every fiftieth after it.
    pub const KERNEL: Self = Self { threshold: 3, period: 50, refresh_s: 0 };
    /// At the first packet of an established connection, and then every 5 s while packets arrive. That
    /// is often enough to tell a half-closed download from a closed one.
    pub const OURS: Self = Self { threshold: 3, period: 0, refresh_s: 5 };

    /// Whether a connection is synced as soon as it is established.
    #[must_use]
    pub fn is_prompt(self) -> bool {
        self.period == 0 && self.refresh_s > 0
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
