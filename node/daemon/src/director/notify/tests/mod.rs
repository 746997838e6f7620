//! Tests of notifications, with real scripts, pipes, mail relays and web servers.

mod bench;
mod fifo;
mod mail;
mod scripts;
pub(super) mod server;
mod webhook;
mod whole;
