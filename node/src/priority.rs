//! Raises the scheduling priority of the daemon and its guard, so that a machine with busy
//! processors loses no lease. Scripts run below the daemon, so that they can't starve it either.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::unistd::{Pid, getpid, getsid};
use rustix::process::{getpriority_process, setpriority_pgrp, setpriority_process};

/// The nice value of the daemon's threads: each weighs thirty times as much as an ordinary one.
const URGENT: i32 = -15;
/// For scripts whose results decide who gets a lease: three times an ordinary weight, and a tenth
/// of the daemon's.
const CHECKING: i32 = -5;
const ORDINARY: i32 = 0;

static RAISED: AtomicBool = AtomicBool::new(false);

/// Call this on the main thread before it starts others, which inherit the value. A nice value that
/// an operator has set is left alone.
pub(crate) fn raise() {
    // On Linux the nice value is per thread: this reads the caller's.
    if getpriority_process(None) != Ok(ORDINARY) {
        return;
    }
    if let Err(error) = setpriority_process(None, URGENT) {
        tracing::warn!(%error, "no higher priority: leases may be lost where processors are busy");
        return;
    }
    RAISED.store(true, Ordering::Relaxed);
    // A service has its own session. With sched_autogroup_enabled the kernel shares processors
    // among sessions first, so the session's nice value must be set too.
    if getsid(None) == Ok(getpid()) {
        // Not every kernel has autogroups.
        let _ = fs::write("/proc/self/autogroup", URGENT.to_string());
    }
}

/// Lowers the priority of a newly started program's process group. Not before the fork: that holds
/// up every thread of the daemon, so it has to be quick.
pub(crate) fn lower(group: Pid, is_patient: bool) {
    let nice = if is_patient { ORDINARY } else { CHECKING };
    if RAISED.load(Ordering::Relaxed) {
        // It may have ended already.
        let _ = setpriority_pgrp(rustix::process::Pid::from_raw(group.as_raw()), nice);
    }
}

/// Resets the calling thread, and those that it starts, to ordinary priority.
pub(crate) fn lower_thread() {
    if RAISED.load(Ordering::Relaxed) {
        // Lowering needs no right, so it can't fail.
        let _ = setpriority_process(None, ORDINARY);
    }
}
