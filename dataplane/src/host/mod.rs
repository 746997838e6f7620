//! This host's network settings: interfaces, addresses, routes, sysctls and the firewall.
//! The modules are listed by rank, as explained in `lib.rs`.

pub mod host_routing;
pub(crate) mod next_hop;
pub mod route_lookup;
pub(crate) mod watch;

pub mod address;
pub mod ipvs_module;
pub mod macvlan;
pub mod realserver;
pub mod route;

pub mod links;

pub mod firewall;
pub mod kernel_changes;
mod prefix_route;
pub(crate) mod run;
pub mod sysctl;
