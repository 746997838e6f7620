//! A third-party tcx program that accepts every packet, as Cilium and tracing agents can.

use std::os::fd::{AsFd, OwnedFd};

use nix::net::if_::if_nametoindex;

use crate::sys::{TcxSide, attach_first, load_accepting_program};
use crate::{Host, LabError, Result};

/// An accept-all program on the ingress and egress of an interface, detached on drop.
#[derive(Debug)]
pub struct AcceptingProgram {
    _links: [OwnedFd; 2],
}

impl AcceptingProgram {
    /// Whether the kernel supports tcx (Linux 6.6 or later).
    pub fn is_supported() -> bool {
        let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        let numbers = release.split(['.', '-']).map_while(|word| word.trim().parse().ok());
        numbers.collect::<Vec<u32>>() >= vec![6, 6]
    }

    /// Attaches the program to `interface` in first position, so later programs see no packets.
    pub fn attach_first(host: &Host, interface: &str) -> Result<AcceptingProgram> {
        let attached = host.enter(|| -> std::io::Result<_> {
            let (index, program) = (if_nametoindex(interface)?, load_accepting_program()?);
            let link = |side| attach_first(program.as_fd(), index, side);
            Ok([link(TcxSide::Ingress)?, link(TcxSide::Egress)?])
        })?;
        let what = format!("attaching a tcx program to {interface} of {}", host.label());
        Ok(AcceptingProgram { _links: attached.map_err(LabError::system(what))? })
    }
}
