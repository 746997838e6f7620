//! The event loops for the `Leader` and `Member` state machines of `node/core`, and the RPCs
//! between them. [`membership`] has the loop that changes the voters, [`spare_vote`] the loop that
//! calls a pair's arbiter, and [`alerts`] the task that tells operators of faults.
//!
//! A renewal goes from [`holding`] through [`ToVoters`] to the same loop on each voter. Reports and
//! releases go through [`ToLeader`] and the leader's [`LeaseService`] to its [`governor`]. The
//! daemon and the simulation both run this crate. They differ in the [`Host`](holding::Host), the
//! network and the disk that they give it.

pub mod alerts;
mod commit;
mod datagram;
pub mod forks;
pub mod governor;
pub mod holding;
pub mod membership;
mod outages;
mod report;
mod service;
pub mod spare_vote;
pub mod stop;
mod to_leader;
mod to_voters;
pub mod view;
mod wire;

pub use outages::Outages;
pub use report::ReportSender;
pub use service::{LeaseService, calling_node};
pub use to_leader::{ToLeader, lease_name};
pub use to_voters::{Datagrams, ToVoters, VoterCalls};
