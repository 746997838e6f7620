//! What keeps this node a member of the cluster, on directors and witnesses alike.

pub(crate) mod address;
mod certificate;
pub(crate) mod disk_space;
pub(crate) mod introduction;
pub(crate) mod listen;
pub(crate) mod membership;
pub(crate) mod timing;
