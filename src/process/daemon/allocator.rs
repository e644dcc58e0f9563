//! Limits the arenas of glibc's allocator, each of which keeps freed memory (docs/contributing/decisions.md#memory-growth).
//!
//! Setting `MALLOC_ARENA_MAX` instead of calling `mallopt` would need a second `exec` at each start. Helper processes keep the
//! default.
//!
//! In one run each of `scripts/stages/soak.sh` on two cores, the leader had 38.6 MiB of anonymous memory after 48 minutes with
//! the limit. Without it, and with a heap profiler, it had 45.4 MiB, and about 49 MiB after an hour. In runs of 36 minutes, a
//! follower needed 4 MiB more with jemalloc, and the leader 3 MiB less with the limit and an `mmap` threshold of 128 KiB.
#![expect(unsafe_code, reason = "`mallopt` has no safe wrapper")]

use nix::libc;

/// Sets the limit to one arena for each core, unless glibc has read one from its own variable. Must be called before any thread
/// is started.
pub(super) fn limit_arenas() {
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let arenas = libc::c_int::try_from(cores).unwrap_or(libc::c_int::MAX);
        // SAFETY: The function takes no pointer, and no other thread uses the allocator.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, arenas) };
    }
}
