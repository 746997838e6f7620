//! Gets the records of balanced connections out of the kernel, and into it.
//! The modules are listed by rank, as explained in `lib.rs`.

mod events;
mod writer;

mod conntrack;
mod event_filter;
mod ipvs;
mod persistence;

pub use events::{Event, Events};
pub use writer::Writer;
