//! Decides for how long a new holder takes up connections of which it has no copy.
//!
//! With `mh`, every director sends a client to the same real server, so a connection can outlive its
//! director without any copy. But IPVS schedules a packet other than a SYN only with the sysctl
//! `sloppy_tcp`. That covers the whole host, and lets any stray ACK make an entry, so it is on only for
//! a limited time.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::{BootNanos, Epoch, GroupId};

use super::removals::has_tcp;
use super::{Key, Service, Table};

/// Long enough for the retransmissions of a client.
const SLOPPY_TCP_FOR: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct Takeovers(BTreeMap<GroupId, Takeover>);

/// An open lease.
#[derive(Clone, Copy, Debug)]
struct Takeover {
    epoch: Epoch,
    at: BootNanos,
    has_copy: bool,
}

impl Takeovers {
    /// `epoch` is `None` if the group's lease is not open. `has_copy` tells whether this director has a
    /// current copy of the group's connections.
    pub fn handle_lease(
        &mut self,
        group: GroupId,
        epoch: Option<Epoch>,
        has_copy: bool,
        now: BootNanos,
    ) {
        let known = self.0.remove(&group).filter(|known| Some(known.epoch) == epoch);
        let takeover = |epoch| known.unwrap_or(Takeover { epoch, at: now, has_copy });
        self.0.extend(epoch.map(|epoch| (group, takeover(epoch))));
    }

    /// Until when `table` needs `sloppy_tcp`. `None` if it does not. Copies count only if this host
    /// `can_write` them.
    #[must_use]
    pub fn sloppy_tcp_until(
        &self,
        table: &Table,
        can_write: bool,
        now: BootNanos,
    ) -> Option<BootNanos> {
        let end = |(key, service): (&Key, &Service)| {
            let takeover = self.0.get(&service.group)?;
            let is_copied = takeover.has_copy && service.keeps_connections && can_write;
            (service.settings.scheduler == "mh" && has_tcp(*key, service) && !is_copied)
                .then(|| takeover.at.after(SLOPPY_TCP_FOR))
        };
        table.iter().filter_map(end).max().filter(|end| now < *end)
    }
}
