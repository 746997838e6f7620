//! How full the conntrack table is, and when it last had no room for a new flow.

use std::time::Duration;

use leasehold_model::BootNanos;

use super::{PortsInUse, SOURCE_PORTS, WARN_UNTIL};

/// A drop this long before a probe still counts, since the table is read only now and then.
const SLACK: Duration = Duration::from_secs(1);

/// What a host lacks for a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Lack {
    #[error("this host's conntrack table is full")]
    Entries,
    #[error("this host has run out of source ports")]
    Ports,
    #[error("this host has run out of file descriptors")]
    Descriptors,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub entries: u64,
    /// 0 without conntrack, or without a limit.
    pub limit: u64,
    /// The entries that took none of the busiest real server's source ports, at the last scan.
    other_entries: u64,
    drops: u64,
    /// When the kernel's count of drops was last found changed, and the likely cause.
    dropped: Option<(BootNanos, Lack)>,
}

impl Usage {
    /// `drops` reads how many new flows the kernel has dropped or evicted. A few are lost in races on
    /// any host, so they count only while the entries or a server's source ports may have run out.
    pub fn handle_reading(
        &mut self,
        (entries, limit): (u64, u64),
        drops: impl FnOnce() -> Option<u64>,
        now: BootNanos,
    ) {
        let before = *self;
        (self.entries, self.limit) = (entries, limit);
        // An entry that has gone need not have freed a port.
        let gone = before.entries.saturating_sub(entries);
        self.other_entries =
            if self.is_crowded() { self.other_entries.saturating_sub(gone) } else { 0 };
        if !(self.is_crowded() || before.is_crowded()) {
            return;
        }
        let has_dropped = match drops() {
            Some(drops) => std::mem::replace(&mut self.drops, drops) != drops,
            None => self.is_over(99),
        };
        if has_dropped && (self.is_over(90) || before.is_over(90)) {
            self.dropped = Some((now, Lack::Entries));
        } else if has_dropped && (self.may_lack_ports() || before.may_lack_ports()) {
            self.dropped = Some((now, Lack::Ports));
        }
    }

    pub fn handle_scan(&mut self, ports: &PortsInUse) {
        let most = ports.values().copied().max().unwrap_or(0);
        self.other_entries = self.entries.saturating_sub(most);
    }

    /// All entries since the last scan may have taken the ports of one server.
    fn may_lack_ports(&self) -> bool {
        (self.entries - self.other_entries) * 100 >= SOURCE_PORTS * WARN_UNTIL
    }

    /// Why the kernel may have dropped a flow that began at `begun` or later.
    #[must_use]
    pub fn lack_since(&self, begun: BootNanos) -> Option<Lack> {
        self.dropped.filter(|(at, _)| at.after(SLACK) >= begun).map(|(_, lack)| lack)
    }

    /// When the kernel last dropped a new flow for lack of an entry or a port.
    #[must_use]
    pub fn lacked_at(&self) -> Option<BootNanos> {
        self.dropped.map(|(at, _)| at)
    }

    /// Whether the entries could be too many for the table, or for one server's source ports.
    #[must_use]
    pub fn is_crowded(&self) -> bool {
        self.is_over(WARN_UNTIL) || self.entries * 100 >= SOURCE_PORTS * WARN_UNTIL
    }

    #[must_use]
    pub fn is_over(&self, percent: u64) -> bool {
        self.limit > 0 && self.entries * 100 >= self.limit * percent
    }
}
