//! Reads the files of a volume with all metadata that containers can see, and recreates them on another disk.
//!
//! Paths come from another host, so every path is checked before it is written to: it stays below
//! the volume, and leads through directories only.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, File, FileTimes, OpenOptions, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{
    FileExt as _, FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
    lchown, symlink,
};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use nix::sys::stat::{Mode, SFlag};
use swarm_domain::collections::{CollectMap as _, DynSort as _};
use swarm_runtime::RootUserMapping;
use swarm_wire::node::{VolumeAttribute, VolumeFile, VolumeFileKind as Kind};

use super::error::VolumeError;

/// Size in bytes of a block, the unit in which the files of a volume are compared and sent to another node.
pub(super) const BLOCK_SIZE: usize = 1 << 20;

/// Name of the marker file in a volume's root directory. The file marks the volume as a standby, incomplete or outdated
/// copy, which no container may use.
pub(crate) const MARKER_FILE: &str = ".swarm-copy";
/// The SELinux label of a file, which is specific to its host and is not copied.
const SELINUX_XATTR: &[u8] = b"security.selinux";
/// Maximum number of files that are flushed one by one with `fsync`. For more files, the whole file system is flushed
/// with `syncfs`.
const MAX_INDIVIDUAL_FLUSHES: usize = 512;
/// Maximum number of threads that read file metadata when a volume is scanned. Each thread gets at least
/// `MIN_FILES_PER_THREAD` files.
const METADATA_SCAN_THREADS: usize = 4;
const MIN_FILES_PER_THREAD: usize = 1_000;
const FILE_FLUSH_THREADS: usize = 16;

/// Whether a path that a volume transfer is about to overwrite was a hard link to another file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OverwrittenPathKind {
    /// The path that is being overwritten was not a hard link to another file, or did not exist.
    NotHardLink,
    /// The path that is being overwritten was a hard link to another file, whose content must stay unchanged.
    HardLink,
}

/// A file with the metadata that a scan of the volume found.
#[derive(Clone, Debug, Default)]
pub(super) struct ScannedFile {
    pub(super) file: VolumeFile,
    pub(super) inode: u64,
    /// When content or metadata last changed, in nanoseconds since 1970.
    pub(super) changed: i64,
    /// The disk space that the file takes, in bytes.
    pub(super) allocated: u64,
    link_count: u64,
}

#[derive(Clone, Debug)]
pub(super) struct VolumeTree {
    pub(super) root: PathBuf,
    /// The host UID and GID that containers see as root.
    pub(super) owner: RootUserMapping,
}

fn name_of(path: &[u8]) -> &OsStr {
    OsStr::from_bytes(path)
}

/// The parent directory of a file; `None` for the volume's root.
pub(super) fn parent_of(path: &[u8]) -> Option<&[u8]> {
    if path.is_empty() {
        return None;
    }
    let cut = path.iter().rposition(|byte| *byte == b'/');
    Some(cut.map_or(&[][..], |cut| &path[..cut]))
}

/// Maps "not found" to `None`: services keep running, and may delete files, during a copy.
fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The kind of a file; `None` for sockets.
fn kind_of(kind: fs::FileType) -> Option<Kind> {
    let kinds = [
        (kind.is_dir(), Kind::Directory),
        (kind.is_file(), Kind::Regular),
        (kind.is_symlink(), Kind::Symlink),
        (kind.is_fifo(), Kind::Fifo),
        (kind.is_char_device(), Kind::Character),
        (kind.is_block_device(), Kind::Block),
    ];
    kinds.into_iter().find_map(|(is_it, kind)| is_it.then_some(kind))
}

const fn nanos(seconds: i64, rest: i64) -> i64 {
    seconds.saturating_mul(1_000_000_000).saturating_add(rest)
}

impl VolumeTree {
    pub(super) fn display_path(&self, path: &[u8]) -> String {
        self.root.join(name_of(path)).display().to_string()
    }

    fn failed(&self, path: &[u8]) -> impl Fn(io::Error) -> VolumeError + use<> {
        let path = self.display_path(path);
        move |error| VolumeError::io(&path, error)
    }

    /// Scans the volume and returns all its files by path. If a file has several hard links, the first path gets the
    /// file's entry, and the other paths get link entries.
    pub(super) fn scan(&self) -> Result<BTreeMap<Bytes, ScannedFile>, VolumeError> {
        let (mut all, mut level) = (Vec::new(), vec![Bytes::new()]);
        while !level.is_empty() {
            let read = self.read_all(&level)?;
            let mut below = Vec::new();
            for (path, it) in level.into_iter().zip(read) {
                let Some(it) = it else { continue };
                if it.file.kind() == Kind::Directory {
                    below.extend(self.list_directory(&path)?);
                }
                all.push((path, it));
            }
            level = below;
        }
        let mut found = all.into_iter().collect_map();
        let mut firsts: BTreeMap<u64, Bytes> = BTreeMap::new();
        for (path, it) in &mut found {
            if it.link_count < 2 || it.file.kind() != Kind::Regular {
                continue;
            }
            match firsts.get(&it.inode) {
                Some(first) => it.file = hard_link(path, first),
                None => drop(firsts.insert(it.inode, path.clone())),
            }
        }
        Ok(found)
    }

    /// The paths of a directory's entries.
    fn list_directory(&self, folder: &Bytes) -> Result<Vec<Bytes>, VolumeError> {
        let failed = self.failed(folder);
        let entries =
            ignore_not_found(fs::read_dir(self.root.join(name_of(folder)))).map_err(&failed)?;
        let mut names = Vec::new();
        for entry in entries.into_iter().flatten() {
            let name = entry.map_err(&failed)?.file_name();
            match folder.is_empty() {
                true if name == MARKER_FILE => {}
                true => names.push(Bytes::copy_from_slice(name.as_bytes())),
                false => names.push([&folder[..], name.as_bytes()].join(&b'/').into()),
            }
        }
        Ok(names)
    }

    /// Reads the metadata of files, on several threads if there are many.
    fn read_all(&self, paths: &[Bytes]) -> Result<Vec<Option<ScannedFile>>, VolumeError> {
        let read = |paths: &[Bytes]| paths.iter().map(|it| self.read(it)).collect();
        let share = paths.len().div_ceil(METADATA_SCAN_THREADS).max(MIN_FILES_PER_THREAD);
        if paths.len() <= share {
            return read(paths);
        }
        std::thread::scope(|scope| {
            let shares: Vec<_> =
                paths.chunks(share).map(|share| scope.spawn(move || read(share))).collect();
            let stopped =
                |_| Err(VolumeError::Interrupted("a thread that scans files has panicked"));
            let mut all = Vec::with_capacity(paths.len());
            for share in shares {
                all.extend(share.join().unwrap_or_else(stopped)?);
            }
            Ok(all)
        })
    }

    /// Reads the metadata of a file as containers see it; `None` for sockets, which belong to running processes.
    pub(super) fn read(&self, path: &Bytes) -> Result<Option<ScannedFile>, VolumeError> {
        let failed = self.failed(path);
        let host_path = self.root.join(name_of(path));
        let Some(data) = ignore_not_found(fs::symlink_metadata(&host_path)).map_err(&failed)?
        else {
            return Ok(None);
        };
        let Some(kind) = kind_of(data.file_type()) else { return Ok(None) };
        let has_times = matches!(kind, Kind::Directory | Kind::Regular);
        let is_device = matches!(kind, Kind::Character | Kind::Block);
        let target = match kind {
            Kind::Symlink => ignore_not_found(fs::read_link(&host_path)).map_err(&failed)?,
            _ => None,
        };
        let seen = |id: u32, root: u32| id.checked_sub(root).unwrap_or(id);
        let file = VolumeFile {
            path: path.clone(),
            kind: kind.into(),
            mode: if kind == Kind::Symlink { 0 } else { data.mode() & 0o7777 },
            uid: seen(data.uid(), self.owner.uid),
            gid: seen(data.gid(), self.owner.gid),
            modified: if has_times { nanos(data.mtime(), data.mtime_nsec()) } else { 0 },
            size: if kind == Kind::Regular { data.size() } else { 0 },
            target: target
                .map(|it| Bytes::copy_from_slice(it.as_os_str().as_bytes()))
                .unwrap_or_default(),
            device: if is_device { data.rdev() } else { 0 },
            attributes: ignore_not_found(attributes(&host_path))
                .map_err(&failed)?
                .unwrap_or_default(),
            digests: Bytes::new(),
        };
        let changed = nanos(data.ctime(), data.ctime_nsec()).max(file.modified);
        let allocated = data.blocks().saturating_mul(512);
        Ok(Some(ScannedFile {
            file,
            inode: data.ino(),
            changed,
            allocated,
            link_count: data.nlink(),
        }))
    }

    /// Opens a regular file for reading; `None` if it no longer exists.
    pub(super) fn open(&self, path: &[u8]) -> Result<Option<File>, VolumeError> {
        let host_path = self.host_path(path)?;
        let opened =
            OpenOptions::new().read(true).custom_flags(nix::libc::O_NOFOLLOW).open(host_path);
        ignore_not_found(opened).map_err(self.failed(path))
    }

    /// Reads a block. What is missing at the file's end counts as zeros.
    pub(super) fn read_block(
        &self,
        file: &File,
        path: &[u8],
        number: u64,
        block: &mut [u8],
    ) -> Result<(), VolumeError> {
        let start = number.saturating_mul(BLOCK_SIZE as u64);
        let mut filled = 0;
        while filled < block.len() {
            match file.read_at(&mut block[filled..], start + filled as u64) {
                Ok(0) => break,
                Ok(more) => filled += more,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(self.failed(path)(error)),
            }
        }
        block[filled..].fill(0);
        Ok(())
    }

    /// The host path of a path in the volume; an error if the path leaves the volume.
    fn host_path(&self, path: &[u8]) -> Result<PathBuf, VolumeError> {
        let outside = || {
            VolumeError::Refused(format!(
                "{}: the path is outside the volume",
                self.display_path(path)
            ))
        };
        let mut host_path = self.root.clone();
        let mut parts = Path::new(name_of(path)).components().peekable();
        while let Some(part) = parts.next() {
            let Component::Normal(name) = part else { return Err(outside()) };
            host_path.push(name);
            if parts.peek().is_some()
                && fs::symlink_metadata(&host_path).is_ok_and(|it| !it.file_type().is_dir())
            {
                return Err(outside());
            }
        }
        if host_path == self.root.join(MARKER_FILE) {
            return Err(outside());
        }
        Ok(host_path)
    }

    /// Creates a file, directory or other entry in the volume. An existing entry of the same type is kept with its
    /// content.
    pub(super) fn create(
        &self,
        file: &VolumeFile,
        was: OverwrittenPathKind,
    ) -> Result<(), VolumeError> {
        let failed = self.failed(&file.path);
        let host_path = self.host_path(&file.path)?;
        let there = self.read(&file.path)?;
        let fits = |it: &ScannedFile| {
            let it = &it.file;
            was == OverwrittenPathKind::NotHardLink
                && it.kind == file.kind
                && it.target == file.target
                && it.device == file.device
        };
        let kind = file.kind();
        if let Some(there) = there {
            if fits(&there) {
                return self.resize(file, &host_path).map_err(failed);
            }
            self.remove(&file.path)?;
        }
        match kind {
            Kind::Directory => fs::create_dir(&host_path),
            Kind::Regular => self.resize(file, &host_path),
            Kind::Symlink => symlink(name_of(&file.target), &host_path),
            Kind::Link => fs::hard_link(self.host_path(&file.target)?, &host_path),
            Kind::Fifo | Kind::Character | Kind::Block => {
                let flag = match kind {
                    Kind::Character => SFlag::S_IFCHR,
                    Kind::Block => SFlag::S_IFBLK,
                    _ => SFlag::S_IFIFO,
                };
                nix::sys::stat::mknod(&host_path, flag, Mode::S_IRUSR, file.device)
                    .map_err(Into::into)
            }
        }
        .map_err(failed)
    }

    fn resize(&self, file: &VolumeFile, host_path: &Path) -> io::Result<()> {
        if file.kind() != Kind::Regular {
            return Ok(());
        }
        let mut options = OpenOptions::new();
        options.write(true).create(true).mode(0o600).custom_flags(nix::libc::O_NOFOLLOW);
        options.truncate(false).open(host_path)?.set_len(file.size)
    }

    pub(super) fn open_for_writing(&self, path: &[u8]) -> Result<File, VolumeError> {
        let host_path = self.host_path(path)?;
        let opened =
            OpenOptions::new().write(true).custom_flags(nix::libc::O_NOFOLLOW).open(host_path);
        opened.map_err(self.failed(path))
    }

    /// Opens an existing regular file for direct I/O, which bypasses the page cache; `None` if the file system does not
    /// support that.
    pub(super) fn open_direct(&self, path: &[u8]) -> Option<File> {
        let flags = nix::libc::O_NOFOLLOW | nix::libc::O_DIRECT;
        OpenOptions::new()
            .read(true)
            .write(true)
            .custom_flags(flags)
            .open(self.host_path(path).ok()?)
            .ok()
    }

    /// Removes a file or a directory with all that is in it.
    pub(super) fn remove(&self, path: &[u8]) -> Result<(), VolumeError> {
        let host_path = self.host_path(path)?;
        if host_path == self.root {
            return Err(VolumeError::Refused(
                "cannot remove the root directory of the volume".to_owned(),
            ));
        }
        let removed = match fs::symlink_metadata(&host_path) {
            Ok(data) if data.is_dir() => fs::remove_dir_all(&host_path),
            Ok(_) => fs::remove_file(&host_path),
            Err(error) => Err(error),
        };
        ignore_not_found(removed).map(drop).map_err(self.failed(path))
    }

    /// Sets a file's owner, permissions, extended attributes and modification time. Call it after writing the content,
    /// since a write clears setuid bits and capabilities.
    pub(super) fn apply_metadata(&self, file: &VolumeFile) -> Result<(), VolumeError> {
        let kind = file.kind();
        if kind == Kind::Link {
            return Ok(());
        }
        let host_path = self.host_path(&file.path)?;
        let apply = || -> io::Result<()> {
            let own = |id: u32, root: u32| Some(id.saturating_add(root));
            lchown(&host_path, own(file.uid, self.owner.uid), own(file.gid, self.owner.gid))?;
            if kind == Kind::Symlink {
                return Ok(());
            }
            fs::set_permissions(&host_path, Permissions::from_mode(file.mode))?;
            let wanted: BTreeSet<_> = file.attributes.iter().map(|it| &it.name).collect();
            for old in attributes(&host_path)?.iter().filter(|it| !wanted.contains(&it.name)) {
                xattr::remove(&host_path, name_of(&old.name))?;
            }
            for VolumeAttribute { name, value } in &file.attributes {
                xattr::set(&host_path, name_of(name), value)?;
            }
            if matches!(kind, Kind::Directory | Kind::Regular) {
                let age = Duration::from_nanos(file.modified.unsigned_abs());
                let at = match file.modified {
                    0.. => SystemTime::UNIX_EPOCH + age,
                    _ => SystemTime::UNIX_EPOCH - age,
                };
                File::open(&host_path)?.set_times(FileTimes::new().set_modified(at))?;
            }
            Ok(())
        };
        apply().map_err(self.failed(&file.path))
    }

    /// Flushes files to disk. Several are flushed concurrently, so that one commit of the file system covers them all.
    pub(super) fn flush<'a>(
        &self,
        files: impl ExactSizeIterator<Item = &'a VolumeFile>,
    ) -> Result<(), VolumeError> {
        if files.len() > MAX_INDIVIDUAL_FLUSHES {
            let root = File::open(&self.root).map_err(self.failed(&[]))?;
            return nix::unistd::syncfs(root).map_err(|error| self.failed(&[])(error.into()));
        }
        let has_content = |it: &&VolumeFile| matches!(it.kind(), Kind::Directory | Kind::Regular);
        let files: Vec<_> = files.filter(has_content).collect();
        let flush = |files: &[&VolumeFile]| {
            files.iter().try_for_each(|file| {
                let flushed = File::open(self.host_path(&file.path)?).and_then(|it| it.sync_all());
                ignore_not_found(flushed).map(drop).map_err(self.failed(&file.path))
            })
        };
        let share = files.len().div_ceil(FILE_FLUSH_THREADS).max(1);
        if share == files.len() {
            return flush(&files);
        }
        std::thread::scope(|scope| {
            let parts: Vec<_> =
                files.chunks(share).map(|part| scope.spawn(move || flush(part))).collect();
            let stopped =
                |_| Err(VolumeError::Interrupted("a thread that flushes files has panicked"));
            parts.into_iter().try_for_each(|part| part.join().unwrap_or_else(stopped))
        })
    }
}

/// Builds the file list entry for a hard link to the file at the path `first`.
pub(super) fn hard_link(path: &Bytes, first: &Bytes) -> VolumeFile {
    let (path, target) = (path.clone(), first.clone());
    VolumeFile { path, target, kind: Kind::Link.into(), ..VolumeFile::default() }
}

/// Whether an error means that the file system does not support extended attributes.
fn is_unsupported(error: &io::Error) -> bool {
    error.kind() == ErrorKind::Unsupported || error.raw_os_error() == Some(nix::libc::EOPNOTSUPP)
}

/// The extended attributes of a file, including ACLs and capabilities.
fn attributes(host_path: &Path) -> io::Result<Vec<VolumeAttribute>> {
    let names = match xattr::list(host_path) {
        Ok(names) => names,
        Err(error) if is_unsupported(&error) => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut found = Vec::new();
    for name in names.filter(|name| name.as_bytes() != SELINUX_XATTR) {
        if let Some(value) = xattr::get(host_path, &name)? {
            let name = Bytes::copy_from_slice(name.as_bytes());
            found.push(VolumeAttribute { name, value: value.into() });
        }
    }
    found.dyn_sort_by(|a, b| a.name.cmp(&b.name));
    Ok(found)
}
