//! Which VIPs of a change are probed on their links, and which answers show that a VIP is in use.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use leasehold_dataplane_core::frame::Mac;
use leasehold_dataplane_core::plan::remote_address;
use leasehold_model::{Config, ForeignMaster, Network, Zoned};

use crate::placement::networks;

/// The MAC addresses that replied for each address.
type Answers = BTreeMap<IpAddr, BTreeSet<Mac>>;

/// The host parts of the sample addresses repeat these bytes, so they lie far apart.
const SAMPLE_PATTERNS: [u8; 3] = [0x35, 0x9a, 0xd3];

/// A proxy may delay its replies; Linux does so by up to 0.8 s.
const PROXY_REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// VIPs of one interface, each with its network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkVips(BTreeMap<IpAddr, Network>);

/// The added VIPs for which nobody should answer yet, by the interface of `director`. `retiring` are
/// the removed VIPs that their last holder may still serve.
#[must_use]
pub fn added_vips(
    before: &Config,
    after: &Config,
    director: &str,
    retiring: &BTreeSet<IpAddr>,
) -> BTreeMap<String, LinkVips> {
    let old = before.instances.values();
    let known: BTreeSet<Zoned> =
        old.flat_map(|old| old.vips().map(|vip| old.zoned_at(vip, director))).collect();
    let mut added: BTreeMap<String, LinkVips> = BTreeMap::new();
    for (_, instance) in after.instances_at(director) {
        let yields = instance.adverts.foreign_master == ForeignMaster::Yield;
        if yields || instance.shared || instance.cloud.is_some() {
            continue;
        }
        for (interface, network, vip) in networks(instance, director) {
            if !known.contains(&instance.zoned_at(vip, director))
                && !retiring.contains(&vip.address)
            {
                added.entry(interface.to_owned()).or_default().0.insert(vip.address, network);
            }
        }
    }
    added
}

impl LinkVips {
    /// All the VIPs that `director` would have on `interface`.
    #[must_use]
    pub fn of(config: &Config, director: &str, interface: &str) -> Self {
        let all = config.instances.values().flat_map(|instance| networks(instance, director));
        let here = all.filter(|(name, ..)| *name == interface);
        Self(here.map(|(_, network, vip)| (vip.address, network)).collect())
    }

    /// The machines that answer for the `asked` VIPs in `timeout`, without proxies. `ask` probes
    /// addresses, and waits the given time for replies.
    ///
    /// # Errors
    /// If `ask` fails.
    pub fn owners<E>(
        &self,
        asked: &[IpAddr],
        timeout: Duration,
        ask: impl Fn(&[IpAddr], Duration) -> Result<Answers, E>,
    ) -> Result<Answers, E> {
        let answered = ask(asked, timeout)?;
        if answered.is_empty() {
            return Ok(answered);
        }
        let probed = ask(&self.proxy_probes(&answered), PROXY_REPLY_TIMEOUT)?;
        Ok(self.without_proxies(answered, &probed))
    }

    #[must_use]
    pub fn addresses(&self) -> Vec<IpAddr> {
        self.0.keys().copied().collect()
    }

    /// The addresses to probe next, to tell the owners of the `answered` VIPs from proxies.
    fn proxy_probes(&self, answered: &Answers) -> Vec<IpAddr> {
        let of_vip =
            |vip: &IpAddr| self.samples(*vip).into_iter().chain([remote_address(vip.is_ipv4())]);
        Vec::from_iter(BTreeSet::from_iter(answered.keys().flat_map(of_vip)))
    }

    /// Removes the machines that answer for every address, going by the answers to the
    /// [`proxy_probes`](Self::proxy_probes).
    fn without_proxies(&self, mut answered: Answers, probed: &Answers) -> Answers {
        answered.retain(|vip, macs| {
            macs.retain(|mac| {
                let answers =
                    |address: &IpAddr| probed.get(address).is_some_and(|all| all.contains(mac));
                // A server may have one of the samples by chance, and a proxy may skip one.
                !answers(&remote_address(vip.is_ipv4()))
                    && self.samples(*vip).into_iter().filter(answers).count() < 2
            });
            !macs.is_empty()
        });
        answered
    }

    /// A few other addresses in the network of `vip`.
    fn samples(&self, vip: IpAddr) -> BTreeSet<IpAddr> {
        let sample = |byte: u8| -> Option<IpAddr> {
            let network = self.0.get(&vip)?;
            let shift = u32::from(network.prefix);
            Some(match network.address {
                IpAddr::V4(base) => (base
                    | (Ipv4Addr::from([byte; 4])
                        & Ipv4Addr::from_bits(u32::MAX.checked_shr(shift)?)))
                .into(),
                IpAddr::V6(base) => (base
                    | (Ipv6Addr::from([byte; 16])
                        & Ipv6Addr::from_bits(u128::MAX.checked_shr(shift)?)))
                .into(),
            })
        };
        let all = SAMPLE_PATTERNS.into_iter().filter_map(sample);
        all.filter(|address| !self.0.contains_key(address)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{WEB, read};
    use super::*;

    const NEW: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));

    fn with_new_vip() -> Config {
        read(&WEB.replace("2.2/24", "2.7/24"))
    }

    fn added(after: &Config, retiring: &[IpAddr]) -> Option<LinkVips> {
        added_vips(&read(WEB), after, "ds1", &retiring.iter().copied().collect()).remove("eth0")
    }

    #[test]
    fn only_a_vip_for_which_nobody_may_answer_is_probed() {
        assert_eq!(added(&with_new_vip(), &[]).unwrap().addresses(), [NEW]);
        assert_eq!(added(&with_new_vip(), &[NEW]), None);
        assert_eq!(added(&read(&WEB.replace("web", "www")), &[]), None);
        let (mut shared, mut yielding) = (with_new_vip(), with_new_vip());
        shared.instances.get_mut("web").unwrap().shared = true;
        yielding.instances.get_mut("web").unwrap().adverts.foreign_master = ForeignMaster::Yield;
        assert_eq!((added(&shared, &[]), added(&yielding, &[])), (None, None));
    }

    #[test]
    fn a_server_is_told_from_the_proxies_that_answer_beside_it() {
        let vips = added(&with_new_vip(), &[]).unwrap();
        let [server, router, switch] = [1, 2, 3].map(|last| Mac([2, 0, 0, 0, 0, last]));
        let answered = Answers::from([(NEW, [server, router, switch].into())]);
        // The remote address comes first.
        let macs = [router, server, switch, switch].map(|mac| BTreeSet::from([mac]));
        let probed = vips.proxy_probes(&answered).into_iter().zip(macs).collect();
        assert_eq!(
            vips.without_proxies(answered, &probed),
            Answers::from([(NEW, [server].into())])
        );
    }

    #[test]
    fn a_proxy_for_the_subnet_is_no_owner_but_a_router_with_many_vips_is() {
        let is_owned = |config: &Config| {
            let ask = |addresses: &[IpAddr], _: Duration| {
                let near = addresses.iter().filter(|address| **address != remote_address(true));
                Ok::<Answers, ()>(near.map(|address| (*address, [Mac([2; 6])].into())).collect())
            };
            let vips = LinkVips::of(config, "ds1", "eth0");
            vips.owners(&[NEW], Duration::ZERO, ask).unwrap().contains_key(&NEW)
        };
        assert!(!is_owned(&with_new_vip()));
        let samples = r#"2.7/24", "192.0.2.53/24", "192.0.2.154/24"#;
        assert!(is_owned(&read(&WEB.replace("2.2/24", samples))));
    }
}
