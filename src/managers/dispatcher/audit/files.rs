//! The audit log on this manager's disk.
//!
//! ```text
//!   log-<number of the file>-<number of its first record>   [(length: 4, encrypted records)…]
//! ```
//!
//! Files are append-only. Records that a power failure removes from the end are written again from the replicated state,
//! which has the newest records.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use prost::Message as _;
use swarm_domain::Timestamp;
use swarm_domain::access::audit::{AuditLimits, AuditRecord};
use swarm_env::crypto::EncryptionKey;
use swarm_env::{AppendOnlyFile, Env};
use swarm_wire::manager::AuditReply;

/// Size in bytes at which an audit log file is rotated; a file is also rotated at the age `MAX_FILE_AGE`. Only whole
/// files are removed when the log is too old or too large.
const MAX_FILE_BYTES: u64 = 4 << 20;
const MAX_FILE_AGE: u64 = 30 * DAY;
/// The nanoseconds of a day.
const DAY: u64 = 24 * 3_600 * 1_000_000_000;
/// Maximum number of audit records that are encrypted and written to a file as one batch.
const MAX_BATCH_SIZE: usize = 500;
/// Maximum number of audit records that are written to the files but not synced to disk yet. The replicated cluster state
/// retains a larger number of recent records.
const MAX_UNSYNCED_RECORDS: usize = 250;
const PURPOSE: &[u8] = b"swarm audit records";

/// The directory and the encryption key of a manager's copy of the audit log.
#[derive(Clone, Debug)]
pub struct AuditStorage {
    /// The directory of the audit log files, which is created when the first record is written.
    pub dir: PathBuf,
    pub key: EncryptionKey,
}

/// The files of the audit log. Cheap to clone; all methods block.
#[derive(Clone, Debug)]
pub(super) struct AuditFiles {
    storage: AuditStorage,
    env: Env,
    tail: Arc<Mutex<Option<AuditTail>>>,
}

/// The end of the audit log on disk: its last record, and the file to which records are appended.
#[derive(Debug)]
struct AuditTail {
    last: Option<Arc<AuditRecord>>,
    /// The file that is being appended to; `None` until the first write.
    open: Option<OpenAuditFile>,
    /// The number of the newest audit log file, as given in its name.
    newest: u64,
}

#[derive(Debug)]
struct OpenAuditFile {
    file: Box<dyn AppendOnlyFile>,
    bytes: u64,
    began: Timestamp,
    unsynced: usize,
}

/// An audit log file: its path, and the file number and first record number that its name contains.
#[derive(Clone, Debug)]
struct AuditFileName {
    number: u64,
    first: u64,
    path: PathBuf,
}

impl AuditFiles {
    pub(super) fn new(storage: AuditStorage, env: Env) -> Self {
        Self { storage, env, tail: Arc::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Option<AuditTail>> {
        // A panic of another lock holder may have left half a batch, which the next start detects.
        self.tail.lock()
    }

    /// Lists all audit log files, oldest first.
    fn list(&self) -> io::Result<Vec<AuditFileName>> {
        let named = |path: PathBuf| {
            let name = path.file_name()?.to_str()?;
            let (number, first) = name.strip_prefix("log-")?.split_once('-')?;
            Some(AuditFileName {
                number: number.parse().ok()?,
                first: first.parse().ok()?,
                path: path.clone(),
            })
        };
        let all = match self.env.device.list(&self.storage.dir, "log-") {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed?,
        };
        Ok(all.into_iter().filter_map(named).collect())
    }

    /// Returns the records of one audit log file, and whether the whole file could be read.
    fn read(&self, file: &AuditFileName) -> io::Result<(Vec<AuditRecord>, bool)> {
        let bytes = self.env.device.read(&file.path)?.unwrap_or_default();
        let (mut rest, mut found) = (bytes.as_slice(), Vec::new());
        while !rest.is_empty() {
            let batch = || {
                let (length, after) = rest.split_at_checked(4)?;
                let length = u32::from_le_bytes(length.try_into().ok()?);
                let (sealed, after) = after.split_at_checked(usize::try_from(length).ok()?)?;
                let plain = self.storage.key.decrypt(PURPOSE, sealed).ok()?;
                let records = AuditReply::decode(plain.as_slice()).ok()?.records.into_iter();
                let records: Result<Vec<AuditRecord>, _> = records.map(TryInto::try_into).collect();
                Some((records.ok()?, after))
            };
            let Some((records, after)) = batch() else { return Ok((found, false)) };
            found.extend(records);
            rest = after;
        }
        Ok((found, true))
    }

    /// Runs a function on the end of the audit log (its last record and open file), which is looked up on first use.
    fn with_tail<T>(&self, work: impl FnOnce(&mut AuditTail) -> io::Result<T>) -> io::Result<T> {
        let mut tail = self.lock();
        if tail.is_none() {
            let files = self.list()?;
            let newest = files.last().map_or(0, |it| it.number);
            let mut last = None;
            for file in files.iter().rev() {
                last = self.read(file)?.0.pop().map(Arc::new);
                if last.is_some() {
                    break;
                }
            }
            *tail = Some(AuditTail { last, open: None, newest });
        }
        let Some(found) = tail.as_mut() else { return Err(io::ErrorKind::NotFound.into()) };
        let done = work(found);
        if done.is_err() {
            // An unknown part of the data may be in the file, so the tail is located again.
            *tail = None;
        }
        done
    }

    pub(super) fn last(&self) -> io::Result<Option<Arc<AuditRecord>>> {
        self.with_tail(|tail| Ok(tail.last.clone()))
    }

    /// Discards the cached end of the audit log, so that the next write looks it up in the files again.
    pub(super) fn invalidate_tail(&self) {
        *self.lock() = None;
    }

    pub(super) fn append(&self, records: &[Arc<AuditRecord>]) -> io::Result<()> {
        self.with_tail(|tail| {
            records.chunks(MAX_BATCH_SIZE).try_for_each(|batch| self.add(tail, batch))
        })
    }

    fn add(&self, tail: &mut AuditTail, batch: &[Arc<AuditRecord>]) -> io::Result<()> {
        let (Some(first), Some(last)) = (batch.first(), batch.last()) else { return Ok(()) };
        let Env { device, entropy, .. } = &self.env;
        let is_full = |open: &OpenAuditFile| {
            open.bytes > MAX_FILE_BYTES || first.at.0.saturating_sub(open.began.0) > MAX_FILE_AGE
        };
        if let Some(mut full) = tail.open.take_if(|open| is_full(open)) {
            full.file.sync()?;
        }
        if tail.open.is_none() {
            // Each process start also begins a new file: the previous one may end with a torn write.
            device.private_dir(&self.storage.dir)?;
            let name = format!("log-{:010}-{:020}", tail.newest + 1, first.number);
            let path = self.storage.dir.join(name);
            device.replace(&path, &mut |_| Ok(()))?;
            let file = device.open_append(&path)?;
            tail.open = Some(OpenAuditFile { file, bytes: 0, began: first.at, unsynced: 0 });
            tail.newest += 1;
        }
        let Some(open) = &mut tail.open else { return Ok(()) };
        let records = batch.iter().map(|it| (&**it).into()).collect();
        let plain = AuditReply { records }.encode_to_vec();
        let sealed = self.storage.key.encrypt(&**entropy, PURPOSE, &plain);
        let length = u32::try_from(sealed.len()).map_err(io::Error::other)?;
        let bytes = [&length.to_le_bytes()[..], &sealed].concat();
        open.file.append(&bytes)?;
        open.bytes += bytes.len() as u64;
        open.unsynced += batch.len();
        if open.unsynced > MAX_UNSYNCED_RECORDS {
            open.file.sync()?;
            open.unsynced = 0;
        }
        tail.last = Some(Arc::clone(last));
        Ok(())
    }

    /// Removes the oldest audit log files while the log exceeds its size limit or they are older than the retention
    /// period.
    pub(super) fn trim(&self, limits: AuditLimits, now: Timestamp) -> io::Result<()> {
        let (bytes_max, age_max) =
            (u64::from(limits.megabytes) << 20, u64::from(limits.days) * DAY);
        let device = &self.env.device;
        let files = self.list()?;
        let mut bytes: u64 = files.iter().filter_map(|it| device.length(&it.path)).sum();
        // The newest file always stays.
        for file in files.iter().take(files.len().saturating_sub(1)) {
            let is_old = || -> io::Result<bool> {
                let last = self.read(file)?.0.pop();
                Ok(last.is_none_or(|last| now.0.saturating_sub(last.at.0) > age_max))
            };
            if bytes <= bytes_max && !is_old()? {
                break;
            }
            bytes = bytes.saturating_sub(device.length(&file.path).unwrap_or_default());
            device.remove(&file.path)?;
        }
        Ok(())
    }

    /// Visits all records, newest first, until `visit` returns `false`.
    pub(super) fn visit_backwards(
        &self,
        visit: &mut dyn FnMut(AuditRecord) -> bool,
    ) -> io::Result<()> {
        for file in self.list()?.iter().rev() {
            for record in self.read(file)?.0.into_iter().rev() {
                if !visit(record) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Calls `visit` for the audit records from a given sequence number on, in the order in which they were written,
    /// until it returns `false`.
    pub(super) fn visit_forwards(
        &self,
        from: u64,
        visit: &mut dyn FnMut(AuditRecord) -> bool,
    ) -> io::Result<()> {
        let files = self.list()?;
        let begin = files.iter().rposition(|file| file.first <= from).unwrap_or_default();
        for file in files.iter().skip(begin) {
            for record in self.read(file)?.0 {
                if record.number >= from && !visit(record) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain(numbers: std::ops::RangeInclusive<u64>, at: u64) -> Vec<Arc<AuditRecord>> {
        let mut before = [0; 32];
        let record = |number| {
            let text = format!("{number}");
            let record = AuditRecord { number, at: Timestamp(at), before, text };
            before = record.hash();
            Arc::new(record)
        };
        numbers.map(record).collect()
    }

    fn numbers(files: &AuditFiles, from: u64) -> Vec<u64> {
        let mut found = Vec::new();
        let mut visit = |it: AuditRecord| {
            found.push(it.number);
            true
        };
        files.visit_forwards(from, &mut visit).unwrap();
        found
    }

    #[test]
    fn records_survive_restart_and_torn_write() {
        let dir = tempfile::tempdir().unwrap();
        let storage =
            AuditStorage { dir: dir.path().join("audit"), key: EncryptionKey::new(&[7; 32]) };
        let open = || AuditFiles::new(storage.clone(), Env::system());
        assert_eq!(open().last().unwrap(), None);
        let all = chain(1..=9, 5);
        open().append(&all[..4]).unwrap();
        let files = open();
        files.append(&all[4..5]).unwrap();
        let newest = files.list().unwrap().pop().unwrap().path;
        let bytes = std::fs::read(&newest).unwrap();
        assert!(!bytes.windows(6).any(|it| it == b"number"));
        std::fs::write(&newest, &bytes[..bytes.len() - 1]).unwrap();
        let files = open();
        assert_eq!(files.last().unwrap().as_deref(), Some(&*all[3]));
        files.append(&all[4..]).unwrap();
        assert_eq!(numbers(&files, 3), [3, 4, 5, 6, 7, 8, 9]);
        let mut newest = None;
        let mut first = |it: AuditRecord| {
            newest = Some(it.number);
            false
        };
        files.visit_backwards(&mut first).unwrap();
        assert_eq!(newest, Some(9));
    }

    #[test]
    fn unreadable_records_are_reported_and_rewritten() {
        let dir = tempfile::tempdir().unwrap();
        let storage =
            AuditStorage { dir: dir.path().to_owned(), key: EncryptionKey::new(&[7; 32]) };
        let files = AuditFiles::new(storage, Env::system());
        let all = chain(1..=3, 5);
        all.chunks(1).for_each(|one| files.append(one).unwrap());
        let path = files.list().unwrap().pop().unwrap().path;
        let mut bytes = std::fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        let view = swarm_state::View::default();
        let found = super::super::check(&files, &view).unwrap();
        assert!(found.last == 1 && found.flaws[0].starts_with("records 2 to 3 cannot be read"));
        assert_eq!(files.last().unwrap().unwrap().number, 1);
        files.append(&all[1..]).unwrap();
        assert_eq!(super::super::check(&files, &view).unwrap().flaws, [""; 0]);
    }

    #[test]
    fn old_files_are_removed_and_newest_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let storage =
            AuditStorage { dir: dir.path().to_owned(), key: EncryptionKey::new(&[7; 32]) };
        let open = || AuditFiles::new(storage.clone(), Env::system());
        open().append(&chain(1..=2, DAY)).unwrap();
        open().append(&chain(3..=4, 50 * DAY)).unwrap();
        let limits = AuditLimits { days: 90, megabytes: 64 };
        open().trim(limits, Timestamp(91 * DAY)).unwrap();
        assert_eq!(numbers(&open(), 1), [1, 2, 3, 4]);
        open().trim(limits, Timestamp(92 * DAY)).unwrap();
        assert_eq!(numbers(&open(), 1), [3, 4]);
        open().trim(limits, Timestamp(999 * DAY)).unwrap();
        assert_eq!(numbers(&open(), 1), [3, 4]);
    }
}
