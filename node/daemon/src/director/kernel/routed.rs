//! Routed VIPs: while such a VIP is bound, a routing daemon announces a route to it.
//!
//! If Leasehold's daemon and guard both freeze or die, the fence closes but the address stays
//! bound. Until the address expires, the route diverts clients from the next holder. So routed VIPs
//! get the shortest lifetime that outlasts a lease.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_dataplane::plan::Binding;
use leasehold_model::Zoned;
use leasehold_node_core::lease::member::Desired;

use super::KernelThread;

/// How many times a short lifetime is renewed within its duration.
pub(super) const REFRESHES: u32 = 5;

/// With more VIPs than this, a pass on a busy machine could outlast a short lifetime.
const MOST_BOUND: usize = 256;

/// The ttl, rounded up to the whole seconds that the kernel counts in.
pub(super) fn lifetime(ttl: Duration) -> Duration {
    Duration::from_secs(ttl.as_secs() + u64::from(ttl.subsec_nanos() > 0))
}

/// The VIPs that get the short [`lifetime`].
fn short_lived<'a>(
    bindings: impl IntoIterator<Item = &'a Binding>,
    is_routed: impl Fn(&Binding) -> bool,
) -> BTreeSet<Zoned> {
    let first: Vec<&Binding> = bindings.into_iter().take(MOST_BOUND + 1).collect();
    if first.len() > MOST_BOUND {
        return BTreeSet::new();
    }
    first.into_iter().filter(|binding| is_routed(binding)).map(Binding::vip).collect()
}

impl KernelThread {
    pub(super) fn update_short_lived(&mut self, desired: &Desired) {
        self.short_lived = short_lived(desired.bindings(), |binding| self.is_routed(binding));
    }

    /// Whether clients reach the VIP by a route. True if the VIP's interface has no neighbours.
    /// Also true for a /32 or /128 on a veth whose addresses are all VIPs: such a veth is used as a
    /// dummy interface.
    pub(super) fn is_routed(&self, vip: &Binding) -> bool {
        let is_host = vip.prefix == if vip.address.is_ipv4() { 32 } else { 128 };
        self.links.get(&vip.interface).is_some_and(|link| {
            let is_bare = link.is_veth && !self.kernel.has_address_on(&vip.interface);
            !link.has_neighbours || (is_host && is_bare)
        })
    }
}

#[cfg(test)]
mod tests {
    use leasehold_model::{GroupId, Scope};

    use super::*;

    #[test]
    fn a_short_lifetime_is_never_shorter_than_the_lease() {
        let seconds = |ms| lifetime(Duration::from_millis(ms)).as_secs();
        assert_eq!([250, 1000, 1001, 3000].map(seconds), [1, 1, 2, 3]);
    }

    #[test]
    fn only_routed_vips_get_short_lifetimes_and_only_while_few_are_bound() {
        let vip = |nth: u16| Binding {
            address: [0x2001, 0xdb8, 0, 0, 0, 0, 0, nth].into(),
            prefix: 128,
            interface: if nth == 0 { "lo" } else { "eth0" }.to_owned(),
            label: None,
            broadcast: None,
            scope: Scope::Global,
            group: GroupId(1),
        };
        let all: Vec<Binding> = (0..).map(vip).take(MOST_BOUND + 1).collect();
        let on_lo = |binding: &Binding| binding.interface == "lo";
        assert_eq!(short_lived(&all[..MOST_BOUND], on_lo), [all[0].vip()].into());
        assert_eq!(short_lived(&all, on_lo), [].into());
    }
}
