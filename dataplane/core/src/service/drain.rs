//! Drains removed real servers: they get no new connections, and existing connections may finish.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use leasehold_model::BootNanos;

use super::Key;

/// The loads of a kernel's real servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Loads {
    pub by_server: BTreeMap<(Key, SocketAddr), Load>,
    /// Whether packets and bytes are counted, as well as connections.
    pub has_traffic: bool,
    /// If packets are not counted: the services whose connections are learnt, each with a number that
    /// changes when a real server answers one.
    pub replies: BTreeMap<Key, u64>,
    /// When the counters were read.
    pub read_at: BootNanos,
}

/// Connections to one real server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Established connections, and with IPVS also those that are opening.
    pub active: u32,
    /// The other connections that are still tracked. With UDP, all connections.
    pub inactive: u32,
    pub traffic: Traffic,
}

/// A real server's traffic since it entered the kernel's table. `in` counts traffic from clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub connections: u64,
    pub in_packets: u64,
    pub out_packets: u64,
    pub in_bytes: u64,
    pub out_bytes: u64,
}

impl Load {
    /// Adds two loads, for a real server that appears in several kernel services.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        let sum = |of: fn(&Traffic) -> u64| of(&self.traffic).saturating_add(of(&other.traffic));
        Self {
            active: self.active.saturating_add(other.active),
            inactive: self.inactive.saturating_add(other.inactive),
            traffic: Traffic {
                connections: sum(|traffic| traffic.connections),
                in_packets: sum(|traffic| traffic.in_packets),
                out_packets: sum(|traffic| traffic.out_packets),
                in_bytes: sum(|traffic| traffic.in_bytes),
                out_bytes: sum(|traffic| traffic.out_bytes),
            },
        }
    }
}

/// When each real server that left the configuration began to drain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drains {
    since: BTreeMap<(Key, SocketAddr), BootNanos>,
    /// The servers that the current pass found still draining.
    met: BTreeMap<(Key, SocketAddr), BootNanos>,
}

impl Drains {
    /// Whether the real server can be removed: it is unused, or has drained for `at_most`.
    pub(super) fn is_over(
        &mut self,
        key: Key,
        address: SocketAddr,
        load: Load,
        now: BootNanos,
        at_most: Duration,
    ) -> bool {
        let since = self.since.get(&(key, address)).copied().unwrap_or(now);
        // IPVS counts a half-closed connection as inactive, although it may still carry data.
        let is_unused = load.active == 0 && load.inactive == 0;
        let over = is_unused || now.since(since) >= at_most;
        if !over {
            self.met.insert((key, address), since);
        }
        over
    }

    /// Ends a pass, and forgets the servers that it did not find draining.
    pub(super) fn finish_pass(&mut self) {
        self.since = std::mem::take(&mut self.met);
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.since.is_empty()
    }
}
