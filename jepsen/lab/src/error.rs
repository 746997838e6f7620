//! The testbed's error type.

use std::io;
use std::time::Duration;

/// A failure of the testbed itself, not of the program under test.
#[derive(Debug, thiserror::Error)]
pub enum LabError {
    /// A program that the lab ran failed.
    #[error("`{command}` failed: {stderr}")]
    Command {
        /// The command line.
        command: String,
        /// The program's standard error.
        stderr: String,
    },
    /// A program that the lab needs is not installed.
    #[error("`{program}` is not installed; {install}")]
    Missing {
        /// The program's name.
        program: String,
        /// How to install the program.
        install: String,
    },
    /// A system call failed.
    #[error("{what}: {source}; the lab needs root (CAP_NET_ADMIN and CAP_SYS_ADMIN)")]
    System {
        /// What was attempted.
        what: String,
        /// The error that the call returned.
        source: io::Error,
    },
    /// A wait timed out.
    #[error("timed out after {limit:?} waiting for {what}")]
    Timeout {
        /// What was awaited.
        what: String,
        /// The timeout.
        limit: Duration,
    },
    /// An invalid argument or any other failure, with the complete message.
    #[error("{0}")]
    Argument(String),
}

impl LabError {
    /// Returns a function that adds the attempted operation to an I/O error.
    pub(crate) fn system(what: impl Into<String>) -> impl FnOnce(io::Error) -> LabError {
        let what = what.into();
        move |source| LabError::System { what, source }
    }

    /// Like [`system`](Self::system), for the errors of `nix`.
    pub(crate) fn errno(what: impl Into<String>) -> impl FnOnce(nix::errno::Errno) -> LabError {
        let what = what.into();
        move |errno| LabError::System { what, source: errno.into() }
    }
}
