//! The agent's own bind mount of a volume that a managed plugin has published. All functions block.
//!
//! The engine unmounts everything in a plugin's directory when it stops the plugin, which leaves an empty directory in place of
//! each volume. So containers never mount that path, but this bind mount, which the engine does not touch.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use rustix::fs::{Mode, OFlags};

use crate::mounts::subpaths;

/// Mounts a published volume at `target`. Fails if `published` is only a directory, or its file system is disconnected.
pub(super) fn create(published: &Path, target: &Path) -> io::Result<()> {
    let (parent, name) =
        published.parent().zip(published.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    // What is checked and mounted is the descriptor, because the engine can unmount the path at any time.
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let parent = File::open(parent)?;
    let source = File::from(rustix::fs::openat(&parent, name, flags, Mode::empty())?);
    if mount_id(&source)? == mount_id(&parent)? {
        return Err(io::Error::other(format!("nothing is mounted at {}", published.display())));
    }
    subpaths::bind(&source, target)
}

/// The device number would not tell a bind mount from the directory that it covers.
fn mount_id(file: &File) -> io::Result<Option<String>> {
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd()))?;
    Ok(info.lines().find_map(|it| it.strip_prefix("mnt_id:")).map(str::to_owned))
}

/// Unmounts and removes `target`. It fails while the mount is in use, since the volume must not be detached then.
pub(super) fn remove(target: &Path) -> io::Result<()> {
    loop {
        match umount2(target, MntFlags::UMOUNT_NOFOLLOW) {
            Ok(()) => {}
            Err(Errno::ENOENT) => return Ok(()),
            Err(Errno::EINVAL) => return fs::remove_dir(target),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Whether `target` is a FUSE mount whose server has ended, as it does with its plugin. Other file systems are not asked,
/// because they hang while their storage is unreachable.
pub(super) fn is_disconnected(target: &Path) -> bool {
    let entry = format!(" {} fuse", target.display());
    fs::read("/proc/self/mounts").is_ok_and(|it| String::from_utf8_lossy(&it).contains(&entry))
        && rustix::fs::statfs(target).is_err_and(|it| it == rustix::io::Errno::NOTCONN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_without_a_mount_is_not_taken_for_a_volume() {
        let dir = tempfile::tempdir().unwrap();
        let (published, target) = (dir.path().join("published"), dir.path().join("target"));
        fs::create_dir(&published).unwrap();
        let error = create(&published, &target).unwrap_err();
        assert!(error.to_string().starts_with("nothing is mounted"), "{error}");
        assert!(!target.exists());
    }
}
