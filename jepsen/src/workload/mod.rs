//! The workload that runs during the faults. Clients change the configuration, send requests
//! through the VIPs, and poll the members' leases.

pub mod client;
pub mod document;
pub(crate) mod editor;
pub(crate) mod pool;
pub mod register;
pub mod status_poller;
pub mod web;
