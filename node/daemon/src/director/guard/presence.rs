//! Detects whether any daemon runs in this network namespace, by searching for a guard process. The
//! daemon's data directory does not matter.

use std::fs::{self, File};
use std::path::Path;

use nix::fcntl::{Flock, FlockArg};

/// Marks a fence as in use while the lock lasts. Unlike the guard's process, other containers see that.
pub(super) fn mark_in_use(pin_dir: &Path) -> Option<Flock<File>> {
    Flock::lock(File::open(pin_dir).ok()?, FlockArg::LockSharedNonblock).ok()
}

pub fn is_in_use(pin_dir: &Path) -> bool {
    File::open(pin_dir)
        .is_ok_and(|file| Flock::lock(file, FlockArg::LockExclusiveNonblock).is_err())
}

/// The process id of any guard that runs in this network namespace.
pub fn any_here() -> Option<i32> {
    let namespace = |pid: &str| fs::read_link(format!("/proc/{pid}/ns/net")).ok();
    let here = namespace("self")?;
    let processes = fs::read_dir("/proc").ok()?.flatten();
    let mut pids = processes.filter_map(|entry| entry.file_name().into_string().ok());
    let pid = pids.find(|pid| {
        let arguments = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        is_guard(&arguments) && namespace(pid).as_ref() == Some(&here)
    });
    pid?.parse().ok()
}

/// Whether the contents of `/proc/PID/cmdline` belong to a guard. Each argument ends in a NUL.
fn is_guard(arguments: &[u8]) -> bool {
    let mut arguments = arguments.split(|byte| *byte == 0);
    arguments.nth(1) == Some(b"guard") && arguments.any(|argument| argument == b"--hung-after-ms")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guard_is_recognised_by_its_arguments() {
        assert!(is_guard(b"/usr/bin/leasehold\0guard\0--data-dir\0/d\0--hung-after-ms\x001000\0"));
        assert!(!is_guard(b"/usr/bin/leasehold\0run\0--hung-after-ms\0"));
        assert!(!is_guard(b"/usr/bin/less\0guard\0"));
        assert!(!is_guard(b""), "a process that has ended");
    }
}
