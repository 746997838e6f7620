//! Lists the connections that end on this host.

use std::collections::BTreeSet;
use std::net::IpAddr;

use leasehold_dataplane::connections;
use leasehold_dataplane::connections::usage::cpu_time;
use leasehold_dataplane::fence::boot_now;
use leasehold_node_core::host::tickles::{ByVip, CONNECTIONS_MAX, Scans, Tickles, by_vip};

#[derive(Default)]
pub(super) struct Scanner {
    pub(super) scans: Scans,
    has_warned: bool,
}

impl Scanner {
    pub(super) fn scan_if_due(&mut self, tickles: &mut Tickles) {
        if !tickles.is_serving() {
            return;
        }
        let counts = connections::counts();
        if !self.scans.is_due(counts, boot_now()) {
            return;
        }
        let begun = cpu_time();
        let found = self.list(&tickles.served_vips());
        let is_empty = found.is_empty();
        tickles.handle_scan(found);
        self.scans.handle_scan(counts, is_empty, cpu_time().saturating_sub(begun), boot_now());
    }

    pub(super) fn list(&mut self, vips: &BTreeSet<IpAddr>) -> ByVip {
        // With `tickle = false` there are none.
        if vips.is_empty() {
            return ByVip::new();
        }
        let found = connections::with_clients(vips, CONNECTIONS_MAX);
        if let Err(error) = &found
            && !std::mem::replace(&mut self.has_warned, true)
        {
            tracing::warn!(
                %error,
                "can't list this host's connections, so waiting clients won't learn of a failover; \
                 use a kernel with CONFIG_INET_DIAG"
            );
        }
        by_vip(found.unwrap_or_default())
    }
}
