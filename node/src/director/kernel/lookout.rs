//! Decides which netlink events make the kernel thread reconcile.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use leasehold_dataplane::Event;
use leasehold_dataplane::links::Link;
use leasehold_model::Zoned;

use super::is_among;

/// The work that netlink events have requested: a reconcile pass, and rereading the interfaces.
#[derive(Default)]
pub(super) struct Lookout {
    pub(super) look: bool,
    pub(super) links: bool,
}

impl Lookout {
    /// Records the work that `event` requires. Ignores the events caused by refreshing a VIP's
    /// lifetime.
    ///
    /// `bound` holds the VIPs that the last pass left bound. `owned` returns whether an address is
    /// a VIP.
    pub(super) fn hear(
        &mut self,
        event: Event,
        bound: &BTreeSet<Zoned>,
        owned: impl Fn(&IpAddr) -> bool,
    ) {
        match event {
            // A new non-VIP address may have become secondary to a VIP in the same subnet.
            Event::AddressAdded { address } => self.look |= !owned(&address),
            Event::AddressRemoved { address } => self.look |= is_among(bound, &address),
            Event::Filters => self.look = true,
            Event::Link { .. } | Event::Resync => {
                self.look = true;
                self.links = true;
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
pub(super) fn unheard(
    before: &BTreeMap<String, Link>,
    now: &BTreeMap<String, Link>,
) -> BTreeSet<String> {
    let heard = |name: &String, link: &Link| {
        let before = before.get(name).filter(|one| one.up);
        before.is_some_and(|one| (one.index, one.mac) == (link.index, link.mac))
    };
    let up = now.iter().filter(|(_, link)| link.up);
    up.filter(|(name, link)| !heard(name, link)).map(|(name, _)| name.clone()).collect()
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
    fn an_interface_that_a_lease_brought_is_no_change_of_the_machine() {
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
    fn neighbours_are_told_again_by_a_link_that_rose_or_has_another_address() {
        let before = links(2, 1, true);
        let told = |now: &BTreeMap<String, Link>| !unheard(&before, now).is_empty();
        assert!(!told(&before));
        assert!(told(&links(2, 9, true)), "another MAC address");
        assert!(told(&links(3, 1, true)), "recreated");
        assert!(!told(&links(2, 9, false)), "the link is down");
        assert!(!unheard(&links(2, 1, false), &before).is_empty());
    }

    #[test]
    fn an_address_of_the_machine_is_news_and_a_vip_that_is_renewed_is_not() {
        let vip = IpAddr::from([192, 0, 2, 1]);
        let looks = |event: Event, bound: &[IpAddr]| {
            let mut one = Lookout::default();
            one.hear(
                event,
                &bound.iter().map(|one| Zoned::new(*one, "eth0")).collect(),
                |address| *address == vip,
            );
            one.look
        };
        assert!(!looks(Event::AddressAdded { address: vip }, &[vip]));
        assert!(looks(Event::AddressAdded { address: [192, 0, 2, 11].into() }, &[vip]));
        assert!(looks(Event::AddressRemoved { address: vip }, &[vip]));
        assert!(!looks(Event::AddressRemoved { address: vip }, &[]));
    }
}
