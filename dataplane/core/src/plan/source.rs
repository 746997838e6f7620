//! Chooses the source address of a director's own connections.
//!
//! The kernel picks a VIP if the VIP's prefix is longer than that of the machine's address, or if a
//! route names the VIP as `src`. A check from a VIP fails at every real server that has the VIP
//! itself (DR, TUN), and a connection to a peer breaks when the lease ends. IPv6 VIPs are bound as
//! deprecated addresses, which the kernel avoids unless a route names them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use leasehold_model::{Family, Network};

use super::Bound;

/// The VIPs that may be bound, and the machine's other addresses.
#[derive(Clone, Debug, Default)]
pub struct SourceTable {
    /// Maps each VIP to its interface.
    vips: BTreeMap<IpAddr, String>,
    own: Vec<Bound>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceChoice {
    /// Use the kernel's choice, which is not a VIP.
    Kernel,
    /// Bind to this address.
    Own(IpAddr),
    /// The machine's only address on the destination's network is a VIP. `elsewhere` is the
    /// machine's best non-VIP address.
    OnlyVip { elsewhere: Option<IpAddr> },
}

impl SourceTable {
    #[must_use]
    pub fn new<'a>(vips: impl Iterator<Item = (IpAddr, &'a String)>, actual: &[Bound]) -> Self {
        let vips = vips.filter(|(vip, _)| is_replaceable(*vip));
        let vips: BTreeMap<_, _> = vips.map(|(vip, interface)| (vip, interface.clone())).collect();
        let is_own = |bound: &&Bound| bound.scope == 0 && !vips.contains_key(&bound.address);
        Self { own: actual.iter().filter(is_own).cloned().collect(), vips }
    }

    /// Records that `vip` is about to be bound to `interface`.
    pub fn add_vip(&mut self, vip: IpAddr, interface: &str) {
        self.vips.extend(is_replaceable(vip).then(|| (vip, interface.to_owned())));
    }

    /// Records that `vip` was unbound.
    pub fn remove_vip(&mut self, vip: IpAddr) {
        self.vips.remove(&vip);
    }

    #[must_use]
    pub fn has_vips(&self, family: Family) -> bool {
        // The keys are sorted by family.
        let ends = [self.vips.first_key_value(), self.vips.last_key_value()];
        ends.into_iter().flatten().any(|(vip, _)| Family::of(*vip) == family)
    }

    /// Chooses the source address for a connection to `to`. `picked` is the kernel's choice.
    ///
    /// If `picked` is a VIP, the first choice is an address in the network of `to`. The second is
    /// an address in the VIP's network, and the third is a /32 or /128 on the VIP's interface (common in
    /// clouds). `to` may have no route back to any other address.
    #[must_use]
    pub fn choose(&self, picked: IpAddr, to: IpAddr) -> SourceChoice {
        let interface = match self.vips.get(&picked) {
            Some(interface) if picked != to => interface,
            Some(_) | None => return SourceChoice::Kernel,
        };
        let host_prefix = if to.is_ipv4() { 32 } else { 128 };
        let rank = |bound: &&Bound| {
            let network = Network::of(bound.address, bound.prefix);
            let here = bound.interface == *interface;
            [
                network.contains(to),
                network.contains(picked),
                here && bound.prefix == host_prefix,
                here,
            ]
        };
        let same_family = self.own.iter().filter(|bound| bound.address.is_ipv4() == to.is_ipv4());
        // On a tie, the first address wins.
        match same_family.rev().max_by_key(rank) {
            Some(best) if rank(&best)[..3].contains(&true) => SourceChoice::Own(best.address),
            best => SourceChoice::OnlyVip { elsewhere: best.map(|bound| bound.address) },
        }
    }
}

/// The kernel picks a link-local IPv6 VIP only where no global address could take its place.
fn is_replaceable(vip: IpAddr) -> bool {
    !matches!(vip, IpAddr::V6(vip) if vip.is_unicast_link_local())
}
