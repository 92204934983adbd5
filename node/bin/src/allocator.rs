//! The global memory allocator.

use std::ptr::null_mut;

use tikv_jemallocator::Jemalloc;

/// jemalloc handles the churn of variously sized batches faster than glibc's allocator, which also retains freed memory
/// below the last block in use.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

/// Returns freed memory to the operating system now, instead of after the usual one-second delay.
#[allow(unsafe_code)]
pub(crate) fn release() {
    // 4096 stands for all arenas.
    let purge = c"arena.4096.purge";
    // SAFETY: the name is NUL-terminated, and this command neither reads nor writes a value.
    let failed = unsafe { tikv_jemalloc_sys::mallctl(purge.as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
    if failed != 0 {
        tracing::debug!(failed, "cannot purge the allocator; freed memory is returned later");
    }
}
