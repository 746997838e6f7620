//! The data plane's logic and wire formats, without I/O.
//!
//! This crate opens no sockets, reads no clock, and does not implement leases.

pub mod capacity;
pub mod connection;
pub mod firewall;
#[cfg(test)]
mod fixture;
pub mod frame;
pub mod handshakes;
pub mod health;
pub mod pace;
pub mod plan;
pub mod realserver;
pub mod service;
pub mod tickle;
pub mod vrrp;
