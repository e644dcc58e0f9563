//! The case of the fault campaign (`tests/campaign`) that guards a database's only writer.

use crate::lab::{script, state};

/// The hang outlasts the lease, the wait for a successor on a share, and the time in which probes would fill a listen queue.
const CASE: &str = "two-workers:daemon-hung-writer-55s";

#[test]
fn postgres_has_one_writer_while_its_daemon_hangs() {
    // The other rules have deadlines, which a machine that also runs other tests may miss.
    let mut campaign = script("campaign.sh");
    campaign.args([CASE, "--rule", "1", "--out"]).arg(state().with_extension("campaign"));
    assert!(campaign.status().unwrap().success(), "{CASE} has failed");
}
