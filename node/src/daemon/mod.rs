//! The daemon's life: `start` checks and opens what it needs, `assemble` starts its threads, and
//! `stop` ends them in order.

mod assemble;
mod channels;
mod start;
mod stop;

pub(crate) use start::{FenceKind, Http, Settings, run};
