//! A simulated disk: written data is visible at once, and durable after a barrier. A power cut
//! keeps the durable data and part of the rest, possibly with a torn last write; a failed barrier
//! loses the data that it was to make durable; bits flip while the machine is off.
//!
//! Files are replaced in one step here: the tests of `files::replace` cover its single steps.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use swarm_env::disk::{RaftLogRecord, RaftLogStorageBackend};
use swarm_env::{AppendOnlyFile, OverwritableFile, SimulatedLatency, StorageDevice};

use crate::rng::Rng;
use files::{SimSlots, SimTail};

mod files;

/// The panic payload with which a simulated process ends itself, or ends when its power is cut.
pub(crate) struct Ended;

/// The way in which a disk fault ended a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Death {
    /// The process aborted: the page cache survives.
    Aborted,
    /// The power was cut: data that was not durable may be lost.
    PowerCut,
}

#[derive(Clone, Debug, PartialEq)]
enum Op {
    Append(u64, u16, Bytes),
    Truncate(Option<u64>),
    Purge(u64),
    Meta(String, Bytes),
}

/// The content of a log.
#[derive(Clone, Debug, Default, PartialEq)]
struct LogContent {
    records: BTreeMap<(u64, u16), Bytes>,
    meta: BTreeMap<String, Bytes>,
}

impl LogContent {
    fn apply(&mut self, op: &Op) {
        match op {
            Op::Append(index, part, bytes) => {
                self.records.insert((*index, *part), bytes.clone());
            }
            Op::Truncate(None) => self.records.clear(),
            Op::Truncate(Some(last)) => {
                self.records.split_off(&(last.saturating_add(1), 0));
            }
            Op::Purge(upto) => {
                self.records = self.records.split_off(&(upto.saturating_add(1), 0));
            }
            Op::Meta(name, bytes) => {
                self.meta.insert(name.clone(), bytes.clone());
            }
        }
    }
}

#[derive(Debug)]
struct DiskState {
    rng: Rng,
    durable: LogContent,
    pending: Vec<Op>,
    visible: LogContent,
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// The length up to which each growing file is durable.
    growing: BTreeMap<PathBuf, usize>,
    /// The last durable index of the log at the latest write of the slot file, which records that
    /// index.
    promised: u64,
    death: Option<Death>,
    /// The number of disk calls until the power is cut during one.
    fuse: Option<u32>,
    /// The number of disk calls until one fails, and its error.
    failure: Option<(u32, io::ErrorKind)>,
    free: u64,
    /// The shortest and longest time of a write, in milliseconds.
    latency: (u64, u64),
    calls: u64,
}

/// The disk of a machine; survives its processes.
#[derive(Clone, Debug)]
pub(crate) struct SimDevice {
    disk: Arc<Mutex<DiskState>>,
}

const AMPLE_FREE_BYTES: u64 = 1 << 40;
const DEFAULT_LATENCY_MS: (u64, u64) = (0, 2);

/// The outcome of a disk call.
enum CallOutcome {
    Go,
    /// The power is cut during the call.
    Cut,
    Fail(io::ErrorKind),
}

impl DiskState {
    fn next_outcome(&mut self) -> CallOutcome {
        self.calls += 1;
        if self.death.is_some() {
            return CallOutcome::Cut;
        }
        if let Some(left) = &mut self.fuse {
            *left = left.saturating_sub(1);
            if *left == 0 {
                self.fuse = None;
                return CallOutcome::Cut;
            }
        }
        if let Some((left, kind)) = &mut self.failure {
            *left = left.saturating_sub(1);
            if *left == 0 {
                let kind = *kind;
                self.failure = None;
                return CallOutcome::Fail(kind);
            }
        }
        CallOutcome::Go
    }

    fn write(&mut self, op: Op) {
        self.visible.apply(&op);
        self.pending.push(op);
    }

    fn sync(&mut self) {
        for op in self.pending.drain(..) {
            self.durable.apply(&op);
        }
    }

    /// Keeps part of the data that was not durable: the first writes, of which the last may be
    /// torn. Sometimes a write between them is missing, because a kernel does not write pages back
    /// in order.
    fn lose(&mut self) {
        let kept = self.rng.index(self.pending.len() + 1);
        let hole = self.rng.permille(200).then(|| self.rng.index(kept + 1));
        let ops = std::mem::take(&mut self.pending);
        for (at, op) in ops.into_iter().take(kept).enumerate() {
            if Some(at) == hole && matches!(op, Op::Append(..)) {
                continue;
            }
            match op {
                Op::Append(index, part, bytes) if at + 1 == kept && self.rng.permille(500) => {
                    let torn = bytes.slice(..self.rng.index(bytes.len()));
                    self.durable.apply(&Op::Append(index, part, torn));
                }
                op => self.durable.apply(&op),
            }
        }
        self.visible = self.durable.clone();
        for (path, durable) in &mut self.growing {
            if let Some(content) = self.files.get_mut(path) {
                let rest = content.len() - *durable;
                content.truncate(*durable + self.rng.index(rest + 1));
                *durable = content.len();
            }
        }
    }

    fn die(&mut self, death: Death) {
        if self.death.is_none() {
            self.death = Some(death);
        }
    }

    fn last(&self) -> u64 {
        self.durable.records.keys().next_back().map_or(0, |(index, _)| *index)
    }
}

impl SimDevice {
    pub(crate) fn new(rng: Rng) -> Self {
        let disk = DiskState {
            rng,
            durable: LogContent::default(),
            pending: Vec::new(),
            visible: LogContent::default(),
            files: BTreeMap::new(),
            growing: BTreeMap::new(),
            promised: 0,
            death: None,
            fuse: None,
            failure: None,
            free: AMPLE_FREE_BYTES,
            latency: DEFAULT_LATENCY_MS,
            calls: 0,
        };
        Self { disk: Arc::new(Mutex::new(disk)) }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, DiskState> {
        self.disk.lock().unwrap()
    }

    pub(crate) fn death(&self) -> Option<Death> {
        self.lock().death
    }

    /// Prepares the disk for a new process; after `Death::PowerCut` data that was not durable is
    /// lost.
    pub(crate) fn reboot(&self, death: Death) {
        let mut disk = self.lock();
        if death == Death::PowerCut || disk.death == Some(Death::PowerCut) {
            disk.lose();
        }
        disk.death = None;
        disk.fuse = None;
        disk.failure = None;
    }

    /// Erases the disk, as if it were replaced by a new one.
    pub(crate) fn replace(&self) {
        let mut disk = self.lock();
        let rng = disk.rng.clone();
        *disk = DiskState { rng, ..Self::new(Rng::new(0)).take() };
    }

    fn take(self) -> DiskState {
        Arc::into_inner(self.disk).unwrap().into_inner().unwrap()
    }

    pub(crate) fn cut_power_at_call(&self, calls: u32) {
        self.lock().fuse = Some(calls);
    }

    pub(crate) fn fail_call(&self, calls: u32, kind: io::ErrorKind) {
        self.lock().failure = Some((calls, kind));
    }

    pub(crate) fn set_full(&self, is_full: bool) {
        self.lock().free = if is_full { 8 << 20 } else { AMPLE_FREE_BYTES };
    }

    pub(crate) fn set_latency(&self, latency: Option<(u64, u64)>) {
        self.lock().latency = latency.unwrap_or(DEFAULT_LATENCY_MS);
    }

    /// Cancels planned faults that have not occurred yet.
    pub(crate) fn disarm(&self) {
        let mut disk = self.lock();
        disk.fuse = None;
        disk.failure = None;
    }

    /// The last index of the log.
    pub(crate) fn end(&self) -> u64 {
        self.lock().visible.records.keys().next_back().map_or(0, |(index, _)| *index)
    }

    /// The least index at which the log must end, as the slot file records it.
    pub(crate) fn promised(&self) -> u64 {
        self.lock().promised
    }

    /// Flips a bit in data that a running member wrote. Returns a description of the damage.
    pub(crate) fn flip(&self) -> Option<String> {
        let mut disk = self.lock();
        let flip = |rng: &mut Rng, bytes: &[u8]| {
            let mut bytes = bytes.to_vec();
            let at = rng.index(bytes.len());
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= 1 << rng.below(8);
            }
            bytes
        };
        let mut rng = disk.rng.fork(1);
        let what = match rng.below(10) {
            0 => {
                let names: Vec<_> = disk.durable.meta.keys().cloned().collect();
                let name = rng.pick(&names)?.clone();
                let flipped = flip(&mut rng, &disk.durable.meta[&name]);
                let told = format!("its {name}");
                disk.durable.meta.insert(name, flipped.into());
                told
            }
            1 | 2 => {
                let names: Vec<_> = disk.files.keys().cloned().collect();
                let name = rng.pick(&names)?.clone();
                let flipped = flip(&mut rng, &disk.files[&name]);
                disk.files.insert(name.clone(), flipped);
                format!("the file {}", name.display())
            }
            3 => {
                // The end of the log is lost, as if the file were truncated.
                let keys: Vec<_> = disk.durable.records.keys().copied().collect();
                let (index, _) = *rng.pick(&keys)?;
                disk.durable.apply(&Op::Truncate(Some(index)));
                format!("what was above entry {index}")
            }
            _ => {
                let keys: Vec<_> = disk.durable.records.keys().copied().collect();
                let key = *rng.pick(&keys)?;
                let flipped = flip(&mut rng, &disk.durable.records[&key]);
                disk.durable.records.insert(key, flipped.into());
                format!("record {}.{}", key.0, key.1)
            }
        };
        disk.visible = disk.durable.clone();
        Some(what)
    }

    /// Carries out `work`, or `torn` if a planned fault hits this call.
    fn call<T>(
        &self,
        work: impl FnOnce(&mut DiskState) -> T,
        torn: impl FnOnce(&mut DiskState),
    ) -> io::Result<T> {
        let mut disk = self.lock();
        match disk.next_outcome() {
            CallOutcome::Go => Ok(work(&mut disk)),
            CallOutcome::Fail(kind) => {
                torn(&mut disk);
                Err(kind.into())
            }
            CallOutcome::Cut => {
                torn(&mut disk);
                disk.die(Death::PowerCut);
                drop(disk);
                std::panic::resume_unwind(Box::new(Ended))
            }
        }
    }
}

impl RaftLogStorageBackend for SimDevice {
    fn append(&self, records: Vec<RaftLogRecord>) -> io::Result<()> {
        let ops: Vec<Op> = records
            .into_iter()
            .map(|record| Op::Append(record.index, record.part, record.bytes.into()))
            .collect();
        let half = ops.clone();
        self.call(
            |disk| ops.into_iter().for_each(|op| disk.write(op)),
            |disk| {
                let some = disk.rng.index(half.len() + 1);
                half.into_iter().take(some).for_each(|op| disk.write(op));
            },
        )
    }

    fn truncate_after(&self, last: Option<u64>) -> io::Result<()> {
        self.call(
            |disk| {
                disk.promised = disk.promised.min(last.unwrap_or_default());
                disk.write(Op::Truncate(last));
            },
            |_| {},
        )
    }

    fn purge_to(&self, upto: u64) -> io::Result<()> {
        self.call(|disk| disk.write(Op::Purge(upto)), |_| {})
    }

    fn put_meta(&self, name: &str, value: Vec<u8>) -> io::Result<()> {
        let op = Op::Meta(name.to_owned(), value.into());
        self.call(|disk| disk.write(op), |_| {})
    }

    fn meta(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.lock().visible.meta.get(name).map(|value| value.to_vec()))
    }

    fn scan(
        &self,
        indexes: RangeInclusive<u64>,
        visit: &mut dyn FnMut(RaftLogRecord) -> io::Result<()>,
    ) -> io::Result<()> {
        let (from, to) = ((*indexes.start(), 0), (*indexes.end(), u16::MAX));
        let found: Vec<_> = {
            let disk = self.lock();
            let range = disk.visible.records.range(from..=to);
            range.map(|(key, bytes)| (*key, bytes.clone())).collect()
        };
        for ((index, part), bytes) in found {
            visit(RaftLogRecord { index, part, bytes: bytes.to_vec() })?;
        }
        Ok(())
    }

    fn barrier(&self) -> io::Result<()> {
        // A failed barrier loses its data: the kernel marks the pages as clean although they were
        // not written.
        self.call(DiskState::sync, DiskState::lose)
    }

    fn size(&self) -> u64 {
        self.lock().visible.records.values().map(|bytes| bytes.len() as u64).sum()
    }
}

impl StorageDevice for SimDevice {
    fn log(&self) -> swarm_env::LogLocation {
        swarm_env::LogLocation::Memory(Arc::new(self.clone()))
    }

    fn open_slots(&self, path: &Path) -> io::Result<Box<dyn OverwritableFile>> {
        if !self.lock().files.contains_key(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(Box::new(SimSlots { device: self.clone(), path: path.to_owned() }))
    }

    fn open_append(&self, path: &Path) -> io::Result<Box<dyn AppendOnlyFile>> {
        let mut disk = self.lock();
        let length = disk.files.get(path).map(Vec::len).ok_or(io::ErrorKind::NotFound)?;
        disk.growing.insert(path.to_owned(), length);
        Ok(Box::new(SimTail { device: self.clone(), path: path.to_owned() }))
    }

    fn private_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        Ok(self.lock().files.get(path).cloned())
    }

    fn read_back(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.lock().files.get(path).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn replace(
        &self,
        path: &Path,
        write: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut content = Vec::new();
        write(&mut content)?;
        let draft = path.with_extension("tmp");
        let half = content[..content.len() / 2].to_vec();
        self.call(
            |disk| {
                disk.growing.remove(path);
                disk.files.insert(path.to_owned(), content);
            },
            |disk| drop(disk.files.insert(draft, half)),
        )
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.call(
            |disk| {
                disk.growing.remove(path);
                disk.files.remove(path);
            },
            |_| {},
        )
    }

    fn list(&self, dir: &Path, prefix: &str) -> io::Result<Vec<PathBuf>> {
        let is_meant = |path: &&PathBuf| {
            path.parent() == Some(dir)
                && path.file_name().is_some_and(|it| it.to_string_lossy().starts_with(prefix))
        };
        Ok(self.lock().files.keys().filter(is_meant).cloned().collect())
    }

    fn length(&self, path: &Path) -> Option<u64> {
        self.lock().files.get(path).map(|content| content.len() as u64)
    }

    fn reserve_space(&self, _: &Path, bytes: u64) -> io::Result<()> {
        if self.lock().free < bytes { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn free_space(&self, _: &Path) -> io::Result<u64> {
        Ok(self.lock().free)
    }

    fn end_process(&self) -> ! {
        self.lock().die(Death::Aborted);
        std::panic::resume_unwind(Box::new(Ended))
    }
}

impl SimulatedLatency for SimDevice {
    fn next(&self) -> Duration {
        let mut disk = self.lock();
        let (from, to) = disk.latency;
        disk.rng.millis(from, to)
    }
}
