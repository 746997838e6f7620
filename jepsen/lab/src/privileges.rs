//! Whether this process may run the lab with the BPF fence.

use std::fs;
use std::os::unix::fs::MetadataExt;

use nix::sched::{CloneFlags, unshare};

use crate::files::{mount_kind, unshare_mounts};
use crate::netns::on_new_thread;
use crate::sweep::BPFFS;
use crate::sys::load_accepting_program;
use crate::{LabError, Result};

/// `PROC_USER_INIT_INO`: the inode of the initial user namespace.
const INITIAL_USER_NAMESPACE: u64 = 0xefff_fffd;

/// Names and numbers. CAP_SYS_ADMIN includes CAP_BPF.
const CAPABILITIES: [(&str, u8); 3] =
    [("CAP_SYS_ADMIN", 21), ("CAP_NET_ADMIN", 12), ("CAP_NET_RAW", 13)];

/// Fails, with the reason in one line, unless this process is the machine's real root and can make
/// namespaces and load BPF. Takes milliseconds, and changes nothing on the machine.
pub fn check_privileges() -> Result<()> {
    let lacking = CAPABILITIES.iter().find(|(_, number)| !has_capability(*number));
    let checked = if !nix::unistd::geteuid().is_root() {
        Err("does not run as root".to_owned())
    } else if is_in_user_namespace() {
        Err("is root only in a user namespace".to_owned())
    } else if let Some((name, _)) = lacking {
        Err(format!("lacks {name}"))
    } else {
        on_new_thread(try_in_new_namespaces)
    };
    checked.map_err(|why| {
        LabError::Argument(format!("the BPF fence needs root's privileges, but this process {why}"))
    })
}

/// A container can forbid each of these steps in spite of the capabilities.
fn try_in_new_namespaces() -> std::result::Result<(), String> {
    unshare(CloneFlags::CLONE_NEWNET)
        .and_then(|()| unshare_mounts())
        .map_err(|errno| format!("cannot make namespaces ({errno})"))?;
    fs::write("/proc/sys/net/ipv4/ip_forward", "1")
        .map_err(|error| format!("cannot write to /proc/sys/net ({error})"))?;
    mount_kind("bpf", BPFFS).map_err(|errno| format!("cannot mount {BPFFS} ({errno})"))?;
    load_accepting_program().map(drop).map_err(|error| format!("cannot load BPF ({error})"))
}

/// Whether this process is in another user namespace than the initial one.
pub(crate) fn is_in_user_namespace() -> bool {
    fs::metadata("/proc/self/ns/user").is_ok_and(|file| file.ino() != INITIAL_USER_NAMESPACE)
}

pub(crate) fn has_capability(number: u8) -> bool {
    let effective = own_status("CapEff").and_then(|hex| u64::from_str_radix(&hex, 16).ok());
    effective.is_some_and(|bits| bits & (1 << number) != 0)
}

/// A field of `/proc/self/status`.
pub(crate) fn own_status(field: &str) -> Option<String> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let value = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
    Some(value.trim().to_owned())
}
