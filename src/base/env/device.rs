//! The storage of a manager's data behind one trait: the Raft log, whole files, the free space, and aborting the process
//! after a disk failure.
//!
//! A simulation implements the same trait, so simulated crashes test the production code that
//! writes and recovers data.

use std::fmt::Debug;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::disk::{LogStorageFormat, RaftLogStorageBackend};
use super::files;

/// Where a device keeps the Raft log.
#[derive(Debug)]
pub enum LogLocation {
    /// In files, which are created in this format.
    Files(LogStorageFormat),
    /// In a simulated disk.
    Memory(Arc<dyn RaftLogStorageBackend>),
}

/// The storage that holds a manager's directory. All methods block.
pub trait StorageDevice: Send + Sync + Debug + 'static {
    /// Where this device keeps the Raft log. `raft/storage` opens it.
    fn log(&self) -> LogLocation;

    /// Opens a file for durable in-place overwrites at given offsets.
    fn open_slots(&self, path: &Path) -> io::Result<Box<dyn OverwritableFile>>;

    fn open_append(&self, path: &Path) -> io::Result<Box<dyn AppendOnlyFile>>;

    /// Creates a directory and its parents durably, accessible to its owner only; succeeds if it exists.
    fn private_dir(&self, path: &Path) -> io::Result<()>;

    /// The content of a file; `None` if there is no such file.
    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>>;

    /// The content of a file as stored on the device: the file's pages in the page cache are
    /// dropped first.
    fn read_back(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// Replaces a file durably with the output of `write`: the file has either its old content or
    /// the new, never a mixture.
    fn replace(
        &self,
        path: &Path,
        write: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()>;

    /// Removes a file durably; succeeds if it does not exist.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// The files of a directory whose names start with a prefix, in the order of their names.
    fn list(&self, dir: &Path, prefix: &str) -> io::Result<Vec<PathBuf>>;

    /// The length of a file in bytes; `None` if there is no such file.
    fn length(&self, path: &Path) -> Option<u64>;

    /// Reserves disk space with a file whose blocks are allocated. Fails when there is too little space; no file is left then.
    fn reserve_space(&self, path: &Path, bytes: u64) -> io::Result<()>;

    /// Bytes that can still be written to the file system that contains a path.
    fn free_space(&self, path: &Path) -> io::Result<u64>;

    /// Ends the process at once, without an orderly shutdown.
    fn end_process(&self) -> !;
}

/// A file whose parts are overwritten in place, durably.
pub trait OverwritableFile: Send + Sync + Debug {
    /// Writes bytes at a position and makes them durable. A power cut during the write may leave
    /// any mixture of old and new bytes.
    fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()>;
}

/// A file to which data is only appended. After an error, an unknown part of the data may be in the
/// file.
pub trait AppendOnlyFile: Send + Sync + Debug {
    /// Adds bytes at the end.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// Makes the appended data durable.
    fn sync(&mut self) -> io::Result<()>;
}

impl dyn StorageDevice {
    /// Logs a disk failure and ends the process, since nothing that was written after the last successful sync may be
    /// acknowledged.
    pub fn abort_on_failure(&self, what: &str, error: &dyn std::error::Error) -> ! {
        tracing::error!(
            %error,
            "{what}: the disk has failed, so writes are no longer durable; this process exits \
             now. Check the disk, then restart the daemon"
        );
        self.end_process()
    }
}

/// The file system of this machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct FileSystemStorage {
    logs: LogStorageFormat,
}

impl FileSystemStorage {
    /// Creates a device that creates new Raft logs in the given storage format. Existing logs keep their format.
    pub const fn new(logs: LogStorageFormat) -> Self {
        Self { logs }
    }
}

impl StorageDevice for FileSystemStorage {
    fn log(&self) -> LogLocation {
        LogLocation::Files(self.logs)
    }

    fn open_slots(&self, path: &Path) -> io::Result<Box<dyn OverwritableFile>> {
        let file = OpenOptions::new().read(true).write(true).mode(0o600).open(path)?;
        Ok(Box::new(SystemOverwritableFile { file }))
    }

    fn open_append(&self, path: &Path) -> io::Result<Box<dyn AppendOnlyFile>> {
        Ok(Box::new(SystemAppendOnlyFile { file: OpenOptions::new().append(true).open(path)? }))
    }

    fn private_dir(&self, path: &Path) -> io::Result<()> {
        files::private_dir(path)
    }

    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        files::read(path)
    }

    fn read_back(&self, path: &Path) -> io::Result<Vec<u8>> {
        files::read_from_device(path)
    }

    fn replace(
        &self,
        path: &Path,
        write: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        files::replace_with(path, |file| write(file))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        files::remove(path)
    }

    fn list(&self, dir: &Path, prefix: &str) -> io::Result<Vec<PathBuf>> {
        files::list(dir, prefix)
    }

    fn length(&self, path: &Path) -> Option<u64> {
        fs::metadata(path).ok().map(|meta| meta.len())
    }

    fn reserve_space(&self, path: &Path, bytes: u64) -> io::Result<()> {
        files::reserve_space(path, bytes)
    }

    fn free_space(&self, path: &Path) -> io::Result<u64> {
        files::free_space(path)
    }

    #[cfg(not(test))]
    fn end_process(&self) -> ! {
        std::process::abort()
    }

    /// Panics instead of aborting the process, for unit tests. A test that has passed removes its directory while Raft
    /// members still write to it, and an abort would hide the test's result.
    #[cfg(test)]
    fn end_process(&self) -> ! {
        panic!("the process ends here")
    }
}

#[derive(Debug)]
struct SystemAppendOnlyFile {
    file: File,
}

impl AppendOnlyFile for SystemAppendOnlyFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.sync_data()
    }
}

#[derive(Debug)]
struct SystemOverwritableFile {
    file: File,
}

impl OverwritableFile for SystemOverwritableFile {
    fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, at)?;
        self.file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_space_is_allocated() {
        let (dir, device) = (tempfile::tempdir().unwrap(), FileSystemStorage::default());
        let path = dir.path().join("ballast");
        assert_eq!(device.length(&path), None);
        device.reserve_space(&path, 1 << 20).unwrap();
        assert_eq!(device.length(&path), Some(1 << 20));
        let blocks = std::os::unix::fs::MetadataExt::blocks(&fs::metadata(&path).unwrap());
        assert!(blocks * 512 >= 1 << 20);
        device.remove(&path).unwrap();
        assert_eq!(device.length(&path), None);
        assert!(device.free_space(dir.path()).unwrap() > 0);
    }

    #[test]
    fn slots_are_written_in_place() {
        let (dir, device) = (tempfile::tempdir().unwrap(), FileSystemStorage::default());
        let path = dir.path().join("slots");
        assert!(device.open_slots(&path).is_err(), "it must be there");
        device.replace(&path, &mut |out| out.write_all(b"old and new")).unwrap();
        device.open_slots(&path).unwrap().write_at(4, b"AND").unwrap();
        assert_eq!(device.read(&path).unwrap().unwrap(), b"old AND new");
    }
}
