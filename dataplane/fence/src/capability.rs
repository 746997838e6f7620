//! The capabilities of this process, so that a refusal can name those that are missing.

use std::os::unix::fs::MetadataExt;
use std::{fmt, fs};

use crate::{FenceError, sys};

/// `PROC_USER_INIT_INO`: the inode of the host's user namespace.
const INITIAL_USER_NAMESPACE: u64 = 0xefff_fffd;

/// Fails, with the cause, if this process may not use BPF.
pub(crate) fn require_bpf() -> Result<(), FenceError> {
    if fs::metadata("/proc/self/ns/user").is_ok_and(|own| own.ino() != INITIAL_USER_NAMESPACE) {
        return Err(FenceError::UserNamespace);
    }
    Capability::require(&[Capability::NET_ADMIN, Capability::BPF])
        .map_err(FenceError::Capabilities)?;
    if !sys::is_blocked() {
        return Ok(());
    }
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let has_filter = status.lines().any(|line| line == "Seccomp:\t2");
    Err(if has_filter { FenceError::Seccomp } else { FenceError::load("bpf() is unavailable") })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capability {
    bit: u8,
    name: &'static str,
}

impl Capability {
    pub const CHOWN: Self = Self { bit: 0, name: "CAP_CHOWN" };
    pub const DAC_OVERRIDE: Self = Self { bit: 1, name: "CAP_DAC_OVERRIDE" };
    pub const KILL: Self = Self { bit: 5, name: "CAP_KILL" };
    pub const SETGID: Self = Self { bit: 6, name: "CAP_SETGID" };
    pub const SETUID: Self = Self { bit: 7, name: "CAP_SETUID" };
    pub const NET_ADMIN: Self = Self { bit: 12, name: "CAP_NET_ADMIN" };
    pub const NET_RAW: Self = Self { bit: 13, name: "CAP_NET_RAW" };
    pub(crate) const SYS_ADMIN: Self = Self { bit: 21, name: "CAP_SYS_ADMIN" };
    pub(crate) const PERFMON: Self = Self { bit: 38, name: "CAP_PERFMON" };
    pub(crate) const BPF: Self = Self { bit: 39, name: "CAP_BPF" };

    /// # Errors
    /// If this process lacks some of `needed`. Without `/proc` it is assumed to have all.
    pub fn require(needed: &[Self]) -> Result<(), MissingCapabilities> {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let digits = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
        let mut effective = digits
            .and_then(|digits| u64::from_str_radix(digits.trim(), 16).ok())
            .unwrap_or(u64::MAX);
        if effective >> Self::SYS_ADMIN.bit & 1 == 1 {
            effective |= 1 << Self::BPF.bit | 1 << Self::PERFMON.bit;
        }
        let missing: Vec<_> = needed
            .iter()
            .filter(|needed| effective >> needed.bit & 1 == 0)
            .map(|needed| needed.name)
            .collect();
        if missing.is_empty() { Ok(()) } else { Err(MissingCapabilities(missing)) }
    }
}

#[derive(Debug, thiserror::Error)]
pub struct MissingCapabilities(Vec<&'static str>);

impl fmt::Display for MissingCapabilities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "add {} to the capabilities of the container or unit", self.0.join(" and "))
    }
}
