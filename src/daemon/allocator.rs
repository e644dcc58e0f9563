//! Makes glibc's allocator return the memory that the daemon has freed (docs/contributing/decisions.md#memory-growth).
#![expect(unsafe_code, reason = "these functions of the C library have no safe wrapper")]

use std::time::Duration;

use nix::libc;
use swarm_env::{AsyncTaskScope, Env};

/// A larger allocation gets pages of its own, which return to the kernel when it is freed.
const MMAP_THRESHOLD: i32 = 2 << 20;
/// The free space that an arena may keep at its end.
const TRIM_THRESHOLD: i32 = 2 * MMAP_THRESHOLD;
const TRIM_INTERVAL: Duration = Duration::from_secs(60);

/// Limits the number of arenas, and the free space that each keeps. Must be called before any thread is started.
pub(super) fn configure() {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let arenas = i32::try_from(2 * cores).unwrap_or(i32::MAX);
    for (name, value) in [
        (libc::M_ARENA_MAX, arenas),
        (libc::M_MMAP_THRESHOLD, MMAP_THRESHOLD),
        (libc::M_TRIM_THRESHOLD, TRIM_THRESHOLD),
    ] {
        // SAFETY: The function takes no pointer, and no other thread uses the allocator.
        unsafe { libc::mallopt(name, value) };
    }
}

/// Periodically returns the free pages inside the arenas.
pub(super) async fn trim_periodically(env: Env, scope: AsyncTaskScope) {
    loop {
        env.clock.tick(TRIM_INTERVAL).await;
        // SAFETY: The function takes no pointer, and is thread-safe.
        scope.blocking(|| unsafe { libc::malloc_trim(0) }).await;
    }
}
