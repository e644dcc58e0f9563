//! Files that survive a power cut: a file has either its old content or the new, never a mixture.
//!
//! All functions block; callers that must not block use `Scope::blocking`. Logs are written by
//! `disk`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use swarm_domain::collections::DynSort as _;

/// Replaces a file: writes a new file beside the old one, syncs and renames it, and syncs the
/// directory. Only the owner may read the file. The old content is untouched unless the last step, the sync of the directory,
/// fails.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    replace_with(path, |file| file.write_all(content))
}

/// As [`replace`], with content that a function writes.
pub fn replace_with(
    path: &Path,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let temporary = temporary_path(path)?;
    // A temporary file left by a crash may be a link or have other permissions, so it is never
    // reused.
    remove(&temporary)?;
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    write(&mut file)?;
    file.sync_all()?;
    drop(file);
    fs::rename(&temporary, path)?;
    sync_parent(path)
}

/// Whether this process has run out of files or memory, so that an error says nothing about the file or peer that it was opening.
pub fn is_local_shortage(error: &io::Error) -> bool {
    let code = error.raw_os_error().map(Errno::from_raw);
    matches!(code, Some(Errno::EMFILE | Errno::ENFILE | Errno::ENOBUFS | Errno::ENOMEM))
}

/// The content of a file; `None` if there is no such file.
pub fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Ok(content) => Ok(Some(content)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The content of a file as stored on the device: the file's pages in the page cache are dropped
/// first.
pub fn read_from_device(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    drop_cache(&file);
    let mut content = Vec::new();
    io::Read::read_to_end(&mut file, &mut content)?;
    Ok(content)
}

/// Writes another process's unsynced changes of a file to the device and drops the file's page
/// cache, which may hold changes that the device lost in a failed sync.
pub fn sync_and_drop_cache(file: &File) -> io::Result<()> {
    file.sync_data()?;
    drop_cache(file);
    Ok(())
}

fn drop_cache(file: &File) {
    drop_cached_range(file, 0..0);
}

/// Drops a byte range of a file from the page cache, so that the next read comes from the device. Changes that are not on
/// the device yet stay in the cache. An empty range means the whole file.
pub fn drop_cached_range(file: &File, part: std::ops::Range<u64>) {
    use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
    let number = |it: u64| i64::try_from(it).unwrap_or(i64::MAX);
    let (start, length) = (number(part.start), number(part.end.saturating_sub(part.start)));
    let advice = PosixFadviseAdvice::POSIX_FADV_DONTNEED;
    // The call is only advice: on file systems that ignore it, the file is read from the cache.
    if let Err(error) = posix_fadvise(file, start, length, advice) {
        tracing::debug!(%error, "cannot drop a file from the page cache");
    }
}

/// Removes a file; succeeds if it does not exist.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Ok(()) => sync_parent(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Removes a directory recursively; succeeds if it does not exist.
pub fn remove_dir(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Ok(()) => sync_parent(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Creates a directory and its parents durably, accessible to its owner only; succeeds if it exists.
pub fn private_dir(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o700))?;
    sync_dir(path)?;
    sync_parent(path)
}

/// The files of a directory whose names start with a prefix, in the order of their names.
pub fn list(dir: &Path, prefix: &str) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(prefix) {
            found.push(entry.path());
        }
    }
    found.dyn_sort();
    Ok(found)
}

/// Makes the names of the files in a directory durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Bytes that an unprivileged process can still write to the file system that contains a path.
pub fn free_space(path: &Path) -> io::Result<u64> {
    let stats = nix::sys::statvfs::statvfs(path)?;
    Ok(stats.blocks_available().saturating_mul(stats.fragment_size()))
}

/// Reserves disk space with a file whose blocks are allocated. Fails when there is too little space; no file is left then.
pub fn reserve_space(path: &Path, bytes: u64) -> io::Result<()> {
    let file =
        OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    let length = i64::try_from(bytes).unwrap_or(i64::MAX);
    let mode = nix::fcntl::FallocateFlags::empty();
    nix::fcntl::fallocate(&file, mode, 0, length).map_err(|error| {
        drop(fs::remove_file(path));
        io::Error::from(error)
    })
}

fn temporary_path(path: &Path) -> io::Result<PathBuf> {
    let mut name = path
        .file_name()
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the path has no file name"))?
        .to_os_string();
    name.push(".tmp");
    Ok(path.with_file_name(name))
}

fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => sync_dir(parent),
        Some(_) | None => sync_dir(Path::new(".")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_and_files_are_private() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("a/b");
        private_dir(&dir).unwrap();
        assert_eq!(fs::metadata(&dir).unwrap().permissions().mode() & 0o777, 0o700);
        let path = dir.join("key");
        fs::write(dir.join("key.tmp"), "left by a crash").unwrap();
        replace(&path, b"one").unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1, "no draft is left");
    }

    #[test]
    fn replacing_leaves_no_trace_of_the_old_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        assert_eq!(read(&path).unwrap(), None);
        replace(&path, b"a longer content").unwrap();
        replace(&path, b"new").unwrap();
        assert_eq!(read(&path).unwrap(), Some(b"new".to_vec()));
        assert_eq!(read_from_device(&path).unwrap(), b"new");
        assert_eq!(list(dir.path(), "key").unwrap(), std::slice::from_ref(&path));
        remove(&path).unwrap();
        remove(&path).unwrap();
        assert_eq!(read(&path).unwrap(), None);
    }

    #[test]
    fn a_failed_write_keeps_the_old_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        replace(&path, b"old").unwrap();
        let failed = replace_with(&path, |file| {
            file.write_all(b"half")?;
            Err(io::Error::other("no"))
        });
        assert!(failed.is_err());
        assert_eq!(read(&path).unwrap(), Some(b"old".to_vec()));
    }
}
