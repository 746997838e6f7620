//! A node's decision logic, without I/O: placement, leases, tracking, notifications and events.
//!
//! Nothing here opens a file, reads a clock or uses the network. States, reports and times are
//! arguments, and results are return values.

pub mod alerts;
pub mod arbiter;
pub mod bootstrap;
pub mod carry_over;
pub mod catch_up;
pub mod client_probes;
pub mod cluster_file;
pub mod cluster_health;
pub mod departures;
pub mod displacements;
pub mod events;
#[cfg(test)]
mod fixtures;
pub mod forks;
pub mod gateways;
mod group_index;
pub mod hello;
mod holdings;
pub mod last_result;
pub mod leader;
pub mod listen_address;
pub mod member;
pub mod membership;
pub mod migration;
pub mod notify;
pub mod ok_to_stop;
pub mod other_clusters;
pub mod outages;
pub mod placement;
pub mod plan;
pub mod real_servers;
pub mod renewals;
pub mod report;
pub mod sent_probes;
pub mod serving;
pub mod spare_vote;
pub mod status;
pub mod timers;
pub mod timing_measurement;
pub mod tracking;
pub mod votes;
pub mod yielding;
