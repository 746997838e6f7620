//! Servers for the lab's hosts: real servers, and the programs that Leasehold is compared with.

pub mod arbiter;
pub mod download;
#[cfg(feature = "full")]
pub mod etcd;
#[cfg(feature = "full")]
pub mod exim;
#[cfg(feature = "full")]
pub mod faulty;
#[cfg(feature = "full")]
pub mod firewall;
#[cfg(feature = "full")]
pub mod keepalived;
#[cfg(feature = "full")]
pub mod many;
#[cfg(feature = "full")]
pub mod nginx;
#[cfg(feature = "full")]
pub mod nsd;
pub mod web;
