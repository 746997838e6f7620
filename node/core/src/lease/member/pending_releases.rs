//! Releases that must not be sent before their addresses are unbound.

use std::collections::BTreeMap;

use leasehold_model::{Epoch, GroupId};

/// Maps each lease to the serial of the [`Desired`](super::Desired) that unbinds the lease's
/// addresses.
#[derive(Debug, Default)]
pub(super) struct PendingReleases(BTreeMap<(GroupId, Epoch), u64>);

impl PendingReleases {
    /// Queues a release. A repeated release keeps its first serial, because no address is bound
    /// again in that epoch.
    pub(super) fn add(&mut self, group: GroupId, epoch: Epoch, serial: u64) {
        self.0.entry((group, epoch)).or_insert(serial);
    }

    /// Removes and returns the leases whose addresses were unbound by a serial up to `done`.
    pub(super) fn take(&mut self, done: u64) -> Vec<(GroupId, Epoch)> {
        self.0.extract_if(.., |_, serial| *serial <= done).map(|(lease, _)| lease).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_that_is_repeated_while_it_waits_is_sent_once() {
        let mut given_up = PendingReleases::default();
        let (group, epoch) = (GroupId(1), Epoch(7));
        given_up.add(group, epoch, 3);
        given_up.add(group, epoch, 5);
        given_up.add(group, Epoch(9), 6);
        assert_eq!(given_up.take(2), []);
        assert_eq!(given_up.take(3), [(group, epoch)]);
        assert_eq!(given_up.take(5), []);
        // A release that is still not committed is queued and sent again.
        given_up.add(group, epoch, 5);
        assert_eq!(given_up.take(6), [(group, epoch), (group, Epoch(9))]);
    }
}
