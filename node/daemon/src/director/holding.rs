//! Tells, at the moment of asking, whether this director serves a group.

use std::collections::BTreeMap;
use std::net::IpAddr;

use leasehold_dataplane::fence::boot_now;
use leasehold_model::{Epoch, GroupId};
use leasehold_node_core::lease::member::{Desired, OpenLeases};
use tokio::sync::watch;
use tokio::sync::watch::error::RecvError;

#[derive(Clone)]
pub(crate) struct Holding {
    pub(crate) open: watch::Receiver<OpenLeases>,
    pub(crate) taken: watch::Receiver<BTreeMap<GroupId, Epoch>>,
}

impl Holding {
    /// The epoch of the group's lease, if its VIPs are bound and its deadline has not passed. That
    /// is right even if the lease thread hangs, or has not run since the process was frozen.
    pub(crate) fn epoch(&self, group: GroupId) -> Option<Epoch> {
        let lease = *self.open.borrow().get(&group)?;
        let is_taken = self.taken.borrow().get(&group) == Some(&lease.epoch);
        (is_taken && boot_now() < lease.until).then_some(lease.epoch)
    }

    /// The interface of a VIP of `group`, if this director serves it.
    pub(crate) fn interface(
        &self,
        desired: &watch::Receiver<Desired>,
        group: GroupId,
        vip: IpAddr,
    ) -> Option<String> {
        self.epoch(group)?;
        let plans = desired.borrow().open.clone();
        let binding = plans.get(&group)?.bindings.iter().find(|binding| binding.address == vip)?;
        Some(binding.interface.clone())
    }

    pub(crate) async fn changed(&mut self) -> Result<(), RecvError> {
        tokio::select! {
            changed = self.open.changed() => changed,
            changed = self.taken.changed() => changed,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use leasehold_node_core::lease::member::OpenLease;

    use super::*;

    #[test]
    fn a_lease_counts_once_it_is_bound_and_until_its_deadline_even_if_nobody_closes_it() {
        let (group, epoch) = (GroupId(1), Epoch(7));
        let held = |until, taken| {
            let open = watch::channel([(group, OpenLease { epoch, until })].into()).1;
            Holding { open, taken: watch::channel([(group, taken)].into()).1 }.epoch(group)
        };
        let later = boot_now().after(Duration::from_secs(3600));
        assert_eq!(held(later, epoch), Some(epoch));
        assert_eq!(held(later, Epoch(6)), None);
        assert_eq!(held(boot_now(), epoch), None);
    }
}
