//! From what should be bound to the requests that bind it.
//!
//! Level-triggered: two sets go in, a difference comes out, and nothing remembers how either came
//! to be. What is not ours never appears in it.

mod address;
mod announce;
mod home;
mod macvlan;
mod route;
mod source;
#[cfg(test)]
mod tests;
mod way;

pub use address::{AddressOp, Binding, Bound, ahead_of_own, diff, lent, missing, scope_number};
pub use announce::{Announced, Announcements};
pub use home::{Home, homes};
pub use macvlan::Macvlan;
pub use route::{KernelRoute, KernelRule, Routing, RoutingOps, routing_diff};
pub use source::{SourceChoice, SourceTable};
pub use way::{Shortfall, Way, Ways, beside, elsewhere};
