//! VIP addresses: the desired bindings, the actual bindings, and the difference.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;

use leasehold_model::{GroupId, Network, Scope, Zoned};

/// A VIP as it should be bound on this director.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binding {
    pub address: IpAddr,
    pub prefix: u8,
    pub interface: String,
    /// IPv4 only. `None`: the kernel uses the interface's name.
    pub label: Option<String>,
    /// IPv4 only. `None`: no broadcast address.
    pub broadcast: Option<Ipv4Addr>,
    pub scope: Scope,
    /// The group whose lease covers this VIP.
    pub group: GroupId,
}

/// An address in the kernel, whichever program bound it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bound {
    pub address: IpAddr,
    pub prefix: u8,
    pub interface: String,
    /// `None` if the label is the interface's name.
    pub label: Option<String>,
    pub broadcast: Option<Ipv4Addr>,
    /// The kernel's `rt_scope_t`, which has more values than [`Scope`].
    pub scope: u8,
    /// IPv4 only: an earlier address of the same subnet is the primary.
    pub secondary: bool,
    /// True for the machine's own address. Such an address lacks the lifetime of a VIP.
    pub own: bool,
}

/// One request to the kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddressOp {
    Unbind(Bound),
    Bind(Binding),
}

/// The kernel's number of a scope (`rt_scope_t`).
#[must_use]
pub fn scope_number(scope: Scope) -> u8 {
    match scope {
        Scope::Global => 0,
        Scope::Site => 200,
        Scope::Link => 253,
        Scope::Host => 254,
    }
}

impl Bound {
    #[must_use]
    pub fn vip(&self) -> Zoned {
        Zoned::new(self.address, &self.interface)
    }
}

impl Binding {
    /// The key that identifies this VIP.
    #[must_use]
    pub fn vip(&self) -> Zoned {
        Zoned::new(self.address, &self.interface)
    }

    /// The address as the kernel lists it once it is bound, if it is the first of its subnet.
    #[must_use]
    pub fn as_bound(&self) -> Bound {
        Bound {
            address: self.address,
            prefix: self.prefix,
            interface: self.interface.clone(),
            label: self.label.clone().filter(|label| *label != self.interface),
            broadcast: self.broadcast,
            scope: scope_number(self.scope),
            secondary: false,
            own: false,
        }
    }

    /// Whether `bound` matches this binding in every attribute.
    #[must_use]
    pub fn is(&self, bound: &Bound) -> bool {
        let label = self.label.as_ref().filter(|label| **label != self.interface);
        let wanted = (self.address, self.prefix, &self.interface);
        let same = wanted == (bound.address, bound.prefix, &bound.interface);
        match self.address {
            // The kernel derives an IPv6 address's scope from the address, and IPv6 has no labels.
            IpAddr::V6(_) => same,
            IpAddr::V4(_) => {
                same && label == bound.label.as_ref()
                    && self.broadcast == bound.broadcast
                    && scope_number(self.scope) == bound.scope
            }
        }
    }

    /// Whether `bound` is this binding, or the same address configured as the machine's own.
    #[must_use]
    pub fn is_served_by(&self, bound: &Bound) -> bool {
        let here = (self.address, &self.interface) == (bound.address, &bound.interface);
        self.is(bound) || (bound.own && here)
    }
}

/// The requests that change `actual` into `desired`, for the VIPs in `owned` or in `desired`.
///
/// Other addresses are left alone. A VIP that is also the machine's own address is left alone too,
/// and is used as it is. A VIP of ours that differs in any attribute is unbound and bound again.
/// All unbinds precede all binds, so a VIP that moves is never on two interfaces.
#[must_use]
pub fn diff(desired: &[Binding], actual: &[Bound], owned: &BTreeSet<Zoned>) -> Vec<AddressOp> {
    let wanted = by_vip(desired);
    let mut ops = Vec::new();
    let mut present = BTreeSet::new();
    for bound in actual {
        match wanted.get(&bound.vip()) {
            Some(binding) if binding.is_served_by(bound) => {
                present.insert(bound.vip());
            }
            _ if bound.own => {}
            Some(_) => ops.push(AddressOp::Unbind(bound.clone())),
            None if owned.contains(&bound.vip()) => ops.push(AddressOp::Unbind(bound.clone())),
            None => {}
        }
    }
    // Keep the order of the configuration: the first VIP of a subnet becomes its primary address.
    let missing = desired.iter().filter(|binding| present.insert(binding.vip()));
    ops.extend(missing.cloned().map(AddressOp::Bind));
    ops
}

/// The bindings of `desired` that are not bound.
#[must_use]
pub fn missing(desired: &[Binding], actual: &[Bound]) -> Vec<Binding> {
    let wanted = by_vip(desired);
    let serves = |bound: &&Bound| {
        wanted.get(&bound.vip()).is_some_and(|binding| binding.is_served_by(bound))
    };
    let there: BTreeSet<Zoned> = actual.iter().filter(serves).map(Bound::vip).collect();
    desired.iter().filter(|binding| !there.contains(&binding.vip())).cloned().collect()
}

/// The VIPs that are present only as the machine's own addresses. Such an address must not be
/// renewed: it would get a VIP's short lifetime, and expire with the lease.
#[must_use]
pub fn served_by_own(desired: &[Binding], actual: &[Bound]) -> BTreeSet<Zoned> {
    let wanted = by_vip(desired);
    let mut ours = BTreeSet::new();
    let mut served = BTreeSet::new();
    for bound in actual {
        let Some(binding) = wanted.get(&bound.vip()) else { continue };
        if !bound.own && binding.is(bound) {
            ours.insert(bound.vip());
        } else if binding.is_served_by(bound) {
            served.insert(bound.vip());
        }
    }
    &served - &ours
}

/// The VIPs that the kernel lists before one of the machine's own addresses. These VIPs must be
/// rebound, so that the machine's address comes first. `actual` is in the kernel's order.
///
/// The kernel uses the first address of a subnet as the source address. If no subnet fits, it uses
/// the first address of the interface. When a network manager flushes a host address and adds it
/// again, that address is listed after the VIPs. Health checks and connections to peers would then
/// use a VIP as their source, and break when the lease ends. IPv6 has no such order, and avoids
/// a VIP that is deprecated.
#[must_use]
pub fn ahead_of_own(
    desired: &[Binding],
    actual: &[Bound],
    owned: &BTreeSet<Zoned>,
) -> Vec<(Bound, Binding)> {
    let wanted = by_vip(desired);
    // Walk the addresses backwards. On meeting one of the machine's own addresses, add its
    // interface to `behind` and its subnet to `beside`.
    let mut behind = BTreeSet::new();
    let mut beside = BTreeSet::new();
    let mut ours = Vec::new();
    let mut ahead = BTreeSet::new();
    for bound in actual.iter().rev().filter(|bound| bound.address.is_ipv4() && bound.scope == 0) {
        let binding = wanted.get(&bound.vip());
        let place = (&bound.interface, Network::of(bound.address, bound.prefix));
        // A VIP that was added manually does not count as a host address.
        if binding.is_none() && !owned.contains(&bound.vip()) {
            // A secondary address is listed after all primaries, whatever their subnet.
            if !bound.secondary {
                behind.insert(&bound.interface);
            }
            beside.insert(place);
        } else if let Some(binding) = binding.filter(|binding| !bound.own && binding.is(bound)) {
            let is_first = !bound.secondary && beside.contains(&place);
            if is_first || behind.contains(&bound.interface) {
                ahead.insert(place);
            }
            ours.push((bound, *binding, place));
        }
    }
    // Rebind all VIPs of an affected subnet: unbinding only the primary would promote the next VIP.
    let moved = ours.into_iter().rev().filter(|(_, _, place)| ahead.contains(place));
    moved.map(|(bound, binding, _)| (bound.clone(), binding.clone())).collect()
}

/// Indexes `desired` by VIP. If a VIP is listed twice, the first binding wins.
fn by_vip(desired: &[Binding]) -> BTreeMap<Zoned, &Binding> {
    desired.iter().rev().map(|binding| (binding.vip(), binding)).collect()
}

/// The range of keys that have `address`, for a search in a sorted map or set.
#[must_use]
pub fn in_any_zone(address: IpAddr) -> RangeInclusive<Zoned> {
    Zoned { address, zone: 0 }..=Zoned { address, zone: u32::MAX }
}
