//! Power cuts: a process writes, the power is cut during or between its calls, and a new process
//! checks the disk.
//!
//! Every acknowledged write must be present; others may be present in part. `SWARM_POWER_CUTS` sets
//! the number of cuts of each kind, `SWARM_POWER_SEED` selects them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_env::disk::LogStorageFormat;

use crate::disk_model::{Call, InjectedFault, SurvivalMode};
use crate::mount::Disk;
use crate::process::{Process, Role, all_reports, first_report};
use crate::rng::Rng;

/// A number from the environment, or `otherwise` if the variable is not set.
pub(crate) fn env_or(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).map_or(otherwise, |text| text.parse().unwrap())
}

/// The time of a power cut.
#[derive(Clone, Copy, Debug)]
enum CutTime {
    /// The power is cut in the n-th call of a kind after the start.
    Call(Call, u64),
    /// The power is cut some milliseconds after the first acknowledgement.
    Later(u64),
    /// Only the process is killed, some milliseconds after the first acknowledgement.
    Killed(u64),
}

impl CutTime {
    fn draw(rng: &mut Rng) -> Self {
        match rng.below(5) {
            0 => Self::Later(rng.below(400)),
            4 => Self::Killed(rng.below(400)),
            1 => Self::Call(Call::Write, 1 + rng.below(600)),
            2 => Self::Call(Call::Sync, 1 + rng.below(300)),
            _ => Self::Call(Call::Change, 1 + rng.below(40)),
        }
    }
}

/// Runs a process until the power is cut, and returns its output. The disk is then in the state
/// that the next process finds.
fn run_to_the_cut(disk: &Disk, role: &Role<'_>, when: CutTime, rng: &mut Rng) -> Vec<String> {
    if let CutTime::Call(kind, nth) = when {
        disk.model().inject_fault(kind, nth, InjectedFault::Cut);
    }
    let mut process = Process::start(role);
    let limit = match when {
        CutTime::Later(millis) | CutTime::Killed(millis) => {
            process.wait("the start", |it| it.has_reported("ack") || it.has_ended());
            Duration::from_millis(millis)
        }
        // Some kinds of calls are rare, so that the wait for them is limited.
        CutTime::Call(..) => Duration::from_millis(1_500),
    };
    let mut waited = Duration::ZERO;
    while !disk.is_off() && !process.has_ended() && waited < limit {
        std::thread::sleep(Duration::from_millis(1));
        waited += Duration::from_millis(1);
    }
    if matches!(when, CutTime::Killed(_)) {
        // The page cache outlives the process; the next power cut may lose the cached data.
        process.kill();
        return process.end().1;
    }
    disk.model().is_off = true;
    process.kill();
    disk.release_blocked_calls();
    let (_, lines) = process.end();
    let keeps = rng.pick(&SurvivalMode::ALL);
    disk.model().cut(keeps, rng);
    lines
}

/// The expected content of a log: the operation that wrote each index, and the named value.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    records: BTreeMap<u64, u64>,
    vote: u64,
}

impl Model {
    fn parse(found: &str) -> Self {
        let mut words = found.split(' ').filter(|word| !word.is_empty());
        let vote = words.next().unwrap().parse().unwrap();
        let record = |word: &str| {
            let (index, by) = word.split_once('=').unwrap();
            (index.parse().unwrap(), by.parse().unwrap())
        };
        Self { records: words.map(record).collect(), vote }
    }

    /// Applies an operation, and returns the indexes that it changed.
    fn apply(&mut self, line: &str) -> BTreeSet<u64> {
        let words: Vec<&str> = line.split(' ').collect();
        let number = |at: usize| words[at].parse::<u64>().unwrap();
        let before = self.records.clone();
        match words[0] {
            "append" => self.records.extend((number(2)..number(3)).map(|it| (it, number(1)))),
            "cut" => drop(self.records.split_off(&(number(2) + 1))),
            "purge" => self.records = self.records.split_off(&(number(2) + 1)),
            "vote" => self.vote = number(1),
            _ => {}
        }
        let all = before.keys().chain(self.records.keys());
        let changed = all.filter(|it| before.get(it) != self.records.get(it));
        changed.copied().collect()
    }
}

/// Compares the content found after a writer's run with the acknowledged and the possible content.
/// Returns the number of acknowledged barriers, or the first difference.
fn verify(begun: &Model, lines: &[String], found: &Model) -> Result<u64, String> {
    let mut acknowledged = begun.clone();
    let acks = lines.iter().rposition(|line| line == "ack").map_or(0, |at| at + 1);
    let (sure, open) = lines.split_at(acks);
    for line in sure {
        acknowledged.apply(line);
    }
    let mut values: BTreeMap<u64, BTreeSet<Option<u64>>> = BTreeMap::new();
    let mut votes = BTreeSet::from([acknowledged.vote]);
    let mut model = acknowledged.clone();
    for line in open {
        for index in model.apply(line) {
            let at = values.entry(index).or_default();
            at.insert(acknowledged.records.get(&index).copied());
            at.insert(model.records.get(&index).copied());
        }
        votes.insert(model.vote);
    }
    if !votes.contains(&found.vote) {
        return Err(format!("the vote was {votes:?} and is {}", found.vote));
    }
    let all: BTreeSet<u64> =
        acknowledged.records.keys().chain(found.records.keys()).copied().collect();
    for index in all {
        let (was, is) = (acknowledged.records.get(&index), found.records.get(&index));
        let may = values.get(&index).is_some_and(|values| values.contains(&is.copied()));
        if was != is && !may {
            return Err(format!("record {index} was {was:?} and is {is:?}"));
        }
    }
    Ok(sure.iter().filter(|line| *line == "ack").count() as u64)
}

/// The program's warning of an unreadable database.
pub(crate) const UNREADABLE: &str = "rebuilding the database of the raft log from the journal";

/// The number of databases that a process found unreadable.
fn count_rebuilt_databases(lines: &[String]) -> usize {
    all_reports(lines, "log").filter(|line| line.contains(UNREADABLE)).count()
}

fn the_log_keeps_what_its_barriers_covered(kind: LogStorageFormat) {
    let cuts = env_or("SWARM_POWER_CUTS", 12);
    let seed = env_or("SWARM_POWER_SEED", 1);
    let mut rng = Rng::new(seed);
    let (disk, mut model, mut first) = (Disk::new(), Model::default(), 1);
    let (mut acknowledged, mut renewed) = (0, 0);
    let mut last: Vec<String> = Vec::new();
    for cut in 0..=cuts {
        let Some(mounted) = disk.mount() else { return };
        let dir = mounted.dir.path().join("log");
        let role = Role { seed: rng.next(), first, ..Role::new("log", kind, &dir) };
        let when = CutTime::draw(&mut rng);
        let lines = run_to_the_cut(&disk, &role, when, &mut rng);
        if let Some(refused) = first_report(&lines, "refused") {
            panic!("{kind}, seed {seed}, cut {cut}: a power cut is no damage: {refused}");
        }
        renewed += count_rebuilt_databases(&lines);
        // A process that ended before its report is followed by another one, which reports the same
        // state.
        let Some(found) = first_report(&lines, "found") else { continue };
        let found = Model::parse(found);
        let acks = verify(&model, &last, &found);
        acknowledged += acks.unwrap_or_else(|what| {
            panic!("{kind}, seed {seed}, cut {cut} at {when:?}: {what}");
        });
        model = found;
        first += lines.len() as u64;
        last = lines;
    }
    println!(
        "{kind}: {cuts} cuts, {acknowledged} barriers acknowledged, none lost, {renewed} databases \
         made again"
    );
    assert!(acknowledged > cuts, "too little was acknowledged");
}

fn a_manager_keeps_what_it_acknowledged(kind: LogStorageFormat) {
    let cuts = env_or("SWARM_POWER_CUTS", 12);
    let seed = env_or("SWARM_POWER_SEED", 1);
    let mut rng = Rng::new(seed ^ 0x5eed);
    let (disk, mut acknowledged, mut tried) = (Disk::new(), BTreeSet::new(), BTreeSet::new());
    let (mut term, mut first, mut looked) = (0, 1, 0);
    let (mut count, mut renewed) = (0, 0);
    for cut in 0..=cuts {
        let Some(mounted) = disk.mount() else { return };
        let dir = mounted.dir.path().join("raft");
        let role = Role { first, ..Role::new("manager", kind, &dir) };
        let when = CutTime::draw(&mut rng);
        let lines = run_to_the_cut(&disk, &role, when, &mut rng);
        let at = format!("{kind}, seed {seed}, cut {cut} at {when:?}");
        if let Some(refused) = first_report(&lines, "refused") {
            panic!("{at}: a power cut is no damage: {refused}");
        }
        renewed += count_rebuilt_databases(&lines);
        if let (Some(now), Some(found)) =
            (first_report(&lines, "term"), first_report(&lines, "found"))
        {
            let now: u64 = now.parse().unwrap();
            assert!(now > term, "{at}: it voted in term {term}, and stands again in {now}");
            let words = found.split(' ').filter(|word| !word.is_empty());
            let found: BTreeSet<u64> = words.map(|word| word.parse().unwrap()).collect();
            let lost: Vec<&u64> = acknowledged.difference(&found).collect();
            assert!(lost.is_empty(), "{at}: acknowledged and gone: {lost:?}");
            assert!(found.is_subset(&tried), "{at}: nobody wrote that");
            acknowledged.extend(found);
            (term, looked) = (now, looked + 1);
        }
        tried.extend(all_reports(&lines, "try").map(|number| number.parse::<u64>().unwrap()));
        count += all_reports(&lines, "ack").count() as u64;
        acknowledged
            .extend(all_reports(&lines, "ack").map(|number| number.parse::<u64>().unwrap()));
        first = tried.last().map_or(1, |last| last + 1);
    }
    println!(
        "{kind}: {cuts} cuts, {looked} starts, {count} writes acknowledged, none lost, {renewed} \
         databases made again"
    );
    assert!(count > cuts && looked > cuts / 3, "too little was acknowledged");
}

/// Proves that the tests can fail: they must find bugs that are made on purpose.
#[test]
fn an_acknowledgement_or_a_vote_without_a_barrier_is_found() {
    for kind in LogStorageFormat::ALL {
        let (disk, mut rng) = (Disk::new(), Rng::new(1));
        let Some(mounted) = disk.mount() else { return };
        let dir = mounted.dir.path().join("raft");
        let mut run = |first, bug| {
            let role = Role { first, bug, ..Role::new("manager", kind, &dir) };
            let mut process = Process::start(&role);
            process.wait("an acknowledgement", |it| it.has_reported("ack") || it.has_ended());
            disk.model().is_off = true;
            process.kill();
            disk.release_blocked_calls();
            let (_, lines) = process.end();
            disk.model().cut(SurvivalMode::Nothing, &mut rng);
            lines
        };
        let numbers = |lines: &[String], word| -> BTreeSet<u64> {
            let words = all_reports(lines, word).flat_map(|line| line.split(' '));
            words.filter_map(|word| word.parse().ok()).collect()
        };
        let before = run(1, None);
        let bug = run(1_000, Some("AckBeforeBarrier"));
        let after = run(2_000, Some("VoteNotWritten"));
        let found = numbers(&after, "found");
        assert!(numbers(&before, "ack").is_subset(&found), "{kind}");
        assert!(!numbers(&bug, "ack").is_subset(&found), "{kind}: the bug was not found");
        let again = run(3_000, None);
        let term = |lines: &[String]| first_report(lines, "term").unwrap().parse::<u64>().unwrap();
        assert!(term(&after) > term(&before), "{kind}");
        // It stands again in the term of its last entries, which an assertion of openraft stops.
        assert_eq!(first_report(&again, "term"), None, "{kind}: the bug was not found");
    }
}

#[test]
fn the_log_keeps_what_its_barriers_covered_on_sled() {
    the_log_keeps_what_its_barriers_covered(LogStorageFormat::Sled);
}

#[test]
fn the_log_keeps_what_its_barriers_covered_on_segments() {
    the_log_keeps_what_its_barriers_covered(LogStorageFormat::Segments);
}

#[test]
fn a_manager_keeps_what_it_acknowledged_on_sled() {
    a_manager_keeps_what_it_acknowledged(LogStorageFormat::Sled);
}

#[test]
fn a_manager_keeps_what_it_acknowledged_on_segments() {
    a_manager_keeps_what_it_acknowledged(LogStorageFormat::Segments);
}

/// `node.json` and the certificate have either the old or the new content, never a mixture or none.
#[test]
fn a_file_that_is_replaced_is_whole() {
    let cuts = env_or("SWARM_POWER_CUTS", 12);
    let mut rng = Rng::new(env_or("SWARM_POWER_SEED", 1) ^ 0xf11e);
    let (disk, mut acknowledged, mut tried) = (Disk::new(), 0, 0);
    for cut in 0..=cuts {
        let Some(mounted) = disk.mount() else { return };
        let dir = mounted.dir.path();
        let role = Role { first: tried + 1, ..Role::new("file", LogStorageFormat::Sled, dir) };
        let when = match rng.below(3) {
            0 => CutTime::Later(rng.below(100)),
            1 => CutTime::Call(Call::Sync, 1 + rng.below(100)),
            _ => CutTime::Call(Call::Change, 1 + rng.below(100)),
        };
        let lines = run_to_the_cut(&disk, &role, when, &mut rng);
        if let Some(found) = first_report(&lines, "found") {
            let version: u64 = found.parse().unwrap();
            assert!(
                (acknowledged..=tried).contains(&version),
                "cut {cut} at {when:?}: {version} was found, {acknowledged} acknowledged"
            );
        }
        let last = |word| all_reports(&lines, word).last().map(|it| it.parse::<u64>().unwrap());
        acknowledged = last("ack").unwrap_or(acknowledged).max(acknowledged);
        tried = last("try").unwrap_or(tried);
    }
    println!("{cuts} cuts, {acknowledged} replacements acknowledged, none lost");
    assert!(acknowledged > cuts);
}
