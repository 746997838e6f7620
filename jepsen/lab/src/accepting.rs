//! Another program's tcx hook that accepts every packet, as those of Cilium and tracing agents can.

use std::os::fd::{AsFd, OwnedFd};

use nix::net::if_::if_nametoindex;

use crate::sys::{TcxSide, attach_first, load_accepting_program};
use crate::{Host, LabError, Result};

/// An accepting program on both sides of an interface. Dropping it detaches it.
#[derive(Debug)]
pub struct AcceptingProgram {
    _links: [OwnedFd; 2],
}

impl AcceptingProgram {
    /// Whether the kernel has tcx, as Linux has since 6.6.
    pub fn is_supported() -> bool {
        let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        let numbers = release.split(['.', '-']).map_while(|word| word.trim().parse().ok());
        numbers.collect::<Vec<u32>>() >= vec![6, 6]
    }

    /// Attaches it ahead of all programs of `interface`, so that none of them sees a packet.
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
