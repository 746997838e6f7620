//! The daemon's life cycle: `start` runs checks and opens resources, `assemble` starts the threads,
//! and `stop` shuts them down in order.

mod assemble;
pub(crate) mod bootstrap;
mod channels;
pub(crate) mod first_process;
mod start;
mod stop;

pub(crate) use start::{FenceKind, Http, Settings, run};
