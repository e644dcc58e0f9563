//! The content of a machine's file system, and the part of it that would survive a power cut.
//!
//! A file's pages are durable after a sync of the file, a name after a sync of its directory. At a
//! power cut each dirty page, changed length and changed name may or may not have reached the
//! device: names in the order of the calls, as on file systems with a journal, pages in any order.
//! A failed sync drops the dirty pages, and reports the error once to every descriptor that was
//! open.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::rng::Rng;

const PAGE: usize = 4_096;
const SECTOR: usize = 512;
pub(crate) const ROOT: u64 = 1;

/// Which of the unsynced data survives a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SurvivalMode {
    Nothing,
    All,
    /// The earliest writes survive.
    Prefix,
    /// Any of the pages survive.
    Subset,
    /// Any of the pages survive, some of them only in part.
    Torn,
}

impl SurvivalMode {
    pub(crate) const ALL: [Self; 5] =
        [Self::Nothing, Self::All, Self::Prefix, Self::Subset, Self::Torn];
}

/// A kind of disk call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Call {
    Write,
    Sync,
    /// A call that changes a name or a length.
    Change,
}

/// A fault that is injected at a file system call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum InjectedFault {
    /// The power is cut during the call.
    Cut,
    /// The call fails once.
    Fail(fuser::Errno),
}

/// A file or a directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inode {
    pub(crate) is_dir: bool,
    pub(crate) mode: u16,
    pub(crate) visible: Vec<u8>,
    durable: Vec<u8>,
    /// Pages that are not durable, in the order in which they were written.
    dirty: Vec<usize>,
    /// The visible content will never reach the device, because a sync failed.
    is_lost: bool,
    pub(crate) names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    errors: u64,
    pub(crate) open: u64,
}

/// A change of names that is not durable yet.
#[derive(Clone, Debug)]
struct PendingRename {
    /// The directory, the name, and the inode that the name refers to afterwards.
    parts: Vec<(u64, String, Option<u64>)>,
}

#[derive(Clone, Debug)]
pub(crate) struct DiskModel {
    pub(crate) inodes: BTreeMap<u64, Inode>,
    pub(crate) handles: BTreeMap<u64, (u64, u64)>,
    renamings: Vec<PendingRename>,
    next: u64,
    pub(crate) capacity: u64,
    /// The number of calls of each kind so far.
    pub(crate) calls: BTreeMap<Call, u64>,
    fault: Option<(Call, u64, InjectedFault)>,
    /// The power is off: calls get no reply.
    pub(crate) is_off: bool,
    /// The process that was running at the power cut has been killed.
    pub(crate) is_killed: bool,
    pub(crate) stall: std::time::Duration,
}

impl DiskModel {
    pub(crate) fn new() -> Self {
        Self {
            inodes: BTreeMap::from([(ROOT, Inode::dir(0o755))]),
            handles: BTreeMap::new(),
            renamings: Vec::new(),
            next: ROOT + 1,
            capacity: 1 << 40,
            calls: BTreeMap::new(),
            fault: None,
            is_off: false,
            is_killed: false,
            stall: std::time::Duration::ZERO,
        }
    }

    /// Plans a fault for the n-th call of a kind from now on; 1 is the next call.
    pub(crate) fn inject_fault(&mut self, kind: Call, nth: u64, fault: InjectedFault) {
        let so_far = self.calls.get(&kind).copied().unwrap_or_default();
        self.fault = Some((kind, so_far + nth, fault));
    }

    pub(crate) fn has_happened(&self) -> bool {
        self.fault.is_none()
    }

    /// Counts a call, and returns the fault that is planned for it.
    pub(crate) fn turn(&mut self, kind: Call) -> Option<InjectedFault> {
        let calls = self.calls.entry(kind).or_default();
        *calls += 1;
        let (at, when, what) = self.fault?;
        if at != kind || *calls < when {
            return None;
        }
        self.fault = None;
        self.is_off |= matches!(what, InjectedFault::Cut);
        Some(what)
    }

    pub(crate) fn used(&self) -> u64 {
        // A file without a name frees its space, even though a process may still have it open.
        let named: BTreeSet<u64> =
            self.inodes.values().flat_map(|inode| inode.names.values().copied()).collect();
        let sizes = named.iter().filter_map(|ino| self.inodes.get(ino));
        sizes.map(|inode| inode.visible.len() as u64).sum()
    }

    pub(crate) fn lookup(&self, dir: u64, name: &str) -> Option<u64> {
        self.inodes.get(&dir)?.names.get(name).copied()
    }

    pub(crate) fn make(&mut self, dir: u64, name: &str, inode: Inode) -> u64 {
        let ino = self.next;
        self.next += 1;
        self.inodes.insert(ino, inode);
        self.rename_all(vec![(dir, name.to_owned(), Some(ino))]);
        ino
    }

    pub(crate) fn unlink(&mut self, dir: u64, name: &str) {
        self.rename_all(vec![(dir, name.to_owned(), None)]);
    }

    pub(crate) fn rename(&mut self, from: (u64, &str), to: (u64, &str)) {
        let ino = self.lookup(from.0, from.1);
        self.rename_all(vec![(from.0, from.1.to_owned(), None), (to.0, to.1.to_owned(), ino)]);
    }

    fn rename_all(&mut self, parts: Vec<(u64, String, Option<u64>)>) {
        for (dir, name, ino) in &parts {
            let names = &mut self.inodes.get_mut(dir).unwrap().names;
            match ino {
                Some(ino) => names.insert(name.clone(), *ino),
                None => names.remove(name),
            };
        }
        self.renamings.push(PendingRename { parts });
    }

    pub(crate) fn write(&mut self, ino: u64, at: usize, bytes: &[u8]) {
        let Some(inode) = self.inodes.get_mut(&ino) else { return };
        let end = at + bytes.len();
        if inode.visible.len() < end {
            inode.visible.resize(end, 0);
        }
        inode.visible[at..end].copy_from_slice(bytes);
        for page in at / PAGE..end.div_ceil(PAGE) {
            inode.dirty.retain(|dirty| *dirty != page);
            inode.dirty.push(page);
        }
    }

    pub(crate) fn resize(&mut self, ino: u64, length: usize) {
        let Some(inode) = self.inodes.get_mut(&ino) else { return };
        inode.visible.resize(length, 0);
        inode.dirty.push(length / PAGE);
    }

    pub(crate) fn open(&mut self, ino: u64) -> u64 {
        let inode = self.inodes.get_mut(&ino).unwrap();
        inode.open += 1;
        let seen = inode.errors;
        let handle = self.next;
        self.next += 1;
        self.handles.insert(handle, (ino, seen));
        handle
    }

    pub(crate) fn close(&mut self, handle: u64) {
        let Some((ino, _)) = self.handles.remove(&handle) else { return };
        let Some(inode) = self.inodes.get_mut(&ino) else { return };
        inode.open -= 1;
        // Sooner or later the page cache drops pages that never reached the device.
        if inode.open == 0 && inode.is_lost {
            inode.visible = inode.durable.clone();
            inode.dirty.clear();
            inode.is_lost = false;
        }
    }

    /// Syncs a file; returns whether the descriptor reports success.
    pub(crate) fn sync(&mut self, ino: u64, handle: u64) -> bool {
        let Some(inode) = self.inodes.get_mut(&ino) else { return true };
        inode.durable = inode.visible.clone();
        inode.dirty.clear();
        let errors = inode.errors;
        let Some((_, seen)) = self.handles.get_mut(&handle) else { return true };
        let is_told = *seen == errors;
        *seen = errors;
        is_told
    }

    /// A failed sync: the dirty pages count as clean, but are not on the device.
    pub(crate) fn fail_sync(&mut self, ino: u64, handle: u64) {
        let Some(inode) = self.inodes.get_mut(&ino) else { return };
        inode.dirty.clear();
        inode.is_lost = true;
        inode.errors += 1;
        if let Some((_, seen)) = self.handles.get_mut(&handle) {
            *seen += 1;
        }
    }

    /// Makes the names of a directory durable, and all earlier changes of names as well, as a
    /// journal does.
    pub(crate) fn sync_dir(&mut self, dir: u64) {
        let last = self.renamings.iter().rposition(|it| it.parts.iter().any(|part| part.0 == dir));
        let Some(last) = last else { return };
        for renaming in self.renamings.drain(..=last).collect::<Vec<_>>() {
            self.settle(&renaming);
        }
    }

    fn settle(&mut self, renaming: &PendingRename) {
        for (dir, name, ino) in &renaming.parts {
            let names = &mut self.inodes.get_mut(dir).unwrap().durable_names;
            match ino {
                Some(ino) => names.insert(name.clone(), *ino),
                None => names.remove(name),
            };
        }
    }

    /// Cuts the power: data that was not durable survives in part, and all files are closed.
    pub(crate) fn cut(&mut self, keeps: SurvivalMode, rng: &mut Rng) {
        let renamings = std::mem::take(&mut self.renamings);
        let kept = match keeps {
            SurvivalMode::Nothing => 0,
            SurvivalMode::All => renamings.len(),
            SurvivalMode::Prefix | SurvivalMode::Subset | SurvivalMode::Torn => {
                rng.index(renamings.len() + 1)
            }
        };
        for renaming in renamings.iter().take(kept) {
            self.settle(renaming);
        }
        for inode in self.inodes.values_mut() {
            inode.lose(keeps, rng);
            inode.names = inode.durable_names.clone();
            inode.open = 0;
        }
        self.handles.clear();
        self.fault = None;
        self.is_off = false;
        self.is_killed = false;
        self.sweep();
    }

    /// Copies the files below a directory to a directory of this machine.
    pub(crate) fn copy_to(&self, dir: u64, to: &Path) {
        for (name, ino) in &self.inodes[&dir].names {
            let (inode, to) = (&self.inodes[ino], to.join(name));
            if inode.is_dir {
                std::fs::create_dir(&to).unwrap();
                self.copy_to(*ino, &to);
            } else if name != "ballast" && name != "ballast-revocations" {
                std::fs::write(&to, &inode.visible).unwrap();
            }
        }
    }

    /// Deletes the inodes that no name refers to.
    fn sweep(&mut self) {
        let mut reached = BTreeSet::from([ROOT]);
        let mut next = vec![ROOT];
        while let Some(ino) = next.pop() {
            for child in self.inodes[&ino].names.values() {
                if reached.insert(*child) {
                    next.push(*child);
                }
            }
        }
        self.inodes.retain(|ino, _| reached.contains(ino));
    }
}

impl Inode {
    pub(crate) fn file(mode: u16) -> Self {
        Self { mode, ..Self::default() }
    }

    pub(crate) fn dir(mode: u16) -> Self {
        Self { is_dir: true, mode, ..Self::default() }
    }

    fn lose(&mut self, keeps: SurvivalMode, rng: &mut Rng) {
        let length = match keeps {
            SurvivalMode::Nothing => self.durable.len(),
            SurvivalMode::All => self.visible.len(),
            SurvivalMode::Prefix | SurvivalMode::Subset | SurvivalMode::Torn => {
                if rng.with_probability(50) { self.durable.len() } else { self.visible.len() }
            }
        };
        let dirty = std::mem::take(&mut self.dirty);
        let first = rng.index(dirty.len() + 1);
        self.durable.resize(length, 0);
        for (order, page) in dirty.iter().enumerate() {
            let is_kept = match keeps {
                SurvivalMode::Nothing => false,
                SurvivalMode::All => true,
                SurvivalMode::Prefix => order < first,
                SurvivalMode::Subset | SurvivalMode::Torn => rng.with_probability(50),
            };
            if !is_kept {
                continue;
            }
            let begin = (page * PAGE).min(length);
            let mut end = (begin + PAGE).min(length).min(self.visible.len());
            if keeps == SurvivalMode::Torn && rng.with_probability(50) {
                end = end.min(begin + SECTOR * rng.index(PAGE / SECTOR + 1));
            }
            if begin < end {
                self.durable[begin..end].copy_from_slice(&self.visible[begin..end]);
            }
        }
        self.visible = self.durable.clone();
        self.is_lost = false;
    }
}
