//! The one way for a test to say that it cannot run here.

use std::io::Write as _;

/// Prints `SKIPPED` with the reason; the caller then returns. Fails the test instead where `SWARM_TEST_NO_SKIP` is set, as in
/// continuous integration: a run that proves less than it claims must not pass.
pub(crate) fn skip(reason: &str) {
    let is_forbidden = std::env::var_os("SWARM_TEST_NO_SKIP").is_some_and(|it| !it.is_empty());
    assert!(!is_forbidden, "SKIPPED, which SWARM_TEST_NO_SKIP forbids: {reason}");
    // Unlike `println!`, this is not captured for a test that passes.
    std::io::stdout().write_all(format!("SKIPPED: {reason}\n").as_bytes()).unwrap();
}
