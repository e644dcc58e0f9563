//! Mounts the file system of a [`DiskModel`]: every read and write of a process reaches it directly,
//! without the kernel's page cache.

use std::ffi::OsStr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, UNIX_EPOCH};

use fuser::{
    Config, Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags,
    Generation, INodeNo, InitFlags, KernelConfig, LockOwner, Mode, MountOption, OpenFlags, Owner,
    RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry,
    ReplyOpen, ReplyStatfs, ReplyWrite, Request, SecurityContext, SetAttr, WriteFlags,
};

use crate::disk_model::{Call, DiskModel, InjectedFault, Inode, ROOT};

const TTL: Duration = Duration::ZERO;
const BLOCK: u64 = 4_096;

/// The disk of a machine; it outlives its mounts.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    model: Arc<Mutex<DiskModel>>,
    /// Signals that the process has been killed: calls that were held back at the power cut may
    /// then return.
    killed: Arc<Condvar>,
}

/// A mounted disk.
pub(crate) struct Mounted {
    session: Option<fuser::BackgroundSession>,
    /// Writing to this file ends the kernel's connection to the file system.
    abort: Option<PathBuf>,
    pub(crate) dir: tempfile::TempDir,
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let Some(session) = self.session.take() else { return };
        // A mount namespace that another process created meanwhile has a copy of this mount. After
        // a plain unmount the connection would stay open, and waiting for its thread would never
        // end.
        if let Some(abort) = &self.abort {
            std::fs::write(abort, "1").unwrap();
        }
        // fuser takes an aborted connection for an unmounted one.
        nix::mount::umount2(self.dir.path(), nix::mount::MntFlags::MNT_DETACH).unwrap();
        session.join().unwrap();
    }
}

/// The file that ends the connection of a mounted FUSE file system; `None` where the kernel does
/// not list the connections.
fn abort_file(mounted: &Path) -> Option<PathBuf> {
    const CONNECTIONS: &str = "/sys/fs/fuse/connections";
    let connection = nix::sys::stat::minor(std::fs::metadata(mounted).ok()?.dev());
    let file = Path::new(CONNECTIONS).join(connection.to_string()).join("abort");
    if !file.exists() {
        let (none, flags) = (None::<&str>, nix::mount::MsFlags::empty());
        nix::mount::mount(Some("fusectl"), CONNECTIONS, Some("fusectl"), flags, none).ok()?;
    }
    file.exists().then_some(file)
}

impl Disk {
    pub(crate) fn new() -> Self {
        Self { model: Arc::new(Mutex::new(DiskModel::new())), killed: Arc::default() }
    }

    pub(crate) fn model(&self) -> MutexGuard<'_, DiskModel> {
        self.model.lock().unwrap()
    }

    /// Mounts the disk. Returns `None`, and prints the reason, where no file system can be mounted.
    pub(crate) fn mount(&self) -> Option<Mounted> {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::default();
        config.mount_options = vec![MountOption::FSName("swarm-test".to_owned())];
        match fuser::spawn_mount(Files { disk: self.clone() }, dir.path(), &config) {
            Ok(session) => {
                let abort = abort_file(dir.path());
                Some(Mounted { session: Some(session), abort, dir })
            }
            Err(error) => {
                crate::skip::skip(&format!("no file system can be mounted here: {error}"));
                None
            }
        }
    }

    /// Releases the calls that were held back at the power cut, because their process has been
    /// killed.
    pub(crate) fn release_blocked_calls(&self) {
        self.model().is_killed = true;
        self.killed.notify_all();
    }

    /// Whether the power is off.
    pub(crate) fn is_off(&self) -> bool {
        self.model().is_off
    }
}

struct Files {
    disk: Disk,
}

/// The outcome of a file system call.
enum CallOutcome<'a> {
    Go(MutexGuard<'a, DiskModel>),
    Fail(MutexGuard<'a, DiskModel>, Errno),
    Off,
}

impl Files {
    fn model(&self) -> MutexGuard<'_, DiskModel> {
        self.disk.model()
    }

    fn turn(&self, kind: Call) -> CallOutcome<'_> {
        let mut model = self.model();
        if model.is_off {
            return CallOutcome::Off;
        }
        match model.turn(kind) {
            None => CallOutcome::Go(model),
            Some(InjectedFault::Fail(errno)) => CallOutcome::Fail(model, errno),
            Some(InjectedFault::Cut) => CallOutcome::Off,
        }
    }

    /// Holds a reply back until the waiting process has been killed, so that the process never sees it.
    fn hold(&self) {
        let (model, limit) = (self.model(), Duration::from_secs(60));
        let waited = self.disk.killed.wait_timeout_while(model, limit, |it| !it.is_killed);
        drop(waited.unwrap());
    }

    /// Carries out a call that changes names or lengths.
    fn change(&self, reply: ReplyEmpty, work: impl FnOnce(&mut DiskModel) -> Result<(), Errno>) {
        match self.turn(Call::Change) {
            CallOutcome::Go(mut model) => match work(&mut model) {
                Ok(()) => reply.ok(),
                Err(errno) => reply.error(errno),
            },
            CallOutcome::Fail(_, errno) => reply.error(errno),
            CallOutcome::Off => {
                self.hold();
                reply.error(Errno::EIO);
            }
        }
    }
}

fn name(name: &OsStr) -> &str {
    name.to_str().unwrap()
}

fn attr(ino: u64, inode: &Inode) -> FileAttr {
    let size = inode.visible.len() as u64;
    FileAttr {
        ino: INodeNo(ino),
        size,
        blocks: size.div_ceil(512),
        atime: UNIX_EPOCH,
        mtime: UNIX_EPOCH,
        ctime: UNIX_EPOCH,
        crtime: UNIX_EPOCH,
        kind: if inode.is_dir { FileType::Directory } else { FileType::RegularFile },
        perm: inode.mode & 0o7777,
        nlink: 1,
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: 4_096,
        flags: 0,
    }
}

fn length(length: u64) -> usize {
    usize::try_from(length).unwrap()
}

impl Filesystem for Files {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> std::io::Result<()> {
        // The parts of a large write would arrive in any order, and a seed would not repeat its run.
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, child: &OsStr, reply: ReplyEntry) {
        let model = self.model();
        let found = model.lookup(parent.0, name(child));
        match found.and_then(|ino| Some((ino, model.inodes.get(&ino)?))) {
            Some((ino, inode)) => reply.entry(&TTL, &attr(ino, inode), Generation(0)),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.model().inodes.get(&ino.0) {
            Some(inode) => reply.attr(&TTL, &attr(ino.0, inode)),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        match self.turn(Call::Change) {
            CallOutcome::Go(mut model) => {
                if let Some(size) = changes.size {
                    model.resize(ino.0, length(size));
                }
                let Some(inode) = model.inodes.get_mut(&ino.0) else {
                    return reply.error(Errno::ENOENT);
                };
                if let Some(to) = changes.mode {
                    inode.mode = to.bits();
                }
                reply.attr(&TTL, &attr(ino.0, inode));
            }
            CallOutcome::Fail(_, errno) => reply.error(errno),
            CallOutcome::Off => {
                self.hold();
                reply.error(Errno::EIO);
            }
        }
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        child: &OsStr,
        permissions: Mode,
        umask: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        match self.turn(Call::Change) {
            CallOutcome::Go(mut model) => {
                let inode = Inode::dir(permissions.bits() & !umask.bits());
                let ino = model.make(parent.0, name(child), inode);
                reply.entry(&TTL, &attr(ino, &model.inodes[&ino]), Generation(0));
            }
            CallOutcome::Fail(_, errno) => reply.error(errno),
            CallOutcome::Off => {
                self.hold();
                reply.error(Errno::EIO);
            }
        }
    }

    fn unlink(&self, _: &Request, parent: INodeNo, child: &OsStr, reply: ReplyEmpty) {
        self.change(reply, |model| {
            model.unlink(parent.0, name(child));
            Ok(())
        });
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, child: &OsStr, reply: ReplyEmpty) {
        self.change(reply, |model| {
            let ino = model.lookup(parent.0, name(child)).ok_or(Errno::ENOENT)?;
            if !model.inodes[&ino].names.is_empty() {
                return Err(Errno::ENOTEMPTY);
            }
            model.unlink(parent.0, name(child));
            Ok(())
        });
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        child: &OsStr,
        to: INodeNo,
        new: &OsStr,
        _: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        self.change(reply, |model| {
            model.rename((parent.0, name(child)), (to.0, name(new)));
            Ok(())
        });
    }

    fn open(&self, _: &Request, ino: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        let handle = self.model().open(ino.0);
        reply.opened(FileHandle(handle), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        child: &OsStr,
        permissions: Mode,
        umask: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        match self.turn(Call::Change) {
            CallOutcome::Go(mut model) => {
                let inode = Inode::file(permissions.bits() & !umask.bits());
                let ino = model.make(parent.0, name(child), inode);
                let handle = FileHandle(model.open(ino));
                let attr = attr(ino, &model.inodes[&ino]);
                reply.created(&TTL, &attr, Generation(0), handle, FopenFlags::FOPEN_DIRECT_IO);
            }
            CallOutcome::Fail(_, errno) => reply.error(errno),
            CallOutcome::Off => {
                self.hold();
                reply.error(Errno::EIO);
            }
        }
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let model = self.model();
        let Some(inode) = model.inodes.get(&ino.0) else { return reply.error(Errno::ENOENT) };
        let begin = length(offset).min(inode.visible.len());
        let end = begin.saturating_add(length(size.into())).min(inode.visible.len());
        reply.data(&inode.visible[begin..end]);
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let written = u32::try_from(data.len()).unwrap();
        match self.turn(Call::Write) {
            CallOutcome::Go(mut model) => {
                let present = model.inodes.get(&ino.0).map_or(0, |it| it.visible.len() as u64);
                let grows = (offset + u64::from(written)).saturating_sub(present);
                if model.used() + grows > model.capacity {
                    return reply.error(Errno::ENOSPC);
                }
                model.write(ino.0, length(offset), data);
                reply.written(written);
            }
            CallOutcome::Fail(_, errno) => reply.error(errno),
            CallOutcome::Off => {
                // The page cache has the first half of the data; the device may or may not have it.
                self.model().write(ino.0, length(offset), &data[..data.len() / 2]);
                self.hold();
                reply.error(Errno::EIO);
            }
        }
    }

    fn fallocate(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u64,
        flags: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        self.change(reply, |model| {
            if !flags.is_empty() {
                return Err(Errno::EOPNOTSUPP);
            }
            let end = length(offset + size);
            let present = model.inodes.get(&ino.0).map_or(0, |it| it.visible.len());
            if model.used() + end.saturating_sub(present) as u64 > model.capacity {
                return Err(Errno::ENOSPC);
            }
            if end > present {
                model.resize(ino.0, end);
            }
            Ok(())
        });
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn release(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.model().close(handle.0);
        reply.ok();
    }

    fn fsync(&self, _: &Request, ino: INodeNo, handle: FileHandle, _: bool, reply: ReplyEmpty) {
        let stall = self.model().stall;
        std::thread::sleep(stall);
        match self.turn(Call::Sync) {
            CallOutcome::Go(mut model) => {
                if model.sync(ino.0, handle.0) {
                    reply.ok();
                } else {
                    reply.error(Errno::EIO);
                }
            }
            CallOutcome::Fail(mut model, errno) => {
                model.fail_sync(ino.0, handle.0);
                reply.error(errno);
            }
            CallOutcome::Off => {
                self.hold();
                reply.error(Errno::EIO);
            }
        }
    }

    fn fsyncdir(&self, _: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        match self.turn(Call::Sync) {
            CallOutcome::Go(mut model) => {
                model.sync_dir(ino.0);
                reply.ok();
            }
            CallOutcome::Fail(_, errno) => reply.error(errno),
            CallOutcome::Off => {
                self.hold();
                reply.error(Errno::EIO);
            }
        }
    }

    fn readdir(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let model = self.model();
        let Some(dir) = model.inodes.get(&ino.0) else { return reply.error(Errno::ENOENT) };
        let own = [(".".to_owned(), ino.0), ("..".to_owned(), ROOT)];
        let names = dir.names.iter().map(|(name, ino)| (name.clone(), *ino));
        for (at, (name, ino)) in own.into_iter().chain(names).enumerate().skip(length(offset)) {
            let is_dir = model.inodes.get(&ino).is_some_and(|inode| inode.is_dir);
            let kind = if is_dir { FileType::Directory } else { FileType::RegularFile };
            if reply.add(INodeNo(ino), at as u64 + 1, kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let model = self.model();
        let free = model.capacity.saturating_sub(model.used()) / BLOCK;
        let block = u32::try_from(BLOCK).unwrap();
        reply.statfs(model.capacity / BLOCK, free, free, 1 << 20, 1 << 20, block, 255, block);
    }
}
