//! Unpacks the layer of a mounted image. The archive is a deployer's input and the agent is root, so every entry is
//! created anew, below real directories of the destination, without special modes, and within fixed limits.
//!
//! The files get the time of unpacking. Web servers derive `ETag` and `Last-Modified` from it, so the fixed time in the
//! archive would make browsers keep an earlier version.

use std::cell::Cell;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{PermissionsExt as _, lchown, symlink};
use std::path::{Component, Path, PathBuf};

use flate2::read::MultiGzDecoder;
use swarm_domain::volume::image_mount::{
    MAX_IMAGE_MOUNT_BYTES, MAX_IMAGE_MOUNT_DEPTH, MAX_IMAGE_MOUNT_ENTRIES,
};
use swarm_runtime::RootUserMapping;
use swarm_wire::node::{VolumeFile, VolumeFileKind};

use swarm_volumes::archive::tar_reader::TarReader;
use swarm_volumes::disk_space::check_free_space;

/// The maximum size of the headers of one entry in bytes, which the reader keeps in memory.
const MAX_HEADER_BYTES: u64 = 64 << 10;
/// The permission bits that an unpacked file may have: no setuid, setgid or sticky bit, and only the owner may write.
const PERMITTED_MODE: u32 = 0o755;

/// Unpacks a tar archive that is compressed with gzip into the new directory `root`. Fails with an error of the kind
/// [`ErrorKind::InvalidData`] if the archive has an unsafe entry or exceeds a limit.
pub(super) fn unpack(layer: impl Read, root: &Path, owner: RootUserMapping) -> io::Result<()> {
    let budget = Cell::new(MAX_HEADER_BYTES);
    let mut archive = TarReader::new(BudgetedReader(MultiGzDecoder::new(layer), &budget));
    let mut destination = UnpackDestination { root, owner, entries: 0, bytes: 0 };
    fs::create_dir(root)?;
    destination.set_metadata(root, PERMITTED_MODE)?;
    while let Some(entry) = archive.next_entry()? {
        budget.set(entry.file.size);
        destination.add(&entry.file, &mut archive)?;
        budget.set(MAX_HEADER_BYTES);
    }
    Ok(())
}

/// A reader that fails once it has returned the number of bytes in its budget.
struct BudgetedReader<'a, R>(R, &'a Cell<u64>);

impl<R: Read> Read for BudgetedReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self(source, budget) = self;
        if budget.get() == 0 {
            return Err(invalid(format!("an entry has over {MAX_HEADER_BYTES} bytes of headers")));
        }
        let count = source.take(budget.get()).read(buffer)?;
        budget.set(budget.get() - count as u64);
        Ok(count)
    }
}

/// The directory that an archive is unpacked into, with the number and size of the entries so far.
struct UnpackDestination<'a> {
    root: &'a Path,
    owner: RootUserMapping,
    entries: usize,
    bytes: u64,
}

impl UnpackDestination<'_> {
    fn add(&mut self, file: &VolumeFile, content: &mut impl Read) -> io::Result<()> {
        self.count(file.size)?;
        let path = self.resolve(&file.path)?;
        let shown = String::from_utf8_lossy(&file.path);
        let is_directory = fs::symlink_metadata(&path).map(|it| it.is_dir());
        match (file.kind(), is_directory) {
            (VolumeFileKind::Directory, Ok(true)) => self.set_metadata(&path, file.mode),
            (_, Ok(_)) => Err(invalid(format!("the archive contains {shown:?} twice"))),
            (VolumeFileKind::Directory, _) => {
                fs::create_dir(&path)?;
                self.set_metadata(&path, file.mode)
            }
            (VolumeFileKind::Regular, _) => {
                io::copy(content, &mut File::create_new(&path)?)?;
                self.set_metadata(&path, file.mode)
            }
            (VolumeFileKind::Symlink, _) => symlink(OsStr::from_bytes(&file.target), &path),
            // The link is made to the entry itself, even if that entry is a symbolic link.
            (VolumeFileKind::Link, _) => fs::hard_link(self.resolve(&file.target)?, &path),
            _ => Err(invalid(format!("{shown:?} is a device or a named pipe"))),
        }
    }

    /// Counts one more entry against the limits and the free disk space.
    fn count(&mut self, size: u64) -> io::Result<()> {
        self.entries += 1;
        self.bytes = self.bytes.saturating_add(size);
        if self.entries > MAX_IMAGE_MOUNT_ENTRIES || self.bytes > MAX_IMAGE_MOUNT_BYTES {
            return Err(invalid(format!(
                "the image has more than {MAX_IMAGE_MOUNT_ENTRIES} files or {} MiB",
                MAX_IMAGE_MOUNT_BYTES >> 20
            )));
        }
        check_free_space(self.root, size).map_err(|_| {
            io::Error::new(ErrorKind::StorageFull, "the node's disk is nearly full: free up space")
        })
    }

    /// Returns the path of an entry below the root, after creating its missing parents. No parent is a symbolic link.
    fn resolve(&mut self, name: &[u8]) -> io::Result<PathBuf> {
        let name = Path::new(OsStr::from_bytes(name));
        let refuse =
            |reason: &str| invalid(format!("the path {:?} {reason}", name.to_string_lossy()));
        if name.components().count() > MAX_IMAGE_MOUNT_DEPTH {
            return Err(refuse("has too many components"));
        }
        let mut path = self.root.to_owned();
        for component in name.components() {
            let Component::Normal(component) = component else {
                return Err(refuse("is absolute or contains '..'"));
            };
            match fs::symlink_metadata(&path) {
                Ok(parent) if parent.is_dir() => {}
                Ok(_) => return Err(refuse("is below a symbolic link or a file")),
                Err(_) => {
                    self.count(0)?;
                    fs::create_dir(&path)?;
                    self.set_metadata(&path, PERMITTED_MODE)?;
                }
            }
            path.push(component);
        }
        Ok(path)
    }

    /// Gives a regular file or a directory its mode, and the root user of containers as its owner.
    fn set_metadata(&self, path: &Path, mode: u32) -> io::Result<()> {
        if self.owner != RootUserMapping::default() {
            lchown(path, Some(self.owner.uid), Some(self.owner.gid))?;
        }
        fs::set_permissions(path, Permissions::from_mode(mode & PERMITTED_MODE))
    }
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}
