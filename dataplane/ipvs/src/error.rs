//! The errors of the IPVS client.

use std::fmt;
use std::io;

use crate::Request;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "this kernel has no IPVS; load the module ip_vs, or boot a kernel built with CONFIG_IP_VS"
    )]
    NoIpvs,
    #[error("netlink socket error: {0}")]
    Socket(#[source] io::Error),
    #[error("the kernel does not answer within {0} seconds")]
    Timeout(u64),
    #[error("the kernel's reply is malformed: {0}")]
    Malformed(&'static str),
    #[error("invalid service {0:?}; use ipvsadm's syntax, such as -t 192.0.2.1:80 or -f 1")]
    NoService(String),
    #[error("{0}")]
    Refused(#[source] io::Error),
}

/// A request that the kernel refused. The other requests of the batch were still executed.
#[derive(Debug)]
pub struct Refusal {
    /// The request's index in the batch.
    pub index: usize,
    pub why: io::Error,
    request: String,
    hint: &'static str,
}

impl Refusal {
    pub(crate) fn new(index: usize, request: &Request, why: io::Error) -> Self {
        let hint = hint(request, &why);
        Self { index, why, request: request.to_string(), hint }
    }

    /// The errno, if the error came from the kernel.
    #[must_use]
    pub fn errno(&self) -> Option<i32> {
        self.why.raw_os_error()
    }
}

/// Error numbers from `asm-generic/errno-base.h`. Their meanings for IPVS are taken from
/// `net/netfilter/ipvs/ip_vs_ctl.c`.
mod errno {
    pub(super) const EPERM: i32 = 1;
    pub(super) const ENOENT: i32 = 2;
    pub(super) const ESRCH: i32 = 3;
    pub(super) const EEXIST: i32 = 17;
    pub(super) const ENODEV: i32 = 19;
    pub(super) const EINVAL: i32 = 22;
    pub(super) const ERANGE: i32 = 34;
}

fn hint(request: &Request, why: &io::Error) -> &'static str {
    use Request::{
        AddDestination, AddService, DeleteDestination, DeleteService, SetDestination, SetService,
        StartSync, StopSync,
    };
    let Some(number) = why.raw_os_error() else { return "" };
    match (request, number) {
        (_, errno::EPERM) => "CAP_NET_ADMIN is required",
        (AddService(_) | SetService(_), errno::ENOENT) => {
            "this kernel has no such scheduler or persistence engine; load its module, ip_vs_NAME, \
             or choose another if the kernel has no such module"
        }
        (AddService(_), errno::EEXIST) => "the service already exists",
        (AddService(_) | SetService(_), errno::EINVAL) => {
            "the kernel does not support these settings; the scheduler may support only IPv4 or \
             IPv6"
        }
        (AddDestination(..), errno::EEXIST) => "the service already has this real server",
        (AddDestination(..) | SetDestination(..), errno::EINVAL) => {
            "the real server needs a unicast address; mixing IPv4 and IPv6 requires tunnelling, \
             and does not work with connection sync"
        }
        (AddDestination(..) | SetDestination(..), errno::ERANGE) => {
            "the lower connection limit must not exceed the upper limit"
        }
        (SetDestination(..) | DeleteDestination(..), errno::ENOENT) => {
            "the service has no such real server"
        }
        (StartSync(_), errno::ENODEV) => "there is no such interface",
        (StartSync(_), errno::EEXIST) => "the sync daemon is already running",
        (StopSync(_), errno::ESRCH) => "the sync daemon is not running",
        (
            SetService(_)
            | DeleteService(_)
            | AddDestination(..)
            | SetDestination(..)
            | DeleteDestination(..),
            errno::ESRCH | errno::ENOENT,
        ) => "there is no such service",
        _ => "",
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ipvsadm {}: {}", self.request, self.why)?;
        if self.hint.is_empty() { Ok(()) } else { write!(f, ": {}", self.hint) }
    }
}

impl std::error::Error for Refusal {}
