//! Raises the scheduling priority of the daemon and its guard, so that CPU load does not cost a
//! lease. Scripts run at a lower priority, so that they can't starve the daemon.
//!
//! With `--real-time`, the guard, the lease thread and Raft's threads get a real-time priority.
//! Raft's threads lose that priority while the daemon is busy: they also apply large
//! configurations, and would starve the rest of the machine.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use nix::time::{ClockId, clock_gettime};
use nix::unistd::{Pid, getpid, getsid, gettid};
use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::{getpriority_process, setpriority_pgrp, setpriority_process};

use crate::support::sys;

/// The nice value of the daemon's threads: thirty times the scheduler weight of nice 0.
const DAEMON_NICE: i32 = -15;
/// The nice value of the scripts that affect who gets a lease. Their scheduler weight is three
/// times that of nice 0, and a tenth of the daemon's.
const CHECK_SCRIPT_NICE: i32 = -5;
const DEFAULT_NICE: i32 = 0;

/// The daemon is busy if it uses more than `1 / BUSY_SHARE` of a processor for `BUSY_FOR`.
const BUSY_SHARE: u32 = 3;
const BUSY_FOR: Duration = Duration::from_millis(50);
/// Raft's threads regain their real-time priority once the daemon has stayed below the busy
/// threshold for this long.
const CALM_FOR: Duration = Duration::from_secs(2);

static RAISED: AtomicBool = AtomicBool::new(false);
static REAL_TIME: AtomicBool = AtomicBool::new(false);
/// The thread ids of the workers of Raft's runtime.
static WORKERS: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

/// Real-time priorities. All are low, so the kernel's interrupt threads come first.
#[derive(Clone, Copy)]
pub(crate) enum Rank {
    Raft = 1,
    Lease = 2,
    Guard = 3,
}

/// Raises the daemon's priority, unless an operator has set a nice value. Call this on the main
/// thread before starting other threads, which inherit the nice value.
pub fn raise(real_time: bool) {
    REAL_TIME.store(real_time, Ordering::Relaxed);
    // On Linux the nice value is per thread, so this reads the calling thread's value.
    if getpriority_process(None) != Ok(DEFAULT_NICE) {
        return;
    }
    if let Err(error) = setpriority_process(None, DAEMON_NICE) {
        tracing::warn!(%error, "can't raise the priority; this member may lose leases under high CPU load");
        return;
    }
    RAISED.store(true, Ordering::Relaxed);
    // A systemd service is a session leader. With sched_autogroup_enabled, the kernel divides CPU
    // time among sessions first, so the session's nice value must be set too.
    if getsid(None) == Ok(getpid()) {
        // Not every kernel has autogroups.
        let _ = fs::write("/proc/self/autogroup", DAEMON_NICE.to_string());
    }
}

pub(crate) fn is_real_time() -> bool {
    REAL_TIME.load(Ordering::Relaxed)
}

fn is_raised() -> bool {
    RAISED.load(Ordering::Relaxed)
}

/// Runs the guard in real time.
pub fn raise_guard() {
    // If the kernel refuses real time, the daemon logs the warning.
    let _ = sys::set_real_time(gettid(), Some(Rank::Guard as i32));
}

/// Locks the program's pages in memory once they are used, so that a renewal never waits for a page
/// to be read from disk. Call this early: later allocations stay unlocked, so the allocator can
/// return them to the kernel.
pub fn lock_code() {
    if let Err(error) = mlockall(MlockAllFlags::CURRENT | MlockAllFlags::ONFAULT) {
        tracing::info!(%error, "can't lock the program in memory");
    }
}

/// Gives the calling thread a real-time priority, if `--real-time` is set.
pub(crate) fn make_real_time(rank: Rank) {
    if is_real_time()
        && let Err(error) = sys::set_real_time(gettid(), Some(rank as i32))
    {
        tracing::warn!(%error, "the kernel refused --real-time; using the nice value instead");
    }
}

/// Raises the priority of a new thread of Raft's runtime. This is needed because a thread that a
/// real-time thread starts begins with nice value 0.
pub fn raise_thread() {
    if is_raised() {
        // The same call succeeded on the main thread, so it can't fail here.
        let _ = setpriority_process(None, DAEMON_NICE);
    }
}

/// Registers the calling worker of Raft's runtime, so that [`Load`] can set its scheduling policy.
/// Called whenever the worker parks.
pub fn register_worker() {
    thread_local!(static ENLISTED: () = workers().push(gettid()));
    ENLISTED.with(|()| ());
}

fn workers() -> MutexGuard<'static, Vec<Pid>> {
    WORKERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Keeps Raft's workers in real time while the daemon is not busy.
#[derive(Debug, Default)]
pub(crate) struct Load {
    /// The last sample of the process's CPU time.
    sample: Option<(Instant, Duration)>,
    busy_at: Option<Instant>,
    /// How many of the workers run in real time.
    promoted: usize,
}

impl Load {
    /// Samples the CPU load, and updates the workers' scheduling policy. Called by the lease
    /// thread, which has a higher priority than the workers and wakes several times per ttl.
    pub(crate) fn poll(&mut self) {
        let now = Instant::now();
        if !is_real_time() || self.sample.is_some_and(|(at, _)| now < at + BUSY_FOR) {
            return;
        }
        let Ok(used) = clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID) else { return };
        let is_calm = self.handle_sample(used.into(), now);
        let workers = workers();
        let promoted = if is_calm { workers.len() } else { 0 };
        if std::mem::replace(&mut self.promoted, promoted) != promoted {
            for worker in workers.iter() {
                // Ignore errors: if the kernel refuses real time, the lease thread has already
                // logged a warning.
                let _ = sys::set_real_time(*worker, is_calm.then_some(Rank::Raft as i32));
            }
        }
    }

    /// Records `used`, the process's total CPU time. Returns true if the daemon has not been busy
    /// for [`CALM_FOR`].
    fn handle_sample(&mut self, used: Duration, now: Instant) -> bool {
        let last = self.sample.replace((now, used));
        if last.is_some_and(|(at, before)| used.saturating_sub(before) * BUSY_SHARE > now - at) {
            self.busy_at = Some(now);
        }
        self.busy_at.is_none_or(|at| now >= at + CALM_FOR)
    }
}

/// Lowers the priority of a newly started program's process group. This is done after the fork,
/// because a fork blocks all of the daemon's threads and has to be quick.
pub(crate) fn lower(group: Pid, is_patient: bool) {
    let nice = if is_patient { DEFAULT_NICE } else { CHECK_SCRIPT_NICE };
    if is_raised() {
        // The program may have exited already.
        let _ = setpriority_pgrp(rustix::process::Pid::from_raw(group.as_raw()), nice);
    }
}

/// Resets the calling thread to ordinary priority. Threads that it starts inherit that priority.
pub(crate) fn lower_thread() {
    if is_raised() {
        // Lowering the priority needs no privilege, so it can't fail.
        let _ = setpriority_process(None, DEFAULT_NICE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_daemon_is_calm_again_after_two_seconds() {
        let (mut load, start, ms) = (Load::default(), Instant::now(), Duration::from_millis);
        let samples = [(0, 0), (100, 30), (200, 70), (2100, 80), (2200, 90)];
        let calm = samples.map(|(at, used)| load.handle_sample(ms(used), start + ms(at)));
        assert_eq!(calm, [true, true, false, false, true]);
    }
}
