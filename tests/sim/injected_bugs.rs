//! Deliberately injected bugs, to prove that the simulation finds them.

use std::sync::Mutex;

use swarm_env::{InjectedBug, InjectedFaults};

use crate::sweep;
use crate::timeline::Profile;

/// The number of seeds within which the simulation must find each bug. Every change of timing
/// shifts the seed that finds a bug, and the rule that notices it first. The other simulations
/// prove that no rule fails without a bug.
const SEEDS: u64 = 200;

#[test]
fn every_injected_bug_is_found() {
    assert_all_found(Profile::Raft, &InjectedBug::RAFT);
}

#[test]
fn every_injected_bug_of_a_cluster_is_found() {
    assert_all_found(Profile::Cluster, &InjectedBug::CLUSTER);
}

fn assert_all_found(profile: Profile, bugs: &[InjectedBug]) {
    let missed = Mutex::new(Vec::new());
    sweep::on_all_cores(bugs, |bug| {
        let found = (1..=SEEDS).find_map(|seed| {
            let outcome = sweep::one(profile, seed, InjectedFaults::with(*bug));
            outcome.violation.map(|violation| (seed, violation))
        });
        match found {
            Some((seed, violation)) => println!("{bug:?}: seed {seed}: {violation}"),
            None => missed.lock().unwrap().push(*bug),
        }
    });
    let missed = missed.into_inner().unwrap();
    assert!(missed.is_empty(), "not found within {SEEDS} seeds: {missed:?}");
}
