//! Computes the kernel requests that reconcile actual addresses and routes with desired ones.
//!
//! Level-triggered: the difference depends only on the desired and actual sets, not on their
//! history. It never includes entries that other programs own.

mod address;
mod announce;
mod home;
mod macvlan;
mod route;
mod route_lookup;
mod source;
#[cfg(test)]
mod tests;

pub use address::{AddressOp, Binding, Bound, ahead_of_own, diff, lent, missing, scope_number};
pub use announce::{Announced, Announcements};
pub use home::{Home, homes};
pub use macvlan::Macvlan;
pub use route::{KernelRoute, KernelRule, Routing, RoutingOps, routing_diff};
pub use route_lookup::{ClientRoutes, RouteLookup, Shortfall, beside, elsewhere};
pub use source::{SourceChoice, SourceTable};
