//! Limits the arenas of glibc's allocator, each of which keeps freed memory (docs/contributing/decisions.md#memory-growth).
#![expect(unsafe_code, reason = "`mallopt` has no safe wrapper")]

use nix::libc;

/// glibc's default is eight for each core.
const MAX_ARENAS: libc::c_int = 2;

/// Sets the limit, unless glibc has read one from its own variable. Must be called before any thread is started.
pub(super) fn limit_arenas() {
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        // SAFETY: The function takes no pointer, and no other thread uses the allocator.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, MAX_ARENAS) };
    }
}
