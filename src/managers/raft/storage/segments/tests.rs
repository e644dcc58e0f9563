//! Tests of the segmented log's durability and of its damage detection.

use super::*;

fn record(index: u64, part: u16, size: usize) -> RaftLogRecord {
    let bytes = format!("{index}.{part}.").into_bytes().into_iter().cycle().take(size).collect();
    RaftLogRecord { index, part, bytes }
}

fn indexes(disk: &SegmentedLogStorage) -> Vec<u64> {
    let mut found = Vec::new();
    disk.scan(0..=u64::MAX, &mut |it| {
        assert_eq!(it, record(it.index, it.part, it.bytes.len()));
        found.push(it.index);
        Ok(())
    })
    .unwrap();
    found
}

fn segments(dir: &Path) -> Vec<u64> {
    recover::numbers(dir).unwrap()
}

/// Some records of 4 KiB, one per index, in about three segments.
fn filled(dir: &Path) -> SegmentedLogStorage {
    let disk = SegmentedLogStorage::open(dir).unwrap();
    disk.put_meta("vote", vec![7]).unwrap();
    for first in (0..2_500).step_by(20) {
        disk.append((first..first + 20).map(|index| record(index, 0, 4_096)).collect()).unwrap();
        disk.barrier().unwrap();
    }
    disk
}

fn refusal(dir: &Path) -> String {
    match SegmentedLogStorage::open(dir) {
        Err(OpenError::Damaged(what)) => what,
        other => panic!("{other:?}"),
    }
}

/// Where the content of the newest segment ends.
fn end(disk: &SegmentedLogStorage) -> (PathBuf, u64) {
    let writer = disk.writer();
    (recover::path(&disk.dir, writer.number), writer.at)
}

fn overwrite(path: &Path, at: u64, bytes: &[u8]) {
    let file = OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(bytes, at).unwrap();
}

#[test]
fn log_spans_segments_and_removes_purged_ones() {
    let dir = tempfile::tempdir().unwrap();
    let disk = filled(dir.path());
    assert_eq!(segments(dir.path()), [1, 2, 3]);
    assert!(disk.size() >= 3 * SEGMENT_SIZE);
    drop(disk);
    let disk = SegmentedLogStorage::open(dir.path()).unwrap();
    assert_eq!(indexes(&disk), (0..2_500).collect::<Vec<_>>());
    disk.purge_to(2_300).unwrap();
    assert_eq!(segments(dir.path()), [1, 2, 3], "not before the purge is durable");
    disk.barrier().unwrap();
    assert_eq!(segments(dir.path()), [3]);
    drop(disk);
    let disk = SegmentedLogStorage::open(dir.path()).unwrap();
    assert_eq!(indexes(&disk), (2_301..2_500).collect::<Vec<_>>());
    assert_eq!(disk.meta("vote").unwrap(), Some(vec![7]), "segments begin with what is named");
}

#[test]
fn truncated_records_never_reappear() {
    let dir = tempfile::tempdir().unwrap();
    let disk = filled(dir.path());
    disk.truncate_after(Some(10)).unwrap();
    disk.append(vec![record(11, 0, 10)]).unwrap();
    disk.barrier().unwrap();
    drop(disk);
    let disk = SegmentedLogStorage::open(dir.path()).unwrap();
    assert_eq!(indexes(&disk), (0..=11).collect::<Vec<_>>());
    disk.truncate_after(None).unwrap();
    disk.barrier().unwrap();
    drop(disk);
    assert!(indexes(&SegmentedLogStorage::open(dir.path()).unwrap()).is_empty());
}

#[test]
fn a_torn_end_is_dropped_and_cleared_before_anything_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let disk = filled(dir.path());
    let (path, at) = end(&disk);
    for index in 2_500..2_503 {
        disk.append(vec![record(index, 0, 4_096)]).unwrap();
    }
    drop(disk);
    // After a crash, the device has all pages of the new frames except the first.
    overwrite(&path, at, &[0; 4_096]);
    let disk = SegmentedLogStorage::open(dir.path()).unwrap();
    assert_eq!(indexes(&disk).len(), 2_500);
    assert_ne!(std::fs::read(&path).unwrap()[usize::try_from(at).unwrap() + 5_000], 0);
    // A new record that ends where an old frame begins must not make the old frame part of the log.
    disk.append(vec![record(2_500, 0, 4_096)]).unwrap();
    disk.barrier().unwrap();
    drop(disk);
    assert_eq!(indexes(&SegmentedLogStorage::open(dir.path()).unwrap()).len(), 2_501);
}

#[test]
fn missing_durable_data_is_damage() {
    for at in [5_000, SEGMENT_SIZE / 2, SEGMENT_SIZE - 100_000] {
        for number in [1, 2, 3] {
            let dir = tempfile::tempdir().unwrap();
            drop(filled(dir.path()));
            let at = if number == 3 { at / 20 } else { at };
            overwrite(&recover::path(dir.path(), number), at, &[0; 4_096]);
            let refused = refusal(dir.path());
            assert!(refused.contains("durable data at byte"), "{number} at {at}: {refused}");
        }
    }
}

#[test]
fn missing_or_foreign_segment_is_detected() {
    for number in 1..=3 {
        let dir = tempfile::tempdir().unwrap();
        drop(filled(dir.path()));
        std::fs::remove_file(recover::path(dir.path(), number)).unwrap();
        assert!(refusal(dir.path()).contains("the segment is missing"), "{number}");

        let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        drop(filled(dir.path()));
        drop(filled(other.path()));
        std::fs::copy(recover::path(other.path(), number), recover::path(dir.path(), number))
            .unwrap();
        assert!(refusal(dir.path()).contains("another log"), "{number}");
        std::fs::write(recover::path(dir.path(), number), "").unwrap();
        assert!(refusal(dir.path()).contains("its head"), "{number}");
    }
}

#[test]
fn a_crash_while_a_segment_is_begun_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let disk = filled(dir.path());
    let (log, sequence) = (disk.log, disk.writer().sequence);
    let checkpoint = disk.index().checkpoint();
    // The next segment exists, and the seal of the current one is not written.
    create(dir.path(), log, 4, sequence + 1, &checkpoint).unwrap();
    drop(disk);
    let disk = SegmentedLogStorage::open(dir.path()).unwrap();
    assert_eq!(segments(dir.path()), [1, 2, 3, 4], "opening changes nothing");
    disk.append(vec![record(2_500, 0, 10)]).unwrap();
    assert_eq!(segments(dir.path()), [1, 2, 3]);
    disk.barrier().unwrap();
    drop(disk);
    std::fs::write(dir.path().join("seg-00000000000000000004.tmp"), "half").unwrap();
    let disk = SegmentedLogStorage::open(dir.path()).unwrap();
    assert_eq!(indexes(&disk).len(), 2_501);
    assert_eq!(segments(dir.path()), [1, 2, 3]);
}

#[test]
fn a_crash_while_segments_are_removed_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let disk = filled(dir.path());
    let first = std::fs::read(recover::path(dir.path(), 2)).unwrap();
    disk.purge_to(2_300).unwrap();
    disk.barrier().unwrap();
    drop(disk);
    std::fs::write(recover::path(dir.path(), 2), first).unwrap();
    let disk = SegmentedLogStorage::open(dir.path()).unwrap();
    assert_eq!(indexes(&disk), (2_301..2_500).collect::<Vec<_>>());
    disk.barrier().unwrap();
    assert_eq!(segments(dir.path()), [3]);
}

#[test]
fn log_is_locked_by_one_process() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SegmentedLogStorage::open(dir.path()).unwrap();
    assert!(matches!(SegmentedLogStorage::open(dir.path()), Err(OpenError::Locked)));
    drop(disk);
    assert!(SegmentedLogStorage::open(dir.path()).is_ok());
}

/// The on-disk format must never change: a release that cannot read it would refuse every manager's log.
#[test]
fn segment_format_is_stable() {
    let mut bytes =
        SegmentHeader { log: [7; 16], number: 1, first: 1, checkpoint: SEGMENT_HEADER_LEN as u64 }
            .encode();
    let drafts = [
        PendingLogSegmentFrame::records(&[record(1, 0, 5), record(1, 1, 3)]),
        PendingLogSegmentFrame::truncate(Some(9)),
        PendingLogSegmentFrame::truncate(None),
        PendingLogSegmentFrame::purge(3, 2),
        PendingLogSegmentFrame::meta("vote", &[1, 2]),
        PendingLogSegmentFrame::seal(),
    ];
    for (sequence, draft) in (1..).zip(drafts) {
        draft.encode(&[7; 16], sequence, sequence - 1, &mut bytes);
    }
    let text: Vec<String> = bytes
        .chunks(32)
        .map(|line| line.iter().map(|byte| format!("{byte:02x}")).collect())
        .collect();
    expect_test::expect![[r#"
        73776d7365676d31070707070707070707070707070707070100000000000000
        01000000000000004000000000000000800be2e2000000000000000000000000
        16122893240000000100000000000000000000000000000001000000d1a0711a
        0100000000000000000005000000312e302e3101000000000000000100030000
        00312e3100000000df170df90800000002000000000000000100000000000000
        02000000764c8f3809000000000000000e8cca7e000000000300000000000000
        020000000000000002000000796c19601c567ac3100000000400000000000000
        03000000000000000300000068b0974403000000000000000200000000000000
        505eeb8207000000050000000000000004000000000000000400000069c37ea2
        04766f74650102001a86d5610000000006000000000000000500000000000000
        05000000796c1960"#]]
    .assert_eq(&text.join("\n"));
}
