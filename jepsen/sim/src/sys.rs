//! Replaces the C library's `clock_gettime` and `getrandom` with simulated versions.
//!
//! The standard library, tokio and all other code get time and randomness through these two
//! functions. The definitions here take precedence over the C library's. On threads that run no
//! simulation, they make the real system call.

use std::cell::Cell;

use leasehold_random::Random;

thread_local! {
    /// Nanoseconds since boot on the host that is currently being stepped.
    static NOW: Cell<Option<u64>> = const { Cell::new(None) };
    static ENTROPY: Cell<Option<Random>> = const { Cell::new(None) };
}

/// The value of `CLOCK_REALTIME` when a host boots: a round number in the year 2026.
const EPOCH_SECONDS: u64 = 1_790_000_000;

/// Sets this thread's simulated clock to `nanos` since boot.
pub(crate) fn set_now(nanos: u64) {
    NOW.set(Some(nanos));
}

/// Makes this thread's randomness deterministic, derived from `seed`.
pub(crate) fn set_entropy(seed: u64) {
    ENTROPY.set(Some(Random::new(seed)));
}

#[expect(unsafe_code, reason = "the C library's function is replaced, with its signature")]
#[unsafe(no_mangle)]
extern "C" fn clock_gettime(clock: libc::clockid_t, out: *mut libc::timespec) -> libc::c_int {
    let simulated = NOW.try_with(Cell::get).ok().flatten();
    let Some(now) = simulated else {
        // SAFETY: the caller's arguments are passed unchanged to the equivalent system call.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, out) } as libc::c_int;
    };
    let epoch = if clock == libc::CLOCK_REALTIME { EPOCH_SECONDS } else { 0 };
    let (seconds, nanos) = (now / 1_000_000_000 + epoch, now % 1_000_000_000);
    // SAFETY: the contract of `clock_gettime` requires `out` to be valid for writes.
    unsafe {
        (*out).tv_sec = seconds.cast_signed();
        (*out).tv_nsec = nanos.cast_signed();
    }
    0
}

#[expect(unsafe_code, reason = "the C library's function is replaced, with its signature")]
#[unsafe(no_mangle)]
extern "C" fn getrandom(out: *mut libc::c_void, length: usize, flags: libc::c_uint) -> isize {
    let simulated = ENTROPY.try_with(Cell::take).ok().flatten();
    let Some(mut random) = simulated else {
        // SAFETY: the caller's arguments are passed unchanged to the equivalent system call.
        let read = unsafe { libc::syscall(libc::SYS_getrandom, out, length, flags) };
        return isize::try_from(read).unwrap_or(-1);
    };
    if length > 0 {
        // SAFETY: the contract of `getrandom` requires `out` to point to `length` writable bytes.
        let bytes = unsafe { std::slice::from_raw_parts_mut(out.cast::<u8>(), length) };
        for chunk in bytes.chunks_mut(8) {
            let word = random.word().to_le_bytes();
            chunk.copy_from_slice(&word[..chunk.len()]);
        }
    }
    ENTROPY.set(Some(random));
    length.cast_signed()
}
