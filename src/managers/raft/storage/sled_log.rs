//! The Raft log on sled. No other file uses sled.
//!
//! sled's `flush` ends with `sync_file_range`, which neither flushes the device's cache nor writes the inode.
//! [`RaftLogStorageBackend::barrier`] therefore also calls `fdatasync` on its own descriptor. A failed sync cannot be retried,
//! since the kernel has dropped the dirty pages: the process ends (`StorageDevice::abort_on_failure`), and the next start checks
//! what the device has.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::RangeInclusive;
use std::panic::PanicHookInfo;
use std::path::Path;
use std::sync::{Arc, Weak, mpsc};

use parking_lot::{Mutex, MutexGuard};
use swarm_env::disk::{MAX_RECORD_BYTES, OpenError, RaftLogRecord, RaftLogStorageBackend};
use swarm_env::files;

/// A [`RaftLogStorageBackend`] on sled 0.34.
#[derive(Clone, derive_more::Debug)]
#[debug("SledDisk")]
pub struct SledLogStorage {
    db: sled::Db,
    log: sled::Tree,
    meta: sled::Tree,
    file: Arc<File>,
}

impl SledLogStorage {
    /// Whether a directory contains a sled database.
    pub fn exists(dir: &Path) -> bool {
        dir.join("db").exists() || dir.join("conf").exists()
    }

    /// Removes the database from a directory that may contain other files.
    pub fn remove(dir: &Path) -> io::Result<()> {
        files::remove_dir(&dir.join("blobs"))?;
        for path in files::list(dir, "snap.")? {
            files::remove(&path)?;
        }
        files::remove(&dir.join("conf"))?;
        files::remove(&dir.join("db"))
    }

    /// Returns all named metadata values.
    pub fn all_meta(&self) -> io::Result<BTreeMap<String, Vec<u8>>> {
        let text = |name: sled::IVec| String::from_utf8_lossy(&name).into_owned();
        let named = self.meta.iter().map(|found| found.map(|(name, it)| (text(name), it.to_vec())));
        named.collect::<Result<_, _>>().map_err(io::Error::from)
    }

    /// Opens the database in a directory, or creates one.
    ///
    /// Panics on some damage, as sled does: use [`open_probed`] for databases that may be damaged.
    pub fn open(dir: &Path) -> Result<Self, OpenError> {
        files::private_dir(dir)?;
        if let Ok(db) = File::open(dir.join("db")) {
            files::sync_and_drop_cache(&db)?;
        }
        let db = sled::Config::new()
            .path(dir)
            // Reads go to the journal, except at startup.
            .cache_capacity(2 << 20)
            // An existing database opens only with the segment size of its creation, so this value
            // must never change.
            .segment_size(4 << 20)
            // sled collects freed segments only in its flush thread, which also syncs every time.
            // The thread ignores sync errors, but the kernel reports each error to our descriptor
            // as well, at the next barrier.
            .flush_every_ms(Some(5_000))
            .mode(sled::Mode::HighThroughput)
            .open()
            .map_err(open_error)?;
        let log = db.open_tree("log").map_err(open_error)?;
        let meta = db.open_tree("meta").map_err(open_error)?;
        let file = File::open(dir.join("db"))?;
        if let Ok(conf) = File::open(dir.join("conf")) {
            conf.sync_all()?;
        }
        files::private_dir(dir)?;
        Ok(Self { db, log, meta, file: Arc::new(file) })
    }
}

impl RaftLogStorageBackend for SledLogStorage {
    fn append(&self, records: Vec<RaftLogRecord>) -> io::Result<()> {
        let mut batch = sled::Batch::default();
        for record in records {
            debug_assert!(
                record.bytes.len() <= MAX_RECORD_BYTES,
                "entries are split into records before they are appended"
            );
            batch.insert(&key(record.index, record.part), record.bytes);
        }
        self.log.apply_batch(batch).map_err(io::Error::from)
    }

    fn truncate_after(&self, last: Option<u64>) -> io::Result<()> {
        let first = last.map_or(0, |last| last.saturating_add(1));
        // Records are removed from the end, so that a crash in between leaves a shorter log, not a
        // gap.
        loop {
            let mut batch = sled::Batch::default();
            let mut count = 0;
            for found in self.log.range(key(first, 0)..).keys().rev().take(1_024) {
                batch.remove(found.map_err(io::Error::from)?);
                count += 1;
            }
            if count == 0 {
                return Ok(());
            }
            self.log.apply_batch(batch).map_err(io::Error::from)?;
        }
    }

    fn purge_to(&self, upto: u64) -> io::Result<()> {
        loop {
            let mut batch = sled::Batch::default();
            let mut count = 0;
            for found in self.log.range(..=key(upto, u16::MAX)).keys().take(1_024) {
                batch.remove(found.map_err(io::Error::from)?);
                count += 1;
            }
            if count == 0 {
                return Ok(());
            }
            self.log.apply_batch(batch).map_err(io::Error::from)?;
        }
    }

    fn put_meta(&self, name: &str, value: Vec<u8>) -> io::Result<()> {
        self.meta.insert(name, value).map(drop).map_err(io::Error::from)
    }

    fn meta(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.meta.get(name).map_err(io::Error::from)?.map(|value| value.to_vec()))
    }

    fn scan(
        &self,
        indexes: RangeInclusive<u64>,
        visit: &mut dyn FnMut(RaftLogRecord) -> io::Result<()>,
    ) -> io::Result<()> {
        for found in self.log.range(key(*indexes.start(), 0)..=key(*indexes.end(), u16::MAX)) {
            let (found, value) = found.map_err(io::Error::from)?;
            let (index, part) = parse_key(&found)
                .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "a key is damaged"))?;
            visit(RaftLogRecord { index, part, bytes: value.to_vec() })?;
        }
        Ok(())
    }

    fn barrier(&self) -> io::Result<()> {
        self.db.flush().map_err(io::Error::from)?;
        self.file.sync_data()
    }

    fn size(&self) -> u64 {
        self.db.size_on_disk().unwrap_or(0)
    }
}

/// Opens a database and reads all of it on a separate thread, so that damage is found now and not
/// later.
///
/// On some damage sled panics, on this thread or on its own threads, which becomes
/// [`OpenError::Damaged`]. If a panic hook ends the process on panics, it must call
/// [`outlive_probe`] first.
pub fn open_probed(dir: &Path) -> Result<SledLogStorage, OpenError> {
    let dir = dir.to_owned();
    let (found, opened) = mpsc::channel();
    let found = Arc::new(found);
    *probe() = Arc::downgrade(&found);
    let thread =
        std::thread::Builder::new().name(PROBE_THREAD_NAME.to_owned()).spawn(move || {
            let disk = SledLogStorage::open(&dir).and_then(|disk| {
                // An error of the operating system may be temporary; an error of the database means
                // damage.
                let classify = |error: io::Error| match error.raw_os_error() {
                    Some(_) => OpenError::Io(error),
                    None => OpenError::Damaged(error.to_string()),
                };
                disk.scan(0..=u64::MAX, &mut |_| Ok(())).map_err(classify)?;
                Ok(disk)
            });
            // From here on a panic counts as a bug again, unless a thread of sled is reporting a panic
            // right now.
            if let Some(found) = Arc::into_inner(found) {
                found.send(disk).ok();
            }
        })?;
    opened.recv().unwrap_or_else(|_| {
        let panic = thread.join().err();
        Err(OpenError::Damaged(panic.map_or_else(String::new, |panic| panic_text(&*panic))))
    })
}

type DatabaseOpenResultSender = mpsc::Sender<Result<SledLogStorage, OpenError>>;

const PROBE_THREAD_NAME: &str = "raft-probe";
/// The channel through which the panic hook reports a sled panic to the caller of [`open_probed`], which checks a
/// database for damage. It is needed because a check that has panicked never returns.
static RUNNING_PROBE: Mutex<Weak<DatabaseOpenResultSender>> = Mutex::new(Weak::new());

fn probe() -> MutexGuard<'static, Weak<DatabaseOpenResultSender>> {
    RUNNING_PROBE.lock()
}

/// Handles a panic that occurs while [`open_probed`] checks a sled database for corruption, by turning the panic into an
/// error of that check. A panic hook that ends the process must call this function first.
///
/// If the panic comes from [`open_probed`] (its own thread, or a thread of sled while it runs), the caller of
/// `open_probed` gets an error and this function never returns: the thread sleeps until the process ends, and keeps its
/// part of the unusable database.
pub fn outlive_probe(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let is_sleds = |name: &str| name.starts_with("sled") || name == "log flusher";
    if !thread.name().is_some_and(|name| name == PROBE_THREAD_NAME || is_sleds(name)) {
        return;
    }
    let Some(found) = probe().upgrade() else { return };
    found.send(Err(OpenError::Damaged(panic_text(panic.payload())))).ok();
    loop {
        std::thread::park();
    }
}

fn key(index: u64, part: u16) -> [u8; 10] {
    let mut key = [0; 10];
    key[..8].copy_from_slice(&index.to_be_bytes());
    key[8..].copy_from_slice(&part.to_be_bytes());
    key
}

fn parse_key(key: &[u8]) -> Option<(u64, u16)> {
    let (index, part) = key.split_at_checked(8)?;
    Some((u64::from_be_bytes(index.try_into().ok()?), u16::from_be_bytes(part.try_into().ok()?)))
}

fn open_error(error: sled::Error) -> OpenError {
    match error {
        sled::Error::Io(error) if error.to_string().contains("could not acquire lock") => {
            OpenError::Locked
        }
        sled::Error::Io(error) => OpenError::Io(error),
        sled::Error::Corruption { .. }
        | sled::Error::Unsupported(_)
        | sled::Error::ReportableBug(_)
        | sled::Error::CollectionNotFound(_) => OpenError::Damaged(error.to_string()),
    }
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic
        .downcast_ref::<String>()
        .cloned()
        .or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
    text.unwrap_or_else(|| "the database cannot be read".to_owned())
}

/// Opens Raft log storage that was closed a moment ago, with retries: sled's threads release the file lock shortly
/// after the last handle is dropped (`raft` also waits for this at start).
#[cfg(any(test, feature = "test-util"))]
pub fn open_with_retries<D>(open: impl Fn() -> Result<D, OpenError>) -> Result<D, OpenError> {
    for _ in 0..500 {
        match open() {
            Err(OpenError::Locked) => std::thread::sleep(std::time::Duration::from_millis(10)),
            other => return other,
        }
    }
    open()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(index: u64, part: u16) -> RaftLogRecord {
        RaftLogRecord { index, part, bytes: format!("{index}.{part}").into_bytes() }
    }

    fn all(disk: &SledLogStorage) -> Vec<(u64, u16)> {
        let mut found = Vec::new();
        disk.scan(0..=u64::MAX, &mut |record| {
            assert_eq!(record.bytes, format!("{}.{}", record.index, record.part).into_bytes());
            found.push((record.index, record.part));
            Ok(())
        })
        .unwrap();
        found
    }

    #[test]
    fn records_come_back_in_order_after_reopening() {
        let dir = tempfile::tempdir().unwrap();
        {
            let disk = SledLogStorage::open(dir.path()).unwrap();
            disk.append(vec![record(2, 0), record(1, 1), record(1, 0), record(300, 0)]).unwrap();
            disk.put_meta("vote", vec![7]).unwrap();
            disk.barrier().unwrap();
            assert!(matches!(SledLogStorage::open(dir.path()), Err(OpenError::Locked)));
        }
        let disk = open_with_retries(|| SledLogStorage::open(dir.path())).unwrap();
        assert_eq!(all(&disk), [(1, 0), (1, 1), (2, 0), (300, 0)]);
        assert_eq!(disk.meta("vote").unwrap(), Some(vec![7]));
        assert_eq!(disk.meta("other").unwrap(), None);
    }

    #[test]
    fn truncating_and_purging_take_whole_entries() {
        let dir = tempfile::tempdir().unwrap();
        let disk = SledLogStorage::open(dir.path()).unwrap();
        let records = (1..=3_000).flat_map(|index| [record(index, 0), record(index, 1)]);
        disk.append(records.collect()).unwrap();
        disk.truncate_after(Some(12)).unwrap();
        disk.purge_to(10).unwrap();
        assert_eq!(all(&disk), [(11, 0), (11, 1), (12, 0), (12, 1)]);
        disk.truncate_after(None).unwrap();
        assert_eq!(all(&disk), []);
    }

    #[test]
    fn a_database_that_makes_sled_panic_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        {
            let disk = open_probed(dir.path()).unwrap();
            disk.append((0..2_000).map(|index| record(index, 0)).collect()).unwrap();
            disk.barrier().unwrap();
        }
        assert_eq!(all(&open_with_retries(|| open_probed(dir.path())).unwrap()).len(), 2_000);
        let path = dir.path().join("db");
        let whole = std::fs::read(&path).unwrap();
        let used = whole.iter().rposition(|byte| *byte != 0).unwrap();
        let mut refused = 0;
        for part in 0..16 {
            let mut damaged = whole.clone();
            damaged[used / 16 * part..][..64].fill(0x5a);
            std::fs::write(&path, damaged).unwrap();
            refused += usize::from(open_with_retries(|| open_probed(dir.path())).is_err());
        }
        assert!(refused > 0);
    }
}
