//! Computes the kernel requests that reconcile actual addresses and routes with desired ones.
//!
//! Level-triggered: the difference depends only on the desired and actual sets, not on their
//! history. It never includes entries that other programs own.

mod address;
mod announce;
mod lifetime;
mod local_network;
mod macvlan;
mod prefix_route;
mod route;
mod route_lookup;
mod source;
#[cfg(test)]
mod tests;

pub use address::{
    AddressOp, Binding, Bound, ahead_of_own, diff, in_any_zone, missing, scope_number,
    served_by_own,
};
pub use announce::{Announced, Announcements};
pub use lifetime::{Lifetime, Lifetimes, is_vip_lifetime, short_lifetime_s};
pub use local_network::{LocalNetwork, is_link_local, local_networks};
pub use macvlan::Macvlan;
pub use prefix_route::{PrefixRouteOp, PrefixRoutes, prefix_network};
pub use route::{KernelRoute, KernelRule, Routing, RoutingOps, routing_diff};
pub use route_lookup::{
    ClientRoutes, HostRoutes, RouteLookup, RoutingProblem, neighbour_address, remote_address,
};
pub use source::{SourceChoice, SourceTable};
