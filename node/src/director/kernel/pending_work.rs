//! Decides which netlink events make the kernel thread reconcile.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use leasehold_dataplane::Event;
use leasehold_dataplane::links::Link;
use leasehold_model::Zoned;

use super::is_among;

/// The work that netlink events have requested: a reconcile pass, and rereading the interfaces.
#[derive(Default)]
pub(super) struct PendingWork {
    pub(super) reconcile: bool,
    pub(super) reread_links: bool,
}

impl PendingWork {
    /// Records the work that `event` requires. Ignores the events caused by refreshing a VIP's
    /// lifetime.
    ///
    /// `bound` holds the VIPs that the last pass left bound. `owned` returns whether an address is
    /// a VIP.
    pub(super) fn handle_event(
        &mut self,
        event: Event,
        bound: &BTreeSet<Zoned>,
        owned: impl Fn(&IpAddr) -> bool,
    ) {
        match event {
            // A new non-VIP address may have become secondary to a VIP in the same subnet.
            Event::AddressAdded { address } => self.reconcile |= !owned(&address),
            Event::AddressRemoved { address } => self.reconcile |= is_among(bound, &address),
            Event::Filters => self.reconcile = true,
            Event::Link { .. } | Event::Resync => {
                self.reconcile = true;
                self.reread_links = true;
            }
        }
    }
}

/// Interfaces that appeared, vanished, went up or down, got another MTU, or were replaced under the
/// same name. Our own macvlans are ignored, because they come and go with leases.
pub(super) fn changed(
    before: &BTreeMap<String, Link>,
    now: &BTreeMap<String, Link>,
) -> BTreeSet<String> {
    let differs = |name: &&String| {
        let [was, is] = [before, now].map(|links| links.get(*name).filter(|link| !link.ours));
        was != is
    };
    before.keys().chain(now.keys()).filter(differs).cloned().collect()
}

/// Interfaces whose VIPs must be announced again, because the interface came up, was recreated, or
/// got another MAC address.
pub(super) fn to_reannounce(
    before: &BTreeMap<String, Link>,
    now: &BTreeMap<String, Link>,
) -> BTreeSet<String> {
    let is_unchanged = |name: &String, link: &Link| {
        let before = before.get(name).filter(|old| old.up);
        before.is_some_and(|old| (old.index, old.mac) == (link.index, link.mac))
    };
    let up = now.iter().filter(|(_, link)| link.up);
    up.filter(|(name, link)| !is_unchanged(name, link)).map(|(name, _)| name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use leasehold_dataplane::frame::Mac;

    use super::*;

    fn links(index: u32, last: u8, up: bool) -> BTreeMap<String, Link> {
        let link = Link {
            index,
            up,
            mac: Some(Mac([2, 0, 0, 0, 0, last])),
            mtu: 1500,
            ours: false,
            has_neighbours: true,
            is_veth: false,
        };
        [("eth0".to_owned(), link)].into()
    }

    /// Otherwise each new lease would create the macvlan and thereby reset the probe backoff.
    #[test]
    fn our_own_macvlan_is_not_an_interface_change() {
        let before = links(2, 1, true);
        let with = |ours: bool| {
            let mut now = before.clone();
            now.insert("vrrp.51".to_owned(), Link { ours, ..before["eth0"].clone() });
            changed(&before, &now)
        };
        assert_eq!(with(true), BTreeSet::new());
        assert_eq!(with(false), ["vrrp.51".to_owned()].into());
        assert_eq!(changed(&before, &links(2, 1, false)), ["eth0".to_owned()].into());
    }

    #[test]
    fn vips_are_announced_again_after_link_up_or_a_new_mac_address() {
        let before = links(2, 1, true);
        let is_announced = |now: &BTreeMap<String, Link>| !to_reannounce(&before, now).is_empty();
        assert!(!is_announced(&before));
        assert!(is_announced(&links(2, 9, true)), "another MAC address");
        assert!(is_announced(&links(3, 1, true)), "recreated");
        assert!(!is_announced(&links(2, 9, false)), "the link is down");
        assert!(!to_reannounce(&links(2, 1, false), &before).is_empty());
    }

    #[test]
    fn a_new_address_triggers_a_reconcile_but_a_renewed_vip_does_not() {
        let vip = IpAddr::from([192, 0, 2, 1]);
        let reconciles = |event: Event, bound: &[IpAddr]| {
            let mut pending = PendingWork::default();
            pending.handle_event(
                event,
                &bound.iter().map(|address| Zoned::new(*address, "eth0")).collect(),
                |address| *address == vip,
            );
            pending.reconcile
        };
        assert!(!reconciles(Event::AddressAdded { address: vip }, &[vip]));
        assert!(reconciles(Event::AddressAdded { address: [192, 0, 2, 11].into() }, &[vip]));
        assert!(reconciles(Event::AddressRemoved { address: vip }, &[vip]));
        assert!(!reconciles(Event::AddressRemoved { address: vip }, &[]));
    }
}
