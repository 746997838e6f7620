//! The fence: a gate in the kernel that drops all traffic of a VIP once its deadline has passed.
//!
//! A BPF program runs on ingress and egress of every interface except the loopback. It looks up
//! each packet's addresses in a map of VIPs, and passes a VIP's packet only before the deadline of
//! the VIP's slot. Programs and maps are pinned, so they outlive the process that created them,
//! even after kill -9, and the next process adopts them. Deadlines are absolute instants of
//! `CLOCK_BOOTTIME`, so a deadline that is written late does not open the fence.
//!
//! [`Fence`] loads the programs and keeps them attached. A [`Gate`] is a handle on only the VIPs
//! and deadlines. [`Transit`] is a handle on the VIPs whose traffic this machine may forward. This
//! crate does not implement leases. All calls are short system calls that do not block. Calls about
//! interfaces use the calling thread's network namespace.

mod attach;
mod capability;
mod clock;
mod error;
mod fence;
mod filters;
mod gate;
mod index;
mod interfaces;
mod layout;
mod maps;
mod mount;
mod netlink;
mod pins;
mod position;
mod program_pins;
mod qdiscs;
mod sys;
mod transit;
mod zones;

pub use attach::Hook;
pub use capability::{Capability, MissingCapabilities};
pub use clock::boot_now_ns;
pub use error::FenceError;
pub use fence::{Attached, Displaced, Fence};
pub use gate::{Drops, DropsOf, FenceSlot, Gate};
pub use layout::{MAX_SLOTS, MAX_VIPS, Vip};
pub use position::Side;
pub use transit::{Transit, VipInterface};
pub use zones::ZoneOf;
