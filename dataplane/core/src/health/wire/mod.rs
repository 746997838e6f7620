//! The wire formats of health checks, without any socket.

pub mod bare;
pub mod dns;
pub mod echo;
pub mod smtp;
