//! Utilities shared by the command line, the daemon and the guard: output, logging, threads, time.

pub(crate) mod accounts;
pub(crate) mod log;
pub(crate) mod out;
pub(crate) mod paced;
pub(crate) mod panics;
pub(crate) mod paths;
pub(crate) mod priority;
pub(crate) mod signals;
pub(crate) mod status;
pub(crate) mod sys;
pub(crate) mod thread;
pub(crate) mod utc;
pub(crate) mod wake;
