//! The daemon: which parts there are, and in what order they come up and go down.

mod aftercare;
mod balancing;
mod certificate;
mod claims;
mod complaints;
pub(crate) mod director;
mod forwarding;
mod guard_line;
mod introduction;
mod kernel_thread;
pub(crate) mod lateness;
mod lease_thread;
mod lifetime;
mod listen;
pub(crate) mod membership;
mod neighbours;
mod obstacles;
pub(crate) mod place;
mod reach_thread;
mod rehearsals;
pub(crate) mod remainders;
mod room;
mod routing;
mod services_thread;
pub(crate) mod sight;
mod start;
mod stop;
mod suspend;
mod unable;
mod virtual_servers;
mod vrrp_thread;
pub(crate) mod vrrp_view;
mod way_home;
mod way_out;

pub(crate) use listen::own_addresses;
pub(crate) use start::{FenceKind, JOURNALS, PINS, Settings, pin_dir, run, services_journal};
