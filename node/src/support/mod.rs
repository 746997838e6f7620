//! What several commands share: the connection to the daemon, questions and output.

pub(crate) mod client;
pub(crate) mod host_addresses;
pub(crate) mod include;
pub(crate) mod interrupt;
pub(crate) mod keep_serving;
pub(crate) mod overview;
pub(crate) mod progress;
pub(crate) mod sheet;
pub(crate) mod units;
