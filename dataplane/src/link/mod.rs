//! What a member sends to its neighbours on a link, and hears from them: ARP, neighbour discovery,
//! hellos, VRRP and bare probes. The modules are listed by rank, as explained in `lib.rs`.

pub mod probe;

pub mod hello;

pub mod announce;

pub mod vrrp;

pub(crate) mod bare_socket;

pub mod link_socket;
pub mod pace;
