//! Runs generated cases (`case`) under the five oracles (`cluster/stability`), and reports every one that fails.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::case::Case;
use crate::{cluster, skip, sweep};

/// How many seeds a plain `cargo test` tries.
const SEEDS: u64 = 40;

/// One case for each oracle, and one in which fencing must be suspended.
const EXAMPLES: [&str; 6] = [
    "1+2,daemon.hung.writer.50@0",
    "1+2,host.killed.leader.15@0",
    "1+2,control.dropping.database.30@0",
    "1+2,disk.full.workers.30@0,containers.killed.workers.3@3",
    "1+2,application.failing.leader.100@0",
    "1+1,daemon.stopped.writer.50@0",
];

/// `SIM_CASES` names other cases, separated by spaces.
#[test]
fn the_oracles_hold_in_named_cases() {
    let names = std::env::var("SIM_CASES").unwrap_or_else(|_| EXAMPLES.join(" "));
    let parse = |name| {
        Case::parse(name).unwrap_or_else(|| panic!("{name:?} is no case: see tests/sim/case.rs"))
    };
    run(&names.split_whitespace().map(parse).collect::<Vec<_>>());
}

#[test]
fn the_oracles_hold_for_any_seed() {
    run(&sweep::requested_seeds(SEEDS).map(Case::draw).collect::<Vec<_>>());
}

/// `SIM_SINGLES` is `all`, or words that the name of a case must contain.
#[test]
fn the_oracles_hold_for_every_single_fault() {
    let Ok(words) = std::env::var("SIM_SINGLES") else {
        skip::skip("takes minutes; ./scripts/sim.sh --singles all runs it");
        return;
    };
    let mut cases = Case::singles();
    cases.retain(|case| {
        words == "all" || words.split_whitespace().all(|it| case.to_string().contains(it))
    });
    run(&cases);
}

#[test]
fn the_same_case_is_the_same_run() {
    let case = Case::parse("1+2,processes.hung.writer.30@0,update@5").unwrap();
    let trace = || sweep::observe(|| cluster::run_case(&case)).trace;
    assert_eq!(trace(), trace());
}

fn run(cases: &[Case]) {
    assert!(!cases.is_empty(), "no case was selected");
    let began = Instant::now();
    let outcomes = Mutex::new(Vec::new());
    sweep::on_all_cores(cases, |case| {
        let outcome = sweep::observe(|| cluster::run_case(case));
        if let Some(violation) = &outcome.violation {
            println!("./scripts/sim.sh --case {case} fails: {violation}");
        }
        outcomes.lock().unwrap().push(outcome);
    });
    let outcomes = outcomes.into_inner().unwrap();
    let simulated = outcomes.iter().map(|it| it.lasted).sum::<Duration>().as_secs();
    let failed = outcomes.iter().filter(|it| it.violation.is_some()).count();
    println!(
        "Stability: {} cases, {simulated} simulated seconds in {:.0?}",
        cases.len(),
        began.elapsed()
    );
    assert!(failed == 0, "{failed} of {} cases fail", cases.len());
}
