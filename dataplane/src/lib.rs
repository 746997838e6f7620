//! The data plane: applies decisions to the kernel, in this network namespace.
//!
//! This crate handles VIPs, groups and deadlines. Other crates decide who holds a lease. [`Kernel`]
//! combines the fence, addresses and announcements. Everything runs on a current-thread runtime.
//!
//! The modules are listed by rank, highest first, with an empty line between two ranks. A module
//! uses only modules of lower rank. `tests/tests/tidy` checks that rule here, and in every module
//! whose comment refers to this file.

pub mod balancer;
pub mod health;
mod kernel;

pub mod connections;
pub mod link;

pub mod host;

pub mod fence;
mod netlink;
pub mod sockets;

mod error;

pub use balancer::{
    Balancer, BalancerError, DesiredServices, Failures, FlowSource, IpvsSysctl, Owned, PassResult,
    ServiceRecord, clear, probe_services,
};
pub use connections::swallowed_syns::SwallowedSyns;
pub use error::DataplaneError;
pub use host::watch::{Event, Watch};
pub use kernel::{Kernel, Report, strip};
pub use leasehold_dataplane_core::{
    capacity, connection, frame, handshakes, health as checker, plan, realserver as real, service,
};
pub use leasehold_fence::{Capability, MissingCapabilities};
pub use netlink::Handle;
pub use sockets::sources::Sources;
