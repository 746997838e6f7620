//! Raises the scheduling priority of the daemon and its guard, so that a machine with busy
//! processors loses no lease. Scripts run below the daemon, so that they can't starve it either.
//!
//! With `--real-time`, the guard, the lease thread and the threads of Raft run in real time. Raft's
//! threads also apply large configurations, so they give it up while the daemon is busy: they would
//! keep the rest of the machine from the processors.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use nix::time::{ClockId, clock_gettime};
use nix::unistd::{Pid, getpid, getsid, gettid};
use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::{getpriority_process, setpriority_pgrp, setpriority_process};

use crate::support::sys;

/// The nice value of the daemon's threads: each weighs thirty times as much as an ordinary one.
const URGENT: i32 = -15;
/// For scripts whose results decide who gets a lease: three times an ordinary weight, and a tenth
/// of the daemon's.
const CHECKING: i32 = -5;
const ORDINARY: i32 = 0;

/// The daemon is busy if it uses more than `1 / BUSY_SHARE` of a processor for `BUSY_FOR`.
const BUSY_SHARE: u32 = 3;
const BUSY_FOR: Duration = Duration::from_millis(50);
/// How long after that Raft's threads return to real time.
const CALM_FOR: Duration = Duration::from_secs(2);

static RAISED: AtomicBool = AtomicBool::new(false);
static REAL_TIME: AtomicBool = AtomicBool::new(false);
/// The workers of Raft's runtime.
static WORKERS: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

/// Real-time priorities. All are low, so the kernel's interrupt threads come first.
#[derive(Clone, Copy)]
pub(crate) enum Rank {
    Raft = 1,
    Lease = 2,
    Guard = 3,
}

/// Call this on the main thread before it starts others, which inherit the value. A nice value that
/// an operator has set is left alone.
pub(crate) fn raise(real_time: bool) {
    REAL_TIME.store(real_time, Ordering::Relaxed);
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

pub(crate) fn is_real_time() -> bool {
    REAL_TIME.load(Ordering::Relaxed)
}

fn is_raised() -> bool {
    RAISED.load(Ordering::Relaxed)
}

/// Runs the guard in real time.
pub(crate) fn raise_guard() {
    // The daemon logs a refusal.
    let _ = sys::set_real_time(gettid(), Some(Rank::Guard as i32));
}

/// Keeps the program's pages in memory from their first use on, so that a shortage of memory does
/// not make a renewal wait for the disk. Call it early: later allocations stay unlocked, so that the
/// allocator can return them.
pub(crate) fn lock_code() {
    if let Err(error) = mlockall(MlockAllFlags::CURRENT | MlockAllFlags::ONFAULT) {
        tracing::info!(%error, "the program is not locked in memory");
    }
}

/// Runs the calling thread in real time, if the daemon is to.
pub(crate) fn make_real_time(rank: Rank) {
    if is_real_time()
        && let Err(error) = sys::set_real_time(gettid(), Some(rank as i32))
    {
        tracing::warn!(%error, "--real-time: the kernel refuses it, so the nice value applies");
    }
}

/// For each new thread of Raft's runtime. One that a real-time thread started has nice value 0.
pub(crate) fn raise_thread() {
    if is_raised() {
        // It was allowed for the main thread.
        let _ = setpriority_process(None, URGENT);
    }
}

/// For each worker of Raft's runtime, whenever it goes to sleep. [`Load`] sets its policy.
pub(crate) fn enlist_worker() {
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
    /// For the lease thread, which outranks the workers and wakes several times per ttl.
    pub(crate) fn look(&mut self) {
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
                // The lease thread has logged a refusal.
                let _ = sys::set_real_time(*worker, is_calm.then_some(Rank::Raft as i32));
            }
        }
    }

    /// Whether the daemon is calm, given that it has `used` so much CPU time in all.
    fn handle_sample(&mut self, used: Duration, now: Instant) -> bool {
        let last = self.sample.replace((now, used));
        if last.is_some_and(|(at, before)| used.saturating_sub(before) * BUSY_SHARE > now - at) {
            self.busy_at = Some(now);
        }
        self.busy_at.is_none_or(|at| now >= at + CALM_FOR)
    }
}

/// Lowers the priority of a newly started program's process group. Not before the fork: that holds
/// up every thread of the daemon, so it has to be quick.
pub(crate) fn lower(group: Pid, is_patient: bool) {
    let nice = if is_patient { ORDINARY } else { CHECKING };
    if is_raised() {
        // It may have ended already.
        let _ = setpriority_pgrp(rustix::process::Pid::from_raw(group.as_raw()), nice);
    }
}

/// Resets the calling thread, and those that it starts, to ordinary priority.
pub(crate) fn lower_thread() {
    if is_raised() {
        // Lowering needs no right, so it can't fail.
        let _ = setpriority_process(None, ORDINARY);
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
