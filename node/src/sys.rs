//! Has glibc's allocator give freed memory back to the kernel.
#![cfg_attr(target_env = "gnu", expect(unsafe_code, reason = "no safe crate tunes the allocator"))]

/// Unmaps large blocks when they are freed. By default, each thread keeps up to 64 MiB for good
/// once it has handled a large document.
pub(crate) fn free_eagerly() {
    #[cfg(target_env = "gnu")]
    for threshold in [libc::M_MMAP_THRESHOLD, libc::M_TRIM_THRESHOLD] {
        // SAFETY: the call takes no pointer, and locks the allocator.
        unsafe { libc::mallopt(threshold, 1 << 20) };
    }
}

/// Returns all free pages. It stalls other threads' allocations, so call it before any lease is held.
pub(crate) fn trim() {
    // SAFETY: the call takes no pointer, and locks the allocator.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::malloc_trim(0);
    }
}
