//! The system calls that no safe crate wraps: tuning glibc's allocator and name lookups, setting a scheduling
//! policy, catching a signal, and setting a watchdog timeout.
#![expect(unsafe_code, reason = "no safe crate makes these calls")]

use std::fs::File;
use std::os::fd::AsRawFd;

use nix::errno::Errno;
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};
use nix::unistd::Pid;

/// Makes glibc unmap large blocks when they are freed. By default, each thread that has handled a
/// large document keeps up to 64 MiB permanently.
pub fn free_eagerly() {
    #[cfg(target_env = "gnu")]
    for threshold in [libc::M_MMAP_THRESHOLD, libc::M_TRIM_THRESHOLD] {
        // SAFETY: the call takes no pointer, and locks the allocator.
        unsafe { libc::mallopt(threshold, 1 << 20) };
    }
}

/// Keeps a static glibc to its built-in name services. It would otherwise load the modules in
/// nsswitch.conf, which belong to another glibc and can crash it. Call this before any thread starts.
pub fn use_built_in_name_services() {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    for (database, services) in
        [(c"passwd", c"files"), (c"group", c"files"), (c"hosts", c"files dns")]
    {
        unsafe extern "C" {
            fn __nss_configure_lookup(
                database: *const libc::c_char,
                services: *const libc::c_char,
            ) -> libc::c_int;
        }
        // SAFETY: both are static C strings, and no other thread is looking a name up.
        unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
    }
}

/// Returns all free heap pages to the kernel. This briefly blocks allocations in other threads, so
/// call it rarely.
pub(crate) fn trim() {
    // SAFETY: the call takes no pointer, and locks the allocator.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Sets the `SCHED_RR` priority of `thread`. The thread's children do not inherit the priority.
/// `None` restores the ordinary policy and the thread's nice value.
pub(crate) fn set_real_time(thread: Pid, priority: Option<i32>) -> nix::Result<()> {
    let policy = priority.map_or(libc::SCHED_OTHER, |_| libc::SCHED_RR | libc::SCHED_RESET_ON_FORK);
    let thread = thread.as_raw();
    let priority = priority.unwrap_or(0);
    // SAFETY: the kernel's `sched_param` is one int, which outlives the call.
    let result =
        unsafe { libc::syscall(libc::SYS_sched_setscheduler, thread, policy, &raw const priority) };
    Errno::result(result).map(drop)
}

/// Sets a watchdog's timeout with `WDIOC_SETTIMEOUT`. Returns the seconds that the driver chose.
pub(crate) fn set_watchdog_timeout(device: &File, seconds: u64) -> nix::Result<u64> {
    let request = nix::request_code_readwrite!(b'W', 6, size_of::<libc::c_int>());
    let mut seconds = libc::c_int::try_from(seconds).map_err(|_| Errno::EINVAL)?;
    // SAFETY: the request reads and writes one int, which outlives the call.
    Errno::result(unsafe { libc::ioctl(device.as_raw_fd(), request, &raw mut seconds) })?;
    u64::try_from(seconds).map_err(|_| Errno::EINVAL)
}

/// Gives `signal` a handler that does nothing.
pub(crate) fn catch_signal(signal: Signal) -> nix::Result<()> {
    extern "C" fn do_nothing(_: libc::c_int) {}
    let handler = SigHandler::Handler(do_nothing);
    let action = SigAction::new(handler, SaFlags::SA_RESTART, SigSet::empty());
    // SAFETY: an empty handler is async-signal-safe, and the previous handler is not used.
    unsafe { sigaction(signal, &action) }.map(drop)
}
