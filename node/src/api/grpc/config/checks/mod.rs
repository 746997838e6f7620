//! Checks a valid configuration against the cluster: its members, and what they report.

pub(crate) mod addresses;
pub(crate) mod backends;
pub(super) mod disk_space;
pub(super) mod interfaces;
mod other_clusters;
