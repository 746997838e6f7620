//! What only one history may serve: a VIP, a virtual MAC address, or an address in a cloud.

use std::collections::BTreeSet;
use std::net::IpAddr;

use leasehold_model::{Cloud, Config, Family, GroupId, Instance};
use serde::{Deserialize, Serialize};

use super::State;
use super::lineage::fnv1a_64;

/// A hash of such an item, in 62 bits. It is part of format 10.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Claim(pub u64);

pub type Claims = BTreeSet<Claim>;

impl Claim {
    /// A link-local address has no zone here, since each side may have its own name for a link.
    #[must_use]
    pub fn of_vip(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(address) => Self::hash("vip", &address.octets()),
            IpAddr::V6(address) => Self::hash("vip", &address.octets()),
        }
    }

    /// The instance's claims other than its VIPs. An instance that has nothing else claims its name,
    /// because its scripts may move an address.
    pub fn beside_vips(name: &str, instance: &Instance) -> impl Iterator<Item = Self> + use<> {
        let mac = instance.use_vmac.as_ref().map(|_| {
            let is_ipv6 = instance.family() == Family::Inet6;
            Self::hash("mac", &[u8::from(is_ipv6), instance.virtual_router_id])
        });
        let cloud = match instance.cloud.as_deref() {
            Some(Cloud::Aws(aws)) => aws.elastic_ip.as_ref(),
            Some(Cloud::Hetzner(_) | Cloud::Command(_)) | None => None,
        };
        let cloud = cloud.map(|allocation| Self::hash("cloud", allocation.as_bytes()));
        let is_bare = mac.is_none() && cloud.is_none() && instance.vips().next().is_none();
        [mac, cloud, is_bare.then(|| Self::hash("name", name.as_bytes()))].into_iter().flatten()
    }

    pub fn of_instance(name: &str, instance: &Instance) -> impl Iterator<Item = Self> {
        let vips = instance.vips().map(|vip| Self::of_vip(vip.address));
        vips.chain(Self::beside_vips(name, instance))
    }

    #[must_use]
    pub fn of_config(config: &Config) -> Claims {
        let instances = config.instances.iter();
        instances.flat_map(|(name, instance)| Self::of_instance(name, instance)).collect()
    }

    fn hash(kind: &str, item: &[u8]) -> Self {
        Self(fnv1a_64(kind.bytes().chain(item.iter().copied())) >> 2)
    }
}

impl State {
    /// The groups that can't open while `closed` is left to another history. Any other group serves
    /// its remaining VIPs.
    #[must_use]
    pub fn groups_closed_by(&self, closed: &Claims) -> BTreeSet<GroupId> {
        if closed.is_empty() {
            return BTreeSet::new();
        }
        let is_closed = |claim| closed.contains(&claim);
        // A provider attaches all of an instance's addresses.
        let is_blocked = |(name, instance): &(&str, &Instance)| match instance.cloud {
            Some(_) => Claim::of_instance(name, instance).any(is_closed),
            None => Claim::beside_vips(name, instance).any(is_closed),
        };
        let has_nothing_left = |(name, instance): &(&str, &Instance)| {
            Claim::of_instance(name, instance).all(is_closed)
        };
        let units = self.units().filter(|(unit, ..)| {
            unit.members.iter().any(is_blocked) || unit.members.iter().all(has_nothing_left)
        });
        units.map(|(_, group, _)| group).collect()
    }
}
