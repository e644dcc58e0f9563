//! A model-based test that plays an operator: seeded sequences of ordinary commands, on stacks with volumes.
//!
//! The use cases, the dispatcher's volume calls, the planner, the state and the health report are the real ones. Hosts are
//! [simulated](hosts), and an [oracle] that knows every acknowledged write judges each step. Each sequence ends
//! with an operator who follows the alarms, after which every service must run. A failure shrinks to a few commands.
//!
//! `SWARM_OPERATOR_SEEDS=FIRST..END` chooses other sequences. `SWARM_OPERATOR_NO_SHRINK=1` prints failures as they are.
//!
//! Some seeds beyond the default ones break a rule: a service waits or stops, mostly after a volume command during an
//! unfinished update, or because services share volumes in ways that no placement satisfies. None is known to lose a write, or
//! to give a task a stale or empty volume.
//!
//! After each step, no task has a stale or empty volume, no write is lost, no volume command has changed a spec or stopped a
//! service, and `status` is not content while a service is down. Some commands overlap, or meet the loss of a host or of the
//! leader. The short tier plays a quarter of the default seeds. A seed that has found a fault belongs in `RARE_SEEDS`, which
//! every tier runs.
//!
//! The other files in this folder play single features on the same simulated cluster. A feature that meets volumes adds its
//! commands to `commands.rs` and `calls.rs`. One by which a service names another object adds a case to `add_setting` in
//! `deployers.rs`. The agents' file handling is not part of the model: `tests/e2e` runs it on real hosts.

mod action;
mod admission_webhooks;
mod advice;
mod blob_stores;
mod calls;
mod cluster;
mod cluster_volumes;
mod commands;
mod csi_plugin;
mod deployers;
mod devices;
mod failing_tasks;
mod failover;
mod git_sources;
mod handovers;
mod hosts;
mod images;
mod imports;
mod indicators;
mod leases;
mod mounts;
mod network_size;
mod one_offs;
mod oracle;
mod pasted_advice;
mod player;
mod pruning;
mod renames;
mod responses;
mod restore_tests;
mod restores;
mod rules;
mod set_values;
mod shortages;
mod stack;
mod stack_history;
mod stack_rollbacks;
mod stack_settings;
mod standby;
mod superseded_waits;
mod transfers;
mod unfit_hosts;
mod volume_operations;
mod volume_restores;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use self::commands::{Command, sequence};
use self::player::Operator;

const SEEDS: Range<u64> = 0..400;
/// Seeds beyond [`SEEDS`] whose sequences reach rare cases, one for each. They run with the default seeds.
const RARE_SEEDS: [u64; 23] = [
    1245, 1272, 2295, 4003, 4095, 4511, 4708, 5032, 7491, 11482, 12521, 16313, 25984, 31784, 37509,
    43093, 9772, 20110, 41272, 48560, 70798, 81912, 99235,
];
/// The simulated time after which a sequence counts as hanging.
const SEQUENCE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// How many failures of each rule are shrunk and printed.
const EXAMPLES: usize = 4;

/// What a sequence did, and the first rule that it broke.
struct Outcome {
    transcript: Vec<String>,
    violation: Option<String>,
    /// How often each kind of command succeeded.
    successes: BTreeMap<&'static str, u64>,
}

fn run(seed: u64, commands: &[Command]) -> Outcome {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let mut operator = Operator::new(seed).await;
        let clock = std::sync::Arc::clone(&operator.cluster.env.clock);
        let played = clock.timeout(SEQUENCE_TIMEOUT, operator.play(commands)).await;
        let violation = played.unwrap_or_else(|_| Err("a command never returns".to_owned())).err();
        let failovers = operator.cluster.world().failovers.len() as u64;
        let state = violation.iter().flat_map(|_| operator.cluster.describe());
        operator.transcript.extend(state.map(|line| format!("  | {line}")));
        operator.successes.insert("failover", failovers);
        Outcome { transcript: operator.transcript, violation, successes: operator.successes }
    })
}

/// The rule that a violation names, without the details.
fn rule_of(violation: &str) -> &str {
    violation.split(':').next().unwrap_or_default()
}

/// Leaves out commands, and parts of commands, as long as the same rule is broken.
fn shrink(seed: u64, mut commands: Vec<Command>, rule: &str) -> Vec<Command> {
    if std::env::var_os("SWARM_OPERATOR_NO_SHRINK").is_some() {
        return commands;
    }
    let fails = |commands: &Vec<Command>| {
        run(seed, commands).violation.is_some_and(|violation| rule_of(&violation) == rule)
    };
    loop {
        let mut smaller = (0..commands.len()).rev().flat_map(|index| {
            let replacements = commands[index].simpler().into_iter().map(Some);
            let commands = &commands;
            std::iter::once(None).chain(replacements).map(move |replacement| {
                let mut commands = commands.clone();
                commands.splice(index..=index, replacement);
                commands
            })
        });
        match smaller.find(fails) {
            Some(found) => commands = found,
            None => return commands,
        }
    }
}

fn chosen_seeds() -> Option<Range<u64>> {
    let text = std::env::var("SWARM_OPERATOR_SEEDS").ok()?;
    let (first, end) = text.split_once("..").expect("SWARM_OPERATOR_SEEDS is FIRST..END");
    Some(first.parse().unwrap()..end.parse().unwrap())
}

fn is_short_tier() -> bool {
    std::env::var("SWARM_TEST_TIER").as_deref() == Ok("short")
}

/// The seeds that the user has chosen, or else a test's own, of which the short tier plays the first quarter.
fn select_seeds(all: Range<u64>) -> Range<u64> {
    let end = if is_short_tier() { all.start + (all.end - all.start).div_ceil(4) } else { all.end };
    chosen_seeds().unwrap_or(all.start..end)
}

/// Plays the sequences of some seeds, and panics if any breaks a rule. Returns how often each kind of command succeeded.
fn check_sequences(
    seeds: impl Iterator<Item = u64>,
    sequence: fn(u64) -> Vec<Command>,
) -> BTreeMap<&'static str, u64> {
    let mut successes: BTreeMap<&str, u64> = BTreeMap::new();
    let mut failures: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for seed in seeds {
        let outcome = run(seed, &sequence(seed));
        for (kind, count) in outcome.successes {
            *successes.entry(kind).or_default() += count;
        }
        if let Some(violation) = outcome.violation {
            failures.entry(rule_of(&violation).to_owned()).or_default().push(seed);
        }
    }
    println!("commands that succeeded: {successes:?}");
    for (rule, seeds) in &failures {
        println!("\n{} sequences: {rule}; seeds {:?}", seeds.len(), &seeds[..seeds.len().min(8)]);
        for seed in seeds.iter().take(EXAMPLES) {
            let outcome = run(*seed, &shrink(*seed, sequence(*seed), rule));
            println!("\nSWARM_OPERATOR_SEEDS={seed}..{}", seed + 1);
            outcome.transcript.iter().for_each(|line| println!("  {line}"));
            println!("  => {}", outcome.violation.unwrap_or_default());
        }
    }
    assert!(failures.is_empty(), "rules are broken: {:?}", failures.keys());
    successes
}

#[test]
fn no_sequence_of_ordinary_commands_loses_data() {
    let rare = RARE_SEEDS.into_iter().filter(|_| chosen_seeds().is_none());
    let seeds = select_seeds(SEEDS);
    let enough = (seeds.end - seeds.start).div_ceil(80);
    let successes = check_sequences(seeds.chain(rare), sequence);
    if chosen_seeds().is_none() {
        // A product that refuses everything loses no data either.
        for kind in ["move", "copy", "use", "detach", "backup", "restore", "prune", "canary"] {
            assert!(successes.get(kind) >= Some(&enough), "{kind} rarely succeeds: {successes:?}");
        }
    }
}
