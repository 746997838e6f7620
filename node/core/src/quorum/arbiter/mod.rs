//! Decides whether a director approves its arbiter, so that the pair may get a
//! [spare vote](crate::quorum::spare_vote) from it.

mod approval;
mod notices;
mod route;
mod usage;

pub use approval::{Approval, Fault};
pub use notices::{other_network, slow_claim};
pub use route::Route;
pub use usage::Usage;
