//! Disks that fail, are full, or hang.

use std::collections::BTreeSet;
use std::time::Duration;

use fuser::Errno;
use swarm_env::disk::LogStorageFormat;

use crate::cuts::env_or;
use crate::disk_model::{Call, InjectedFault, SurvivalMode};
use crate::mount::Disk;
use crate::process::{End, Process, Role, all_reports, first_report};
use crate::rng::Rng;

/// The free space in bytes below which a manager refuses writes (`raft/space`).
const REFUSED_BELOW: u64 = 64 << 20;

fn numbers(lines: &[String], word: &str) -> BTreeSet<u64> {
    let words = all_reports(lines, word).flat_map(|line| line.split(' '));
    words.filter(|word| !word.is_empty()).map(|word| word.parse().unwrap()).collect()
}

/// The entries that a newly started manager finds.
fn found(disk: &Disk, role: &Role<'_>) -> BTreeSet<u64> {
    let mut process = Process::start(role);
    process.wait("the start", |it| it.has_reported("found") || it.has_ended());
    process.kill();
    let (_, lines) = process.end();
    assert!(disk.model().has_happened());
    let found = first_report(&lines, "found");
    assert!(found.is_some(), "it did not start: {lines:?}");
    numbers(&lines, "found")
}

/// A write or a sync fails once, and the next one would succeed. A process that went on would lose
/// the data that the kernel dropped. So the process must end without acknowledging that data.
fn a_failed_call_ends_the_process(kind: LogStorageFormat, calls: &[Call], errno: Errno) {
    let rounds = env_or("SWARM_POWER_CUTS", 12) / 2;
    let mut rng = Rng::new(env_or("SWARM_POWER_SEED", 1) ^ 0xe10);
    let (disk, mut acknowledged, mut first) = (Disk::new(), BTreeSet::new(), 1);
    let mut ended = 0;
    for round in 0..rounds {
        let Some(mounted) = disk.mount() else { return };
        let dir = mounted.dir.path().join("raft");
        let role = Role { first, ..Role::new("manager", kind, &dir) };
        let mut process = Process::start(&role);
        process.wait("the start", |it| it.has_reported("ack") || it.has_ended());
        let call = rng.pick(calls);
        disk.model().inject_fault(call, 1 + rng.below(60), InjectedFault::Fail(errno));
        process.wait("the failure", |it| disk.model().has_happened() || it.has_ended());
        // The failed call may belong to a snapshot or the ballast; such a failure need not end the
        // process.
        let mut waited = 0;
        while !process.has_ended() && waited < 300 {
            std::thread::sleep(Duration::from_millis(10));
            waited += 1;
        }
        process.kill();
        let (end, lines) = process.end();
        ended += usize::from(end == End::Aborted);
        let mut tried = numbers(&lines, "try");
        acknowledged.extend(numbers(&lines, "ack"));
        first = tried.pop_last().map_or(first, |last| last + 1);
        disk.model().cut(SurvivalMode::Nothing, &mut rng);
        drop(mounted);
        let Some(mounted) = disk.mount() else { return };
        let dir = mounted.dir.path().join("raft");
        let found = found(&disk, &Role { first, ..Role::new("manager", kind, &dir) });
        let lost: Vec<&u64> = acknowledged.difference(&found).collect();
        assert!(lost.is_empty(), "{kind}, round {round}, {call:?}: gone: {lost:?}");
        first += 1_000;
    }
    let count = acknowledged.len();
    println!("{kind}: {rounds} failed calls, {ended} processes ended, {count} writes, none lost");
    assert!(ended > 0, "no failure hit the log");
}

#[test]
fn a_failed_write_or_sync_ends_the_process_on_sled() {
    a_failed_call_ends_the_process(LogStorageFormat::Sled, &[Call::Write, Call::Sync], Errno::EIO);
}

#[test]
fn a_failed_write_or_sync_ends_the_process_on_segments() {
    a_failed_call_ends_the_process(
        LogStorageFormat::Segments,
        &[Call::Write, Call::Sync],
        Errno::EIO,
    );
}

/// The disk is suddenly full, although it reported free space before.
#[test]
fn a_disk_that_is_full_in_the_middle_loses_nothing() {
    for kind in LogStorageFormat::ALL {
        a_failed_call_ends_the_process(kind, &[Call::Write], Errno::ENOSPC);
    }
}

#[test]
fn full_disk_rejects_writes_with_a_reason_and_recovers() {
    for kind in LogStorageFormat::ALL {
        let disk = Disk::new();
        let Some(mounted) = disk.mount() else { return };
        let dir = mounted.dir.path().join("raft");
        let mut process = Process::start(&Role::new("manager", kind, &dir));
        process.wait("the start", |it| it.has_reported("ack"));
        let used = disk.model().used();
        disk.model().capacity = used + REFUSED_BELOW / 2;
        process.wait("the refusal", |it| it.has_reported("full"));
        assert!(!process.has_ended());
        disk.model().capacity = 1 << 40;
        let mark = process.count("ack");
        process.wait("the recovery", |it| it.count("ack") > mark + 5);
        process.kill();
        let (_, lines) = process.end();
        let why = first_report(&lines, "full").unwrap();
        assert!(why.contains("MiB are free") && why.contains("make room"), "{why}");
    }
}

/// A manager that restarts on a full disk is readable, and accepts writes again once there is
/// space.
#[test]
fn a_manager_starts_on_a_full_disk() {
    for kind in LogStorageFormat::ALL {
        let disk = Disk::new();
        let Some(mounted) = disk.mount() else { return };
        let dir = mounted.dir.path().join("raft");
        let mut process = Process::start(&Role::new("manager", kind, &dir));
        process.wait("some writes", |it| it.count("ack") > 20);
        process.kill();
        let (_, lines) = process.end();
        let used = disk.model().used();
        disk.model().capacity = used + (1 << 20);
        let role = Role { first: 10_000, ..Role::new("manager", kind, &dir) };
        let mut process = Process::start(&role);
        process.wait("the refusal", |it| it.has_reported("full") || it.has_ended());
        disk.model().capacity = 1 << 40;
        process.wait("the recovery", |it| it.has_reported("ack") || it.has_ended());
        process.kill();
        let (_, later) = process.end();
        assert!(numbers(&lines, "ack").is_subset(&numbers(&later, "found")), "{kind}: {later:?}");
        assert!(
            first_report(&later, "full").is_some() && first_report(&later, "ack").is_some(),
            "{later:?}"
        );
    }
}

#[test]
fn hanging_sync_delays_writes_and_loses_nothing() {
    for kind in LogStorageFormat::ALL {
        let disk = Disk::new();
        let Some(mounted) = disk.mount() else { return };
        let dir = mounted.dir.path().join("raft");
        let mut process = Process::start(&Role::new("manager", kind, &dir));
        process.wait("the start", |it| it.has_reported("ack"));
        disk.model().stall = Duration::from_secs(2);
        let syncs = disk.model().calls[&Call::Sync];
        process.wait("a slow sync", |_| disk.model().calls[&Call::Sync] > syncs + 1);
        disk.model().stall = Duration::ZERO;
        let mark = process.count("ack");
        process.wait("the next writes", |it| it.count("ack") > mark + 5 || it.has_ended());
        assert!(!process.has_ended(), "{kind}");
        process.kill();
        drop(process.end());
    }
}
