//! What operators are told: the status, the verdict, events, outages and alerts.

pub mod alerts;
pub mod cluster_health;
pub mod events;
pub mod expired_witness;
pub mod last_result;
pub mod margin;
pub mod outages;
pub mod presence;
pub mod real_servers;
pub mod status;
