//! What several commands share: the connection to the daemon, the path of a change, questions and output.

pub(crate) mod change;
pub(crate) mod client;
pub(crate) mod daemon_version;
pub(crate) mod host_addresses;
pub(crate) mod include;
pub(crate) mod interrupt;
pub(crate) mod overview;
pub(crate) mod programs;
pub(crate) mod progress;
pub(crate) mod question;
mod remote;
pub(crate) mod sandbox;
pub(crate) mod sheet;
pub(crate) mod units;
