//! The daemon's life cycle: `start` runs checks and opens resources, `assemble` starts the threads,
//! and `stop` shuts them down in order.

mod assemble;
pub mod bootstrap;
mod channels;
pub mod first_process;
mod first_takeover;
mod standbys;
mod start;
mod stop;

pub use start::{FenceKind, Http, Settings, run};
