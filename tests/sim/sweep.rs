//! Runs many seeds on all cores, and reduces the first failing run to as few faults as possible.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, Once};
use std::time::{Duration, Instant};

use swarm_env::{InjectedBug, InjectedFaults};

use crate::cluster;
use crate::rng::Rng;
use crate::timeline::{FaultKind, Plan, Profile};
use crate::world::{self, Outcome};

/// The number of seeds after which every kind of fault must have occurred.
const FULL_COVERAGE_SEEDS: u64 = 60;
/// The timeout for shrinking a failing run to fewer faults.
const SHRINK_TIMEOUT: Duration = Duration::from_secs(90);
/// The maximum number of runs while shrinking.
const MAX_SHRINK_RUNS: usize = 40;

/// The seeds to run, and their options.
#[derive(Clone, Debug)]
pub(crate) struct SweepOptions {
    profile: Profile,
    first: u64,
    seeds: u64,
    /// The numbers of the timeline's faults to keep.
    only: Option<Vec<usize>>,
    faults: InjectedFaults,
}

impl SweepOptions {
    /// Reads the environment: `SIM_ONLY` selects faults of a seed, and `SIM_CANARY` names a bug to inject.
    pub(crate) fn from_environment(profile: Profile, seeds: u64) -> Self {
        let only = std::env::var("SIM_ONLY").ok().filter(|text| !text.is_empty());
        let only = only.map(|text| text.split(',').map(|number| number.parse().unwrap()).collect());
        let bug = std::env::var("SIM_CANARY").ok();
        let bug = bug.map(|name| {
            let mut all = InjectedBug::RAFT.iter().chain(&InjectedBug::CLUSTER);
            *all.find(|bug| format!("{bug:?}") == name).unwrap()
        });
        let faults = bug.map_or(InjectedFaults::NONE, InjectedFaults::with);
        let Range { start, end } = requested_seeds(seeds);
        Self { profile, first: start, seeds: end - start, only, faults }
    }
}

/// `SIM_SEED` requests one seed, `SIM_SEEDS` from `SIM_FIRST` on request many.
pub(crate) fn requested_seeds(default_count: u64) -> Range<u64> {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    if let Some(seed) = number("SIM_SEED") {
        return seed..seed + 1;
    }
    let first = number("SIM_FIRST").unwrap_or(1);
    first..first + number("SIM_SEEDS").unwrap_or(default_count)
}

thread_local! {
    static PANICS: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Records panics: in production a panic ends the process, so every panic is a finding.
fn catch_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let is_simulated = PANICS.with_borrow_mut(|panics| match panics {
                Some(panics) => {
                    panics.push(panic.to_string());
                    true
                }
                None => false,
            });
            if !is_simulated {
                before(panic);
            }
        }));
    });
}

/// The plan of a seed.
pub(crate) fn plan(profile: Profile, seed: u64) -> Plan {
    Plan::draw(profile, &mut Rng::new(seed))
}

fn run_plan(seed: u64, plan: Plan, faults: InjectedFaults) -> Outcome {
    observe(|| match plan.profile {
        Profile::Raft => world::run(seed, plan, faults),
        Profile::Cluster | Profile::Big => cluster::run(seed, plan, faults),
    })
}

/// Runs a simulation on the current thread, and reports its panics as a violation.
pub(crate) fn observe(simulate: impl FnOnce() -> Outcome) -> Outcome {
    catch_panics();
    PANICS.set(Some(Vec::new()));
    let mut outcome = match std::env::var("SIM_LOG") {
        Ok(filter) => tracing::subscriber::with_default(log(&filter), simulate),
        Err(_) => simulate(),
    };
    let panics = PANICS.take().unwrap_or_default();
    if let (None, Some(panic)) = (&outcome.violation, panics.first()) {
        outcome.violation = Some(format!("I32: {panic}"));
    }
    outcome
}

fn log(filter: &str) -> impl tracing::Subscriber + Send + Sync + 'static {
    tracing_subscriber::fmt().with_env_filter(filter).without_time().with_ansi(false).finish()
}

/// Runs a seed.
pub(crate) fn one(profile: Profile, seed: u64, faults: InjectedFaults) -> Outcome {
    run_plan(seed, plan(profile, seed), faults)
}

#[derive(Default)]
struct Total {
    fired: BTreeMap<FaultKind, u64>,
    written: u64,
    read: u64,
    unknown: u64,
    refused: u64,
    leaders: u64,
    snapshots: u64,
    simulated: f64,
    responses: BTreeMap<(&'static str, u16), u64>,
    started: u64,
    stopped: u64,
    lost_nodes: u64,
    strict: u64,
    told: u64,
    turns: u64,
    roles: u64,
    failed: Option<(u64, String)>,
}

/// Runs the requested seeds; panics with the first violation.
pub(crate) fn run(request: &SweepOptions) {
    let began = Instant::now();
    let next = AtomicU64::new(request.first);
    let total = Mutex::new(Total::default());
    let end = request.first + request.seeds;
    let cores = std::thread::available_parallelism().map_or(2, std::num::NonZero::get);
    std::thread::scope(|threads| {
        for _ in 0..cores {
            threads.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end || total.lock().unwrap().failed.is_some() {
                        return;
                    }
                    let mut plan = plan(request.profile, seed);
                    keep(&mut plan, request.only.as_deref());
                    // The plan runs before the totals are locked: the lock on the totals must not
                    // be held during the run, or all other threads would wait.
                    let outcome = run_plan(seed, plan, request.faults);
                    add(&mut total.lock().unwrap(), seed, outcome);
                }
            });
        }
    });
    let total = total.into_inner().unwrap();
    let took = began.elapsed().as_secs_f64();
    println!(
        "{:?}: {} seeds, {:.0} simulated seconds in {took:.0} s; {} writes and {} reads answered, \
         {} unknown, {} refused; {} leaders, {} snapshots taken over",
        request.profile,
        request.seeds,
        total.simulated,
        total.written,
        total.read,
        total.unknown,
        total.refused,
        total.leaders,
        total.snapshots
    );
    if request.profile != Profile::Raft {
        let responses =
            total.responses.iter().map(|((what, status), n)| format!("{what} {status} {n}"));
        println!("users: {}", responses.collect::<Vec<_>>().join(", "));
        println!(
            "{} containers began, {} were stopped; {} times a node was called down; the strict rules \
             applied {} times; {} changes of roles, {} slots withdrawn by updates, users were told {} \
             news",
            total.started,
            total.stopped,
            total.lost_nodes,
            total.strict,
            total.roles,
            total.turns,
            total.told
        );
    }
    let fired: Vec<String> =
        total.fired.iter().map(|(kind, count)| format!("{kind:?} {count}")).collect();
    println!("faults: {}", fired.join(", "));
    if let Some((seed, violation)) = total.failed {
        explain(request, seed, &violation);
    }
    if request.seeds >= FULL_COVERAGE_SEEDS {
        let missing: Vec<_> =
            request.profile.kinds().iter().filter(|kind| !total.fired.contains_key(kind)).collect();
        assert!(missing.is_empty(), "coverage: these faults never struck: {missing:?}");
        assert!(total.snapshots > 0, "coverage: no member was ever brought up by a snapshot");
    }
}

fn add(total: &mut Total, seed: u64, outcome: Outcome) {
    let Outcome { violation, counts, fired, lasted, .. } = outcome;
    for (kind, count) in fired {
        *total.fired.entry(kind).or_default() += count;
    }
    total.written += counts.written + counts.swapped;
    total.read += counts.read;
    total.unknown += counts.unknown;
    total.refused += counts.refused;
    total.leaders += counts.leaders;
    total.snapshots += counts.snapshots;
    total.simulated += lasted.as_secs_f64();
    for (answer, count) in counts.responses {
        *total.responses.entry(answer).or_default() += count;
    }
    total.started += counts.started;
    total.stopped += counts.stopped;
    total.lost_nodes += counts.lost_nodes;
    total.strict += counts.strict;
    total.told += counts.new_versions;
    total.turns += counts.turns;
    total.roles += counts.roles;
    if let Some(violation) = violation {
        total.failed.get_or_insert((seed, violation));
    }
}

fn keep(plan: &mut Plan, only: Option<&[usize]>) {
    if let Some(only) = only {
        let mut at = 0;
        plan.faults.retain(|_| {
            at += 1;
            only.contains(&(at - 1))
        });
    }
}

/// Repeats a failing run with fewer and fewer faults, and reports those that are needed.
fn explain(request: &SweepOptions, seed: u64, violation: &str) -> ! {
    let only = request.only.as_deref();
    println!("seed {seed} fails: {violation}\nlooking for the faults that it takes …");
    let whole = plan(request.profile, seed);
    let mut kept: Vec<usize> = only.map_or_else(|| (0..whole.faults.len()).collect(), Vec::from);
    let mut violation = violation.to_owned();
    let (mut runs, mut size) = (0, kept.len().div_ceil(2).max(1));
    let began = Instant::now();
    while runs < MAX_SHRINK_RUNS && began.elapsed() < SHRINK_TIMEOUT && !kept.is_empty() {
        let mut has_shrunk = false;
        let mut at = 0;
        while at < kept.len() && runs < MAX_SHRINK_RUNS && began.elapsed() < SHRINK_TIMEOUT {
            let fewer: Vec<usize> = kept
                .iter()
                .enumerate()
                .filter(|(i, _)| !(at..at + size).contains(i))
                .map(|(_, it)| *it)
                .collect();
            let mut plan = whole.clone();
            keep(&mut plan, Some(&fewer));
            runs += 1;
            if let Some(found) = run_plan(seed, plan, request.faults).violation {
                (kept, violation, has_shrunk) = (fewer, found, true);
            } else {
                at += size;
            }
        }
        if size == 1 && !has_shrunk {
            break;
        }
        size = (size / 2).max(1);
    }
    println!("{} managers, {} workers; the faults that it takes:", whole.managers, whole.workers);
    for number in &kept {
        println!("  {number:>2}  {}", whole.faults[*number]);
    }
    let only: Vec<String> = kept.iter().map(ToString::to_string).collect();
    let profile = format!("{:?}", request.profile).to_lowercase();
    println!(
        "again: ./scripts/sim.sh --profile {profile} --seed {seed} --only '{}'",
        only.join(",")
    );
    panic!("seed {seed}: {violation}");
}

pub(crate) fn on_all_cores<T: Sync>(all: &[T], run: impl Fn(&T) + Sync) {
    let next = AtomicUsize::new(0);
    let cores = std::thread::available_parallelism().map_or(2, std::num::NonZero::get);
    std::thread::scope(|threads| {
        for _ in 0..cores {
            threads.spawn(|| {
                while let Some(it) = all.get(next.fetch_add(1, Ordering::Relaxed)) {
                    run(it);
                }
            });
        }
    });
}
