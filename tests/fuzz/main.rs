//! Fuzz tests: input from outside is read without a panic, in bounded time and memory.
//!
//! Every target has a corpus (`tests/fuzz/corpus/<target>/`), which each run replays and then
//! mutates: bytes are flipped, cut, repeated and spliced; texts get words of their own syntax; JSON
//! is changed as a tree. A run takes seconds by default; `scripts/stages/fuzz.sh` sets a longer time. An
//! input that fails is saved in the corpus, and the failure names the command that repeats it
//! (docs/contributing/decisions.md#fuzzing).

mod linear_time;
mod mutate;
mod targets;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::{Duration, Instant};

use mutate::Mutator;
use targets::{TARGETS, Target};

/// The longest that one input may take, on a machine that is busy with other work, too.
const INPUT_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of bytes by which the process may grow over one input.
const MAX_MEMORY_GROWTH: u64 = 256 << 20;
/// The number of mutations in a run without `FUZZ_SECONDS`.
const DEFAULT_MUTATIONS: usize = 1_500;
/// The maximum size of an input, in bytes.
const MAX_INPUT_SIZE: usize = 64 << 10;

fn corpus(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fuzz/corpus").join(target)
}

/// The inputs of a target: the committed corpus, and the encodings that the target makes itself.
fn seeds(target: &Target) -> BTreeMap<String, Vec<u8>> {
    let mut all = BTreeMap::new();
    for (number, seed) in (target.seeds)().into_iter().enumerate() {
        all.insert(format!("made-{number}"), seed);
    }
    let entries = std::fs::read_dir(corpus(target.name));
    for entry in entries.into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        all.insert(name, std::fs::read(entry.path()).unwrap());
    }
    assert!(!all.is_empty(), "{}: nothing to begin with", target.name);
    all
}

thread_local! {
    /// Whether a panic of this thread is recorded as a finding instead of being printed.
    static LISTENING: Cell<bool> = const { Cell::new(false) };
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Runs a target on an input; returns the panic or the exceeded limit as an error.
#[expect(clippy::disallowed_methods, reason = "an input that takes for ever is a finding")]
fn attempt(target: &Target, input: &[u8]) -> Result<(), String> {
    let before = resident();
    let began = Instant::now();
    PANIC.with_borrow_mut(String::clear);
    LISTENING.set(true);
    let outcome = catch_unwind(AssertUnwindSafe(|| (target.run)(input)));
    LISTENING.set(false);
    let took = began.elapsed();
    // A panic in a spawned async task does not end the test, but would end a daemon.
    let panic = PANIC.with_borrow(Clone::clone);
    if outcome.is_err() || !panic.is_empty() {
        return Err(panic);
    }
    if took > INPUT_TIMEOUT {
        return Err(format!("it took {took:?}"));
    }
    let grown = resident().saturating_sub(before);
    if grown > MAX_MEMORY_GROWTH {
        return Err(format!("the process grew by {} MiB", grown >> 20));
    }
    Ok(())
}

/// Records the messages of panics while a target runs; other panics are printed as usual.
fn install_panic_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if LISTENING.get() {
                PANIC.with_borrow_mut(|text| *text = panic.to_string());
            } else {
                print(panic);
            }
        }));
    });
}

/// The resident memory of the process, in bytes.
fn resident() -> u64 {
    let text = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = text.split(' ').nth(1).and_then(|it| it.parse::<u64>().ok());
    pages.unwrap_or_default() * 4096
}

/// Saves an input that failed in the corpus, and panics with the command that repeats it.
fn save_failing_input(target: &Target, input: &[u8], what: &str) -> ! {
    let digest = swarm_env::crypto::digest(input);
    let name: String = digest[..6].iter().map(|byte| format!("{byte:02x}")).collect();
    let dir = corpus(target.name);
    std::fs::create_dir_all(&dir).unwrap();
    let path = dir.join(format!("crash-{name}"));
    std::fs::write(&path, input).unwrap();
    panic!(
        "target {}: {what}\ninput: {}\nrepeat: ./scripts/stages/fuzz.sh --target {} --seconds 0",
        target.name,
        path.display(),
        target.name
    );
}

#[expect(clippy::disallowed_methods, reason = "a run takes as long as its user says")]
fn fuzz(name: &str) {
    install_panic_hook();
    let target = TARGETS.iter().find(|target| target.name == name).unwrap();
    let wanted = std::env::var("FUZZ_TARGET").unwrap_or_default();
    let seconds = std::env::var("FUZZ_SECONDS").ok().and_then(|it| it.parse::<u64>().ok());
    if !wanted.is_empty() && wanted != name {
        return;
    }
    let corpus: Vec<Vec<u8>> = seeds(target).into_values().collect();
    for input in &corpus {
        if let Err(what) = attempt(target, input) {
            save_failing_input(target, input, &what);
        }
    }
    let seed = std::env::var("FUZZ_SEED").ok().and_then(|it| it.parse().ok()).unwrap_or(1);
    let mut mutator = Mutator::new(seed, target.kind, corpus);
    let until = seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let mut runs = 0usize;
    while until.map_or(runs < DEFAULT_MUTATIONS, |until| Instant::now() < until) {
        let mut input = mutator.next();
        input.truncate(MAX_INPUT_SIZE);
        if let Err(what) = attempt(target, &input) {
            save_failing_input(target, &input, &what);
        }
        runs += 1;
    }
    println!("fuzz {name}: {runs} mutations of {} inputs, seed {seed}", mutator.seeds());
}

/// Defines one test for each target, so that a failure names its target and the tests run in
/// parallel.
macro_rules! targets {
    ($($name:ident),* $(,)?) => {
        $(#[test]
        fn $name() {
            fuzz(stringify!($name));
        })*

        #[test]
        fn every_target_is_run() {
            let run = [$(stringify!($name)),*];
            let known: Vec<_> = TARGETS.iter().map(|target| target.name).collect();
            assert_eq!(run.as_slice(), known);
        }
    };
}

targets![
    raft_message,
    raft_append,
    raft_snapshot,
    log_record,
    floor_file,
    stored_object,
    stored_change,
    agent_messages,
    agent_session,
    manager_messages,
    ledger_diff,
    service_spec,
    cluster_spec,
    node_spec,
    join_token,
    certificate,
    certificate_request,
    credentials,
    apply,
    planner,
    dns_query,
    dns_reply,
    constraint,
    flag_values,
    bind_path,
    file_target,
    engine_container,
    task_output,
    task_template,
    format_template,
    stack_file,
    filters,
    backup,
];
