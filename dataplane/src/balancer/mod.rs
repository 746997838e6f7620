//! Load balancing: programs IPVS or nftables, with their sysctls and rules, and removes them again.
//! The modules are listed by rank, as explained in `lib.rs`.

pub mod records;
mod service_probe;

mod backend;

pub mod ipvs;

pub mod expiry;
mod ipvs_sysctl;
pub mod nftables;

mod pass;
pub mod tables;

mod sync_daemons;

mod service_record;

pub use crate::connections::ipvs_listing::FlowSource;
pub use backend::{Balancer, BalancerError, clear, clear_tables};
pub use ipvs_sysctl::IpvsSysctl;
pub use pass::{DesiredServices, Failures, PassResult};
pub use service_probe::probe_services;
pub use service_record::{Owned, ServiceRecord};
