//! Decides when a new holder takes connections up in the middle.
//!
//! With `mh`, every director sends a client to the same real server, so a connection can outlive its
//! director without any copy. But IPVS schedules a packet other than a SYN only with the sysctl
//! `sloppy_tcp`. That covers the whole host, and lets any stray ACK make an entry, so it is on only for
//! a limited time after a takeover.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::{BootNanos, Epoch, GroupId};

use super::Table;
use super::removals::has_tcp;

/// Long enough for all rounds of tickles, and for the retransmissions of a client that was not listed.
const ON_FOR: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct SloppyTcpWindow {
    /// The leases under which this director has served.
    leases: BTreeMap<GroupId, Epoch>,
    ends_at: Option<BootNanos>,
}

impl SloppyTcpWindow {
    /// Follows the services of `table`. `epoch` gives a group's lease, if that is open. Returns true at
    /// a takeover that needs the sysctl.
    pub fn handle_table(
        &mut self,
        table: &Table,
        epoch: impl Fn(GroupId) -> Option<Epoch>,
        now: BootNanos,
    ) -> bool {
        let before = std::mem::take(&mut self.leases);
        let mut is_useful = false;
        let mut is_takeover = false;
        for (key, service) in table {
            let Some(epoch) = epoch(service.group) else { continue };
            self.leases.insert(service.group, epoch);
            if service.settings.scheduler == "mh" && has_tcp(*key, service) {
                is_useful = true;
                is_takeover |= before.get(&service.group) != Some(&epoch);
            }
        }
        if is_takeover {
            self.ends_at = Some(now.after(ON_FOR));
        }
        self.ends_at = self.ends_at.filter(|end| is_useful && now < *end);
        is_takeover
    }

    /// `None` while the sysctl is not needed. At that time, call [`handle_table`](Self::handle_table).
    #[must_use]
    pub fn ends_at(&self) -> Option<BootNanos> {
        self.ends_at
    }
}
