//! Tests that the journal and the database are rebuilt from each other.

use super::*;
use crate::storage::sled_log::open_with_retries;

fn record(index: u64) -> RaftLogRecord {
    RaftLogRecord { index, part: 0, bytes: index.to_string().repeat(300).into_bytes() }
}

fn indexes(disk: &dyn RaftLogStorageBackend) -> Vec<u64> {
    let mut found = Vec::new();
    disk.scan(0..=u64::MAX, &mut |it| {
        assert_eq!(it, record(it.index));
        found.push(it.index);
        Ok(())
    })
    .unwrap();
    found
}

fn opened(dir: &Path, is_complete: LogCompletenessCheck<'_>) -> Arc<dyn RaftLogStorageBackend> {
    open_with_retries(|| open(dir, is_complete)).unwrap()
}

fn write(disk: &dyn RaftLogStorageBackend, indexes: std::ops::Range<u64>) {
    disk.append(indexes.map(record).collect()).unwrap();
    disk.barrier().unwrap();
}

/// Writes some records and a named value, and closes the log cleanly.
fn filled(dir: &Path) {
    let disk = opened(dir, &|_| true);
    disk.put_meta("vote", vec![7]).unwrap();
    for first in (0..2_000).step_by(100) {
        write(&*disk, first..first + 100);
    }
    disk.truncate_after(Some(1_899)).unwrap();
    disk.purge_to(9).unwrap();
    write(&*disk, 1_900..1_950);
}

/// Both copies, one after the other, with the expected content.
fn both_hold(dir: &Path, expected: &[u64]) {
    let journal = SegmentedLogStorage::open(&dir.join(JOURNAL)).unwrap();
    let database = open_with_retries(|| open_probed(dir)).unwrap();
    for copy in [&journal as &dyn RaftLogStorageBackend, &database] {
        assert_eq!(indexes(copy), expected, "{copy:?}");
        assert_eq!(copy.meta("vote").unwrap(), Some(vec![7]), "{copy:?}");
    }
}

/// A named way to damage the log.
type Damage = (&'static str, fn(&Path));

fn noise(path: &Path) {
    let mut content = std::fs::read(path).unwrap();
    content.iter_mut().skip(100).step_by(500).for_each(|byte| *byte ^= 0x5a);
    std::fs::write(path, content).unwrap();
}

#[test]
fn damaged_copy_is_rebuilt_from_the_other() {
    let damages: [Damage; 5] = [
        ("nothing", |_| {}),
        ("a damaged database", |dir| noise(&dir.join("db"))),
        ("no database", |dir| SledLogStorage::remove(dir).unwrap()),
        ("a damaged journal", |dir| {
            noise(&files::list(&dir.join(JOURNAL), "seg-").unwrap()[0]);
        }),
        ("no journal", |dir| std::fs::remove_dir_all(dir.join(JOURNAL)).unwrap()),
    ];
    for (what, damage) in damages {
        let dir = tempfile::tempdir().unwrap();
        filled(dir.path());
        damage(dir.path());
        let disk = opened(dir.path(), &|_| true);
        assert_eq!(indexes(&*disk), (10..1_950).collect::<Vec<_>>(), "{what}");
        write(&*disk, 1_950..1_960);
        drop(disk);
        both_hold(dir.path(), &(10..1_960).collect::<Vec<_>>());
    }
}

#[test]
fn log_survives_downgrade_and_upgrade() {
    let dir = tempfile::tempdir().unwrap();
    let earlier = || open_with_retries(|| open_probed(dir.path())).unwrap();
    let reaches =
        |end: u64| move |copy: &dyn RaftLogStorageBackend| indexes(copy).last() == Some(&(end - 1));
    earlier().put_meta("vote", vec![7]).unwrap();
    write(&earlier(), 0..100);
    let disk = opened(dir.path(), &reaches(100));
    write(&*disk, 100..200);
    drop(disk);
    let disk = earlier();
    assert_eq!(indexes(&disk), (0..200).collect::<Vec<_>>());
    disk.truncate_after(Some(149)).unwrap();
    write(&disk, 150..180);
    drop(disk);
    drop(opened(dir.path(), &reaches(180)));
    both_hold(dir.path(), &(0..180).collect::<Vec<_>>());
}

#[test]
fn two_incomplete_copies_are_left_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path());
    let database = open_with_retries(|| open_probed(dir.path())).unwrap();
    database.truncate_after(Some(100)).unwrap();
    drop(database);
    assert_eq!(indexes(&*opened(dir.path(), &|_| false)).len(), 1_940, "the journal");
    assert_eq!(indexes(&open_with_retries(|| open_probed(dir.path())).unwrap()).len(), 91);

    noise(&files::list(&dir.path().join(JOURNAL), "seg-").unwrap()[0]);
    let refused = open_with_retries(|| open(dir.path(), &|_| false)).unwrap_err().to_string();
    assert!(refused.contains("is missing"), "{refused}");
    noise(&dir.path().join("db"));
    let refused = open_with_retries(|| open(dir.path(), &|_| true)).unwrap_err().to_string();
    assert!(refused.contains("the database behind it"), "{refused}");
}
