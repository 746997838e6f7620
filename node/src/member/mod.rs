//! What every member does, director or witness: it keeps its place in the cluster, its address, its
//! certificate and its disk space, and records events.

pub(crate) mod address;
mod certificate;
pub(crate) mod dial;
pub(crate) mod disk_space;
pub(crate) mod events;
pub(crate) mod introduction;
pub(crate) mod listen;
pub(crate) mod membership;
pub(crate) mod own_address;
pub(crate) mod timing;
