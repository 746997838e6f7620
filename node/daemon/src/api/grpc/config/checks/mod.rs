//! Checks a valid configuration against the cluster's members and their reports.

pub(crate) mod addresses;
pub(crate) mod backends;
pub(super) mod disk_space;
pub(super) mod firewalld;
pub(super) mod forwarding;
pub(super) mod interfaces;
pub(super) mod own_real_servers;
pub(super) mod results;
