//! Damages the directories of stopped managers. Whatever the damage, a manager must start with all
//! data or refuse to start.
//!
//! `SWARM_POWER_MUTATIONS` sets the number of damages for each kind of log, `SWARM_POWER_SEED`
//! selects them. Restoring a whole older directory is not among them: no single host can detect
//! that.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use swarm_env::disk::LogStorageFormat;

use crate::cuts::env_or;
use crate::process::{End, Process, Role, all_reports, first_report};
use crate::rng::Rng;

const PAGE: u64 = 4_096;
/// The number of writes before and after the older copy is made: enough for several segments.
const WRITES: u64 = 500;

/// The directories of a manager, and the writes that it acknowledged.
struct Origin {
    kind: LogStorageFormat,
    top: tempfile::TempDir,
    acknowledged: BTreeSet<u64>,
    term: u64,
}

/// The result of starting a damaged manager.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    NothingLost,
    Refused,
    /// The manager ended without reporting a reason.
    Died(&'static str),
    Lost(String),
}

fn numbers(lines: &[String], word: &str) -> BTreeSet<u64> {
    let words = all_reports(lines, word).flat_map(|line| line.split(' '));
    words.filter_map(|word| word.parse().ok()).collect()
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let (path, target) = (entry.as_ref().unwrap().path(), to.join(entry.unwrap().file_name()));
        if path.is_dir() {
            copy(&path, &target);
        } else {
            fs::copy(&path, &target).unwrap();
        }
    }
}

/// The files below a directory that hold data.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else if !["ballast", "ballast-revocations", "lock"].iter().any(|it| path.ends_with(it)) {
            found.push(path);
        }
    }
    found.sort();
    found
}

impl Origin {
    fn new(kind: LogStorageFormat) -> Self {
        let top = tempfile::tempdir().unwrap();
        let (now, older, other) =
            (top.path().join("now"), top.path().join("older"), top.path().join("other"));
        let run = |dir: &Path, first| {
            let role = Role { first, count: Some(WRITES), ..Role::new("manager", kind, dir) };
            let (end, lines) = Process::run(&role);
            assert_eq!(end, Some(End::InOrder), "{lines:?}");
            lines
        };
        run(&other, 5_000);
        let mut lines = run(&now, 1);
        copy(&now, &older);
        let later = run(&now, 1 + WRITES);
        let term = first_report(&later, "term").unwrap().parse().unwrap();
        lines.extend(later);
        let acknowledged = numbers(&lines, "ack");
        assert_eq!(acknowledged.len() as u64, 2 * WRITES);
        Self { kind, top, acknowledged, term }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.top.path().join(name)
    }

    /// Starts a manager on a damaged copy of the directory, and returns the result.
    fn outcome(&self, bug: Option<&'static str>, damage: impl FnOnce(&Path)) -> Outcome {
        let dir = self.path("damaged");
        drop(fs::remove_dir_all(&dir));
        copy(&self.path("now"), &dir);
        damage(&dir);
        let role = Role { bug, count: Some(0), ..Role::new("check", self.kind, &dir) };
        let (end, lines) = Process::run(&role);
        if first_report(&lines, "refused").is_some() {
            return Outcome::Refused;
        }
        let Some(found) = first_report(&lines, "found") else {
            return Outcome::Died(match end {
                None => "hung",
                Some(End::Aborted) => "aborted",
                Some(_) => "panicked",
            });
        };
        let term: u64 = first_report(&lines, "term").unwrap().parse().unwrap();
        let lost = self.acknowledged.difference(&numbers(&lines, "found")).count();
        if lost > 0 || found.contains('!') || term < self.term {
            return Outcome::Lost(format!("{lost} writes, term {term} after {}", self.term));
        }
        Outcome::NothingLost
    }

    /// Damages one random file in a directory, and returns a description of the damage.
    fn damage(&self, dir: &Path, rng: &mut Rng) -> String {
        let all = files(dir);
        let path = &all[rng.index(all.len())];
        let name = path.strip_prefix(dir).unwrap().to_owned();
        let length = fs::metadata(path).unwrap().len();
        // Only the used part of the file is damaged: most of a log's file may be reserved space.
        let content = fs::read(path).unwrap();
        let used = content.iter().rposition(|byte| *byte != 0).map_or(1, |last| last as u64 + 1);
        let file = fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
        let what = match rng.below(10) {
            0..3 => {
                let (at, bit) = (rng.below(used), rng.below(8));
                let byte = content.get(usize::try_from(at).unwrap()).copied().unwrap_or_default();
                file.write_all_at(&[byte ^ (1 << bit)], at).unwrap();
                format!("a bit flipped at byte {at}")
            }
            3 => {
                let page = rng.below(used.div_ceil(PAGE)) * PAGE;
                let size = usize::try_from(PAGE.min(length - page)).unwrap();
                file.write_all_at(&vec![0; size], page).unwrap();
                format!("the page at {page} zeroed")
            }
            4 => {
                let limit = if rng.with_probability(50) { used } else { (4 << 20).min(used) };
                let end = used - 1 - rng.below(limit);
                file.set_len(end).unwrap();
                format!("cut off at {end} of {used}")
            }
            5 => {
                fs::remove_file(path).unwrap();
                "deleted".to_owned()
            }
            6 => {
                let other = files(&self.path("other"));
                let from = self.path("other").join(&name);
                let from = if from.exists() { from } else { other[rng.index(other.len())].clone() };
                fs::copy(&from, path).unwrap();
                format!("swapped with {} of another manager", from.display())
            }
            7 => {
                let from = self.path("older").join(&name);
                if from.exists() {
                    fs::copy(&from, path).unwrap();
                } else {
                    fs::remove_file(path).unwrap();
                }
                "as it was earlier".to_owned()
            }
            8 => {
                let pages = used.div_ceil(PAGE);
                let (from, to) = (rng.below(pages) * PAGE, rng.below(pages) * PAGE);
                let size = usize::try_from(PAGE.min(length - from.max(to))).unwrap();
                let from_at = usize::try_from(from).unwrap();
                file.write_all_at(&content[from_at..from_at + size], to).unwrap();
                format!("the page of {from} written to {to}")
            }
            _ => {
                let at = rng.below(used);
                let noise: Vec<u8> = (0..512).map(|_| rng.next().to_le_bytes()[0]).collect();
                file.write_all_at(&noise, at).unwrap();
                format!("noise at {at}")
            }
        };
        format!("{}: {what}", name.display())
    }

    /// Replaces a part of a directory by its older copy.
    fn roll_back(&self, dir: &Path, part: &str) {
        let (from, to) = (self.path("older").join(part), dir.join(part));
        if from.is_dir() {
            fs::remove_dir_all(&to).unwrap();
            copy(&from, &to);
        } else {
            fs::copy(from, to).unwrap();
        }
    }
}

fn damage_is_found_or_does_no_harm(kind: LogStorageFormat) {
    let count = env_or("SWARM_POWER_MUTATIONS", 60);
    let seed = env_or("SWARM_POWER_SEED", 1);
    let mut rng = Rng::new(seed ^ 0xda3a);
    let origin = Origin::new(kind);
    assert_eq!(origin.outcome(None, |_| {}), Outcome::NothingLost, "without damage");
    let (mut tally, mut bad) = (BTreeMap::<String, u64>::new(), Vec::new());
    for _ in 0..count {
        let mut what = String::new();
        let outcome = origin.outcome(None, |dir| what = origin.damage(dir, &mut rng));
        let name = match &outcome {
            Outcome::NothingLost => "nothing lost",
            Outcome::Refused => "refused",
            Outcome::Died(how) => how,
            Outcome::Lost(_) => "LOST",
        };
        *tally.entry(name.to_owned()).or_default() += 1;
        if matches!(outcome, Outcome::Lost(_) | Outcome::Died(_)) {
            bad.push(format!("{what}: {outcome:?}"));
        }
    }
    println!("{kind}, seed {seed}: {count} mutations: {tally:?}");
    assert!(bad.is_empty(), "{kind}, seed {seed}:\n{}", bad.join("\n"));
    assert!(tally["refused"] > 0 && tally["nothing lost"] > 0, "{tally:?}");
}

#[test]
fn damage_is_found_or_does_no_harm_on_sled() {
    damage_is_found_or_does_no_harm(LogStorageFormat::Sled);
}

#[test]
fn damage_is_found_or_does_no_harm_on_segments() {
    damage_is_found_or_does_no_harm(LogStorageFormat::Segments);
}

/// Some parts of a directory are older than the others. With the check of the floor disabled by a
/// bug, the test must notice lost writes; otherwise it would prove nothing.
#[test]
fn partial_rollback_of_the_directory_is_detected() {
    for kind in LogStorageFormat::ALL {
        let origin = Origin::new(kind);
        let mut parts = vec![
            ("log", Outcome::Refused),
            ("snapshots", Outcome::Refused),
            ("floor", Outcome::NothingLost),
        ];
        if kind == LogStorageFormat::Sled {
            let copies = ["log/db", "log/journal"];
            parts.extend(copies.map(|copy| (copy, Outcome::NothingLost)));
        }
        for (part, expected) in parts {
            let outcome = origin.outcome(None, |dir| origin.roll_back(dir, part));
            assert!(
                outcome == expected || outcome == Outcome::NothingLost && part == "snapshots",
                "{kind}, {part}: {outcome:?}"
            );
        }
        let outcome = origin.outcome(Some("FloorIgnored"), |dir| origin.roll_back(dir, "log"));
        assert!(matches!(outcome, Outcome::Lost(_)), "{kind}: the bug was not found: {outcome:?}");
    }
}
