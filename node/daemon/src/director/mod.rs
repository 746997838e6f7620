//! A director's work: holding leases, binding VIPs, load balancing, health checks and
//! notifications. Each folder is one thread, or the guard process. The modules are
//! listed by rank, as explained in `lib.rs`.

pub(crate) mod migration;

pub(crate) mod preflight;

pub(crate) mod after_fork;
pub mod cloud;
pub(crate) mod connectivity;
pub(crate) mod health;
pub(crate) mod lease;

pub mod guard;
pub mod kernel;
pub(crate) mod notify;
pub(crate) mod own_real_servers;
pub(crate) mod services;
pub(crate) mod tracking;
pub(crate) mod vrrp;

pub(crate) mod adverts;
pub(crate) mod connections;
pub mod leftovers;
pub(crate) mod tickles;

mod hmac_keys;
pub(crate) mod holding;

pub use migration::{leave_mask, masking_cluster, unmask_keepalived};
pub(crate) use tracking::processes::keepalived_runs;
pub use tracking::processes::processes_named;
