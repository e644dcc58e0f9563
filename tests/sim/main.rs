//! Simulates whole clusters in one thread, on simulated time, network and disks. Everything above
//! those interfaces, openraft included, is the production code; a seed determines all faults.
//!
//! ```text
//!   seed ─▶ timeline (what goes wrong, when) ─▶ world ─┬─ host × n: executor, clock, device
//!                                                      ├─ net: connections between hosts
//!                                                      ├─ clients, operator
//!                                                      └─ oracle: the rules for every run
//! ```
//!
//! `scripts/sim.sh` runs many seeds; a failure prints the seed and the faults that are needed for
//! it. The same seed gives the same run, down to the last message.
#![expect(
    clippy::panic,
    clippy::disallowed_methods,
    clippy::fn_params_excessive_bools,
    reason = "a test fails by panicking, this one makes the time that is banned elsewhere, and a claim takes a condition"
)]

mod ballot;
mod case;
mod clients;
mod cluster;
mod device;
mod fitness;
mod host;
mod injected_bugs;
mod net;
mod operator;
mod oracle;
mod rng;
#[path = "../support/skip.rs"]
mod skip;
mod stability;
mod sweep;
mod timeline;
mod world;

use swarm_env::InjectedFaults;

use timeline::Profile;

/// How many seeds a plain `cargo test` tries; `scripts/sim.sh` tries more.
const SEEDS: u64 = 6;
const CLUSTER_SEEDS: u64 = 2;

#[test]
fn raft_invariants_hold_for_any_seed() {
    sweep::run(&sweep::SweepOptions::from_environment(Profile::Raft, SEEDS));
}

#[test]
fn cluster_invariants_hold_for_any_seed() {
    sweep::run(&sweep::SweepOptions::from_environment(Profile::Cluster, CLUSTER_SEEDS));
}

#[test]
fn invariants_hold_in_a_big_cluster() {
    if std::env::var("SIM_PROFILE").as_deref() != Ok("big") {
        skip::skip("takes minutes; ./scripts/sim.sh --profile big runs it");
        return;
    }
    sweep::run(&sweep::SweepOptions::from_environment(Profile::Big, 1));
}

fn assert_deterministic(profile: Profile, seed: u64) -> u64 {
    let run = || sweep::one(profile, seed, InjectedFaults::NONE);
    let (first, again) = (run(), run());
    assert_eq!(first.trace, again.trace, "{profile:?}, seed {seed}");
    assert_eq!(first.lasted, again.lasted, "{profile:?}, seed {seed}");
    first.trace
}

#[test]
fn the_same_seed_is_the_same_run() {
    let traces = [3, 1_004].map(|seed| assert_deterministic(Profile::Raft, seed));
    assert_ne!(traces[0], traces[1], "a trace says nothing");
}

#[test]
fn the_same_seed_is_the_same_run_of_a_cluster() {
    assert_deterministic(Profile::Cluster, 3);
}
