//! Utilities shared by the command line, the daemon and the guard: output, logging, threads, time.

pub mod accounts;
pub(crate) mod aws;
pub mod duration;
pub(crate) mod http;
pub mod log;
pub(crate) mod on_demand;
pub mod out;
pub(crate) mod paced;
pub mod panics;
pub mod paths;
pub mod priority;
pub(crate) mod script;
pub mod signals;
pub mod status;
pub mod sys;
pub(crate) mod thread;
pub(crate) mod timer;
pub mod utc;
pub(crate) mod wake;

pub use script::security::is_roots_alone;
