//! When a director needs conntrack, and how large it makes the table.

use leasehold_model::{Config, Dataplane, VirtualServer};

use crate::firewall::has_nat;

const BYTES_PER_ENTRY: u64 = 512;
const SHARE_OF_MEMORY: u64 = 16;

/// Every listing of the table visits every bucket. So beyond this many, entries share buckets.
const SPARSE_BUCKETS: u64 = 1 << 20;
const ENTRIES_PER_BUCKET: u64 = 4;

/// The values of `nf_conntrack_max` and `nf_conntrack_buckets`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub entries: u64,
    pub buckets: u64,
}

impl Limits {
    /// The limits of a host with this many bytes of memory. Neither is lower than it is now.
    #[must_use]
    pub fn raised_for(self, memory: u64) -> Self {
        let entries = memory / SHARE_OF_MEMORY / BYTES_PER_ENTRY;
        let buckets = entries.min(SPARSE_BUCKETS).max(entries / ENTRIES_PER_BUCKET);
        // A limit of 0 is no limit.
        let entries = if self.entries == 0 { 0 } else { entries.max(self.entries) };
        Self { entries, buckets: buckets.max(self.buckets) }
    }
}

/// Whether some service gives each connection a conntrack entry. `ipvs_tracks` tells whether IPVS
/// keeps the entries of NAT on this host.
#[must_use]
pub fn needs_conntrack(
    config: &Config,
    has_ipvs: bool,
    ipvs_tracks: impl FnOnce() -> bool,
) -> bool {
    let choice = config.global.dataplane;
    let is_nftables = choice == Dataplane::Nftables || (choice == Dataplane::Auto && !has_ipvs);
    let servers = || config.virtual_servers.iter();
    servers().any(has_nat)
        && (is_nftables || servers().any(VirtualServer::has_source_nat) || ipvs_tracks())
}
