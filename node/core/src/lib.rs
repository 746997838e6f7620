//! What a node decides without looking: who should hold what, and what follows from it.
//!
//! Nothing here opens a file, reads a clock or knows how anything travels: states, reports and
//! lengths of time are arguments, and every answer is a value.

pub mod displacements;
pub mod events;
pub mod gateways;
pub mod hello;
pub mod leader;
pub mod member;
pub mod membership;
pub mod notify;
pub mod other_clusters;
pub mod place;
pub mod placement;
pub mod plan;
pub mod real_servers;
pub mod survey;
pub mod tracking;
