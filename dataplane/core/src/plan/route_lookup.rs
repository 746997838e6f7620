//! Before a director takes a VIP, checks that it has routes for replying to the VIP's clients.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use leasehold_model::Network;

/// The route that the kernel selects for an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RouteLookup {
    /// The route's prefix length; 0 for the default route.
    pub prefix: u8,
    /// The index of the outgoing interface, if there is exactly one.
    pub interface: Option<u32>,
    /// Leasehold installed the route for a lease.
    pub ours: bool,
}

/// A routing problem that keeps a director from replying to clients. The variants are ordered from
/// least to most severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RoutingProblem {
    /// There is no default route, so clients behind routers get no replies.
    NoDefault,
    /// The default route leaves by another interface, so strict `rp_filter` drops client packets.
    Filtered,
    /// There is no route to the VIP's network until binding the VIP creates one.
    OnlyVipRoute,
    /// Replies to the VIP's network leave by another interface.
    WrongInterface,
    /// There is no route to any client.
    NoRoute,
}

/// One director's routes to the clients of a VIP on the interface with index `index`.
#[derive(Clone, Copy, Debug)]
pub struct ClientRoutes {
    pub index: u32,
    /// The interface has one of the machine's own addresses in the VIP's network. If the subnet
    /// route is missing, it is restored while the VIP is held ([`super::local_networks`]).
    pub has_own_address: bool,
    /// Binding the VIP creates no subnet route.
    pub is_host_address: bool,
    /// This director holds the VIP, so routes that were installed for the lease count.
    pub is_held: bool,
    /// The route to another address in the VIP's network.
    pub near: Option<RouteLookup>,
    /// The route to clients behind routers.
    pub far: Option<RouteLookup>,
    /// `rp_filter` is strict.
    pub strict: bool,
}

/// The host's own routes to the clients of one network, as they were last seen.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostRoutes {
    /// For `near` and `far`. `None` if a route of a lease has always been in front.
    last_seen: [Option<Option<RouteLookup>>; 2],
}

impl HostRoutes {
    /// The routes of another lease may vanish, and they hide the host's routes from a lookup. So
    /// unless the VIP is held here, this replaces them with what was there before.
    pub fn uncover(&mut self, mut routes: ClientRoutes) -> ClientRoutes {
        for (found, seen) in
            [&mut routes.near, &mut routes.far].into_iter().zip(&mut self.last_seen)
        {
            if found.is_none_or(|route| !route.ours) {
                *seen = Some(*found);
            } else if !routes.is_held {
                *found = seen.unwrap_or(*found);
            }
        }
        routes
    }
}

impl ClientRoutes {
    #[must_use]
    pub fn problem(&self) -> Option<RoutingProblem> {
        let Self { near, far, .. } = *self;
        let leaves_here =
            |route: RouteLookup| route.interface.is_none_or(|index| index == self.index);
        if !self.has_own_address && !near.is_some_and(|route| self.is_held || leaves_here(route)) {
            return Some(match near {
                _ if !self.is_host_address => RoutingProblem::OnlyVipRoute,
                Some(_) => RoutingProblem::WrongInterface,
                None => RoutingProblem::NoRoute,
            });
        }
        match far {
            None => Some(RoutingProblem::NoDefault),
            Some(route) if self.strict && !leaves_here(route) => Some(RoutingProblem::Filtered),
            Some(_) => None,
        }
    }
}

impl RoutingProblem {
    /// Describes the problem for `vip` on `interface`.
    #[must_use]
    pub fn describe(self, vip: IpAddr, interface: &str) -> String {
        match self {
            Self::NoDefault => {
                let family = if vip.is_ipv4() { "IPv4" } else { "IPv6" };
                format!("there is no {family} default route")
            }
            Self::Filtered => format!(
                "net.ipv4.conf.{interface}.rp_filter is strict, and the default route uses \
                 another interface"
            ),
            Self::OnlyVipRoute => format!("{interface} has no address in the network of {vip}"),
            Self::WrongInterface => {
                format!("the route to the network of {vip} does not use {interface}")
            }
            Self::NoRoute => {
                format!(
                    "{interface} has no address in the network of {vip}, and there is no route to \
                     clients"
                )
            }
        }
    }
}

/// An address in `network` that is near `vip` and not in `taken`. `None` if none is found.
#[must_use]
pub fn neighbour_address(
    vip: IpAddr,
    network: Network,
    taken: &BTreeSet<IpAddr>,
) -> Option<IpAddr> {
    /// How many addresses to try: more than any one network has VIPs.
    const TRIED: u32 = 1 << 13;
    let nth = |n: u32| -> IpAddr {
        match vip {
            IpAddr::V4(vip) => Ipv4Addr::from_bits(vip.to_bits() ^ n).into(),
            IpAddr::V6(vip) => Ipv6Addr::from_bits(vip.to_bits() ^ u128::from(n)).into(),
        }
    };
    (1..TRIED).map(nth).find(|address| network.contains(*address) && !taken.contains(address))
}

/// An address that represents clients behind routers. No machine has it (RFC 7600, RFC 9637).
#[must_use]
pub fn remote_address(v4: bool) -> IpAddr {
    if v4 { [192, 0, 0, 8].into() } else { [0x3fff, 0, 0, 0, 0, 0, 0, 1].into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ETH0: u32 = 2;
    const ETH1: u32 = 3;
    const DEFAULT: Option<RouteLookup> = route_via(0, ETH0);

    const fn route_via(prefix: u8, index: u32) -> Option<RouteLookup> {
        Some(RouteLookup { prefix, interface: Some(index), ours: false })
    }

    fn client_routes(near: Option<RouteLookup>, far: Option<RouteLookup>) -> ClientRoutes {
        ClientRoutes {
            index: ETH0,
            has_own_address: false,
            is_host_address: true,
            is_held: false,
            near,
            far,
            strict: false,
        }
    }

    #[test]
    fn routes_installed_for_a_lease_count_only_on_the_holder() {
        let brought = DEFAULT.map(|route| RouteLookup { ours: true, ..route });
        let routes = client_routes(route_via(24, ETH1), brought);
        assert_eq!(routes.problem(), Some(RoutingProblem::WrongInterface));
        assert_eq!(ClientRoutes { is_held: true, ..routes }.problem(), None);
        let home = ClientRoutes { has_own_address: true, ..routes };
        for (own, problem) in [(None, Some(RoutingProblem::NoDefault)), (DEFAULT, None)] {
            let mut host = HostRoutes::default();
            host.uncover(ClientRoutes { far: own, ..home });
            assert_eq!(host.uncover(ClientRoutes { is_held: true, ..home }).problem(), None);
            assert_eq!(host.uncover(home).problem(), problem);
        }
    }

    #[test]
    fn an_address_in_the_network_or_a_route_to_it_suffices() {
        assert_eq!(client_routes(route_via(24, ETH0), DEFAULT).problem(), None);
        assert_eq!(
            ClientRoutes { has_own_address: true, ..client_routes(None, DEFAULT) }.problem(),
            None
        );
        assert_eq!(client_routes(DEFAULT, DEFAULT).problem(), None, "a VIP of another network");
        let several = Some(RouteLookup { prefix: 0, interface: None, ours: false });
        assert_eq!(client_routes(several, several).problem(), None);
    }

    #[test]
    fn a_missing_route_to_the_vips_network_is_classified() {
        assert_eq!(client_routes(None, None).problem(), Some(RoutingProblem::NoRoute));
        assert_eq!(
            client_routes(route_via(0, ETH1), route_via(0, ETH1)).problem(),
            Some(RoutingProblem::WrongInterface)
        );
        let with_network = ClientRoutes { is_host_address: false, ..client_routes(None, None) };
        assert_eq!(with_network.problem(), Some(RoutingProblem::OnlyVipRoute));
        let mut host = HostRoutes::default();
        host.uncover(client_routes(None, None));
        let laid = Some(RouteLookup { prefix: 24, interface: Some(ETH0), ours: true });
        assert_eq!(
            host.uncover(client_routes(laid, None)).problem(),
            Some(RoutingProblem::NoRoute),
            "it goes with the lease"
        );
    }

    #[test]
    fn clients_behind_routers_need_a_default_route_that_rp_filter_lets_them_use() {
        let at_home =
            ClientRoutes { has_own_address: true, ..client_routes(route_via(24, ETH0), None) };
        assert_eq!(at_home.problem(), Some(RoutingProblem::NoDefault));
        let other = ClientRoutes { far: route_via(0, ETH1), ..at_home };
        assert_eq!(other.problem(), None);
        assert_eq!(
            ClientRoutes { strict: true, ..other }.problem(),
            Some(RoutingProblem::Filtered)
        );
        assert_eq!(ClientRoutes { strict: true, far: DEFAULT, ..other }.problem(), None);
    }

    #[test]
    fn the_neighbour_address_is_not_a_local_address() {
        let taken = ["192.0.2.8", "192.0.2.9"].map(|text| text.parse().unwrap()).into();
        let found = |vip: &str, prefix| {
            let vip: IpAddr = vip.parse().unwrap();
            neighbour_address(vip, Network::of(vip, prefix), &taken)
                .map(|address| address.to_string())
        };
        assert_eq!(found("192.0.2.9", 24).as_deref(), Some("192.0.2.11"));
        assert_eq!(found("192.0.2.9", 31), None);
        assert_eq!(found("fd00::77", 64).as_deref(), Some("fd00::76"));
    }
}
