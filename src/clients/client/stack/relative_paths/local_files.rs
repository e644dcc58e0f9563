//! Describes and lists the client's files at a relative path. Symbolic links below the path are never followed.

use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use swarm_domain::collections::DynSort as _;
use swarm_domain::secret::MAX_CONFIG_BYTES;
use swarm_domain::volume::image_mount::{
    MAX_IMAGE_MOUNT_BYTES, MAX_IMAGE_MOUNT_DEPTH, MAX_IMAGE_MOUNT_ENTRIES,
};

use super::conversion::PathContent;
use crate::os;

/// The names that are never uploaded. A repository's metadata may hold credentials, and changes with every fetch.
const EXCLUDED_NAMES: [&str; 2] = [".git", ".DS_Store"];
/// The names of the files that keep an otherwise empty directory in a repository.
const PLACEHOLDER_NAMES: [&str; 3] = [".gitignore", ".gitkeep", ".keep"];
/// The end of the first line of a private key in PEM format.
const PRIVATE_KEY_MARKER: &[u8] = b"PRIVATE KEY-----";

/// One file, directory or symbolic link of an upload.
#[derive(Clone, Debug)]
pub(super) struct UploadEntry {
    /// The path in the image, with `/` between its components.
    pub(super) name: String,
    /// The path on this machine.
    pub(super) local: PathBuf,
    pub(super) kind: UploadEntryKind,
    /// The permission bits in the container.
    pub(super) mode: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum UploadEntryKind {
    Directory,
    File { size: u64 },
    SymbolicLink { target: PathBuf },
}

/// What the permission bits of local files say.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum FileModeOrigin {
    /// A user has set the bits, so a file that only its owner may read is meant to be private.
    #[default]
    User,
    /// Git has set the bits. It records only whether a file is executable, and takes the rest from the umask.
    Checkout,
}

/// The content of an image that is made from local files.
#[derive(Clone, Debug, Default)]
pub(super) struct UploadListing {
    /// The entries in the order of their names, each directory before its content.
    pub(super) entries: Vec<UploadEntry>,
    pub(super) bytes: u64,
    /// The names of the sockets, named pipes and devices, which are left out.
    pub(super) skipped: Vec<String>,
    modes: FileModeOrigin,
}

/// Checks that a path, with its symbolic links resolved, is inside a repository's checkout.
pub(super) fn check_inside(checkout: &Path, path: &Path) -> anyhow::Result<()> {
    let existing = path.ancestors().find(|it| it.symlink_metadata().is_ok());
    let resolved = existing.and_then(|it| it.canonicalize().ok());
    let checkout = checkout.canonicalize().context("cannot read the checkout")?;
    let inside = resolved.as_deref().and_then(|it| it.strip_prefix(&checkout).ok());
    ensure!(
        inside.is_some_and(|it| !it.starts_with(".git")),
        "the path leads out of the repository's files: use a path inside the repository"
    );
    Ok(())
}

/// Returns what is at a path. If the path itself is a symbolic link, it is followed, as for a bind mount.
pub(super) fn describe(path: &Path, modes: FileModeOrigin) -> io::Result<PathContent> {
    let metadata = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(PathContent::Missing),
        metadata => metadata?,
    };
    if metadata.is_dir() {
        let is_empty = has_no_files(path, MAX_IMAGE_MOUNT_DEPTH);
        return Ok(if is_empty { PathContent::EmptyDirectory } else { PathContent::Directory });
    }
    if !metadata.is_file() {
        return Ok(PathContent::SpecialFile);
    }
    let start = read_start(path, MAX_CONFIG_BYTES)?;
    let is_confidential = is_owner_only(container_mode(path, &metadata, modes)?)
        || is_env_file(path)
        || start.windows(PRIVATE_KEY_MARKER.len()).any(|it| it == PRIVATE_KEY_MARKER);
    Ok(PathContent::File { size: metadata.len(), is_confidential })
}

/// Whether a directory has only placeholders and directories without files. One that cannot be read may have files.
fn has_no_files(directory: &Path, depth: usize) -> bool {
    let is_empty = |entry: fs::DirEntry| {
        let mut ignored = PLACEHOLDER_NAMES.iter().chain(&EXCLUDED_NAMES);
        ignored.any(|name| entry.file_name() == **name)
            || entry.file_type().is_ok_and(|it| it.is_dir())
                && has_no_files(&entry.path(), depth - 1)
    };
    depth > 0 && fs::read_dir(directory).is_ok_and(|mut all| all.all(|it| it.is_ok_and(is_empty)))
}

/// Reads a file up to a number of bytes.
pub(super) fn read_start(path: &Path, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(limit as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Whether a file has the usual name of a file with environment variables, such as `.env` or `production.env`.
fn is_env_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name == ".env" || name.starts_with(".env.") || path.extension().is_some_and(|it| it == "env")
}

/// Whether only the owner may read a file with these permission bits.
pub(super) const fn is_owner_only(mode: u32) -> bool {
    mode & 0o044 == 0
}

/// Returns the permission bits that a file or directory gets in containers. They record only whether the file is
/// executable and whether it is private to its owner, so that they are the same on most machines. On a system without
/// such bits, scripts are executable.
pub(super) fn container_mode(
    path: &Path,
    metadata: &Metadata,
    modes: FileModeOrigin,
) -> io::Result<u32> {
    let bits = match os::permission_bits(metadata) {
        Some(bits) => bits,
        None if metadata.is_dir() || read_start(path, 2)? == b"#!" => 0o755,
        None => 0o644,
    };
    let mode = if metadata.is_dir() || bits & 0o100 != 0 { 0o755 } else { 0o644 };
    Ok(if modes == FileModeOrigin::User && is_owner_only(bits) { mode & 0o700 } else { mode })
}

impl UploadListing {
    pub(super) fn of_file(path: &Path, name: &str, modes: FileModeOrigin) -> anyhow::Result<Self> {
        let mut listing = Self { modes, ..Self::default() };
        listing.add(name.to_owned(), path, &fs::metadata(path)?)?;
        Ok(listing)
    }

    /// Lists the content of a directory, and stops as soon as the content exceeds a limit.
    pub(super) fn of_directory(path: &Path, modes: FileModeOrigin) -> anyhow::Result<Self> {
        let mut listing = Self { modes, ..Self::default() };
        listing.add_children(path, "")?;
        Ok(listing)
    }

    /// Adds an empty directory with its parents, unless the listing has them. A container cannot create the mount point
    /// of another mount inside a read-only mount.
    pub(super) fn add_mount_point(&mut self, name: &str) {
        let ends = name.match_indices('/').map(|(index, _)| index).chain([name.len()]);
        for name in ends.map(|end| &name[..end]) {
            let order = |it: &UploadEntry| it.name.split('/').cmp(name.split('/'));
            match self.entries.binary_search_by(order) {
                Ok(index) if self.entries[index].kind == UploadEntryKind::Directory => {}
                Ok(_) => return,
                Err(index) => {
                    let (name, kind) = (name.to_owned(), UploadEntryKind::Directory);
                    self.entries.insert(
                        index,
                        UploadEntry { name, local: PathBuf::new(), kind, mode: 0o755 },
                    );
                }
            }
        }
    }

    fn add_children(&mut self, directory: &Path, prefix: &str) -> anyhow::Result<()> {
        let unreadable = || format!("cannot read {}", directory.display());
        let children = fs::read_dir(directory).with_context(unreadable)?;
        let children = children.take(MAX_IMAGE_MOUNT_ENTRIES + EXCLUDED_NAMES.len() + 1);
        let names: io::Result<Vec<_>> = children.map(|it| Ok(it?.file_name())).collect();
        let mut names = names.with_context(unreadable)?;
        names.dyn_sort();
        for name in names {
            let local = directory.join(&name);
            let Some(name) = name.to_str() else {
                bail!("the name of {} is not valid UTF-8: rename the file", local.display());
            };
            if !EXCLUDED_NAMES.contains(&name) {
                let metadata = local.symlink_metadata().with_context(unreadable)?;
                self.add(format!("{prefix}{name}"), &local, &metadata)?;
            }
        }
        Ok(())
    }

    fn add(&mut self, name: String, local: &Path, metadata: &Metadata) -> anyhow::Result<()> {
        let (kind, mode) = if metadata.is_symlink() {
            (UploadEntryKind::SymbolicLink { target: fs::read_link(local)? }, 0o777)
        } else if metadata.is_dir() {
            (UploadEntryKind::Directory, container_mode(local, metadata, self.modes)?)
        } else if metadata.is_file() {
            self.bytes = self.bytes.saturating_add(metadata.len());
            (
                UploadEntryKind::File { size: metadata.len() },
                container_mode(local, metadata, self.modes)?,
            )
        } else {
            self.skipped.push(name);
            return Ok(());
        };
        ensure!(
            self.entries.len() + self.skipped.len() < MAX_IMAGE_MOUNT_ENTRIES
                && self.bytes <= MAX_IMAGE_MOUNT_BYTES
                && name.split('/').count() <= MAX_IMAGE_MOUNT_DEPTH,
            "an upload may have at most {} MiB in {MAX_IMAGE_MOUNT_ENTRIES} files and \
             {MAX_IMAGE_MOUNT_DEPTH} levels of directories: mount a smaller directory, or copy the \
             files into the service's image",
            MAX_IMAGE_MOUNT_BYTES >> 20
        );
        self.entries.push(UploadEntry { name: name.clone(), local: local.to_owned(), kind, mode });
        if metadata.is_dir() { self.add_children(local, &format!("{name}/")) } else { Ok(()) }
    }

    /// Returns the names of the entries that only root may read in a container.
    pub(super) fn owner_only(&self) -> Vec<&str> {
        self.entries.iter().filter(|it| is_owner_only(it.mode)).map(|it| it.name.as_str()).collect()
    }

    /// Returns the names of the files that look like files with environment variables, and that every user may read.
    pub(super) fn readable_env_files(&self) -> Vec<&str> {
        let files =
            self.entries.iter().filter(|it| matches!(it.kind, UploadEntryKind::File { .. }));
        let readable = files.filter(|it| is_env_file(&it.local) && !is_owner_only(it.mode));
        readable.map(|it| it.name.as_str()).collect()
    }
}
