//! Limits the arenas of glibc's allocator, each of which keeps freed memory (docs/contributing/decisions.md#memory-growth).
//!
//! Setting `MALLOC_ARENA_MAX` instead of calling `mallopt` would need a second `exec` at each start. Helper processes keep the
//! default.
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
