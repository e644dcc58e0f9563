//! Mounts files and directories inside volumes at mount points on the host, as the kubelet does for `subPath`.
//!
//! Running containers can change a volume at any moment. So the path is opened one component at a time, without letting
//! the kernel follow symbolic links, and the open file is mounted rather than its name. All functions block.

use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, open, openat, readlinkat};
use nix::mount::{MntFlags, MsFlags, umount2};
use nix::sys::stat::{Mode, mkdirat};
use swarm_domain::volume::subpath::MissingSubpathPolicy;
use swarm_runtime::EngineVolume;
use swarm_runtime::spec::SubpathMount;

/// The maximum number of symbolic links in one path, as in Linux.
const MAX_SYMBOLIC_LINKS: usize = 40;
/// The values of the `local` volume driver's `type` option (network shares and tmpfs) for which the volume's host
/// directory is always a mount point of a separate file system.
const SEPARATE_FILE_SYSTEMS: [&str; 4] = ["cifs", "nfs", "nfs4", "tmpfs"];

/// Opens a path inside the directory `root`. Symbolic links are followed only while they are relative and stay inside.
/// Missing directories that are created get the owner and mode of `root`.
pub(crate) fn open_beneath(
    root: &Path,
    subpath: &str,
    if_missing: MissingSubpathPolicy,
) -> io::Result<File> {
    let root = File::from(open(
        root,
        OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC,
        Mode::empty(),
    )?);
    let root_metadata = root.metadata()?;
    let (mut opened, mut remaining) =
        (Vec::<File>::new(), reversed_components(Path::new(subpath))?);
    let mut links = 0;
    while let Some(name) = remaining.pop() {
        if name == ".." {
            opened.pop().ok_or_else(leaves_volume)?;
            continue;
        }
        let parent = opened.last().unwrap_or(&root);
        let entry = match (open_entry(parent, &name), if_missing) {
            (Err(Errno::ENOENT), MissingSubpathPolicy::Create) => {
                create_directory(parent, &name, &root_metadata)?
            }
            (entry, _) => entry?,
        };
        if !entry.metadata()?.is_symlink() {
            opened.push(entry);
            continue;
        }
        links += 1;
        if links > MAX_SYMBOLIC_LINKS {
            return Err(Errno::ELOOP.into());
        }
        remaining.extend(reversed_components(Path::new(&readlinkat(&entry, "")?))?);
    }
    Ok(opened.pop().unwrap_or(root))
}

fn leaves_volume() -> io::Error {
    io::Error::other("a symbolic link is absolute or leads out of the volume: replace the link")
}

/// The components of a relative path, the last one first.
fn reversed_components(path: &Path) -> io::Result<Vec<OsString>> {
    if path.is_absolute() {
        return Err(leaves_volume());
    }
    let components = path.components().rev().filter(|it| *it != Component::CurDir);
    Ok(components.map(|it| it.as_os_str().to_owned()).collect())
}

/// Opens an entry of a directory; for a symbolic link, the link itself.
fn open_entry(directory: &File, name: &OsString) -> nix::Result<File> {
    let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    openat(directory, name.as_os_str(), flags, Mode::empty()).map(File::from)
}

/// Creates and opens a directory with the given owner and mode.
fn create_directory(parent: &File, name: &OsString, like: &Metadata) -> io::Result<File> {
    match mkdirat(parent, name.as_os_str(), Mode::S_IRWXU) {
        // Another task has created the directory meanwhile.
        Err(Errno::EEXIST) => return Ok(open_entry(parent, name)?),
        created => created?,
    }
    let entry = open_entry(parent, name)?;
    if entry.metadata()?.is_dir() {
        // An NFS server with `root_squash` refuses the change of the owner, but not that of the mode.
        std::os::unix::fs::chown(descriptor_path(&entry), Some(like.uid()), Some(like.gid())).ok();
        fs::set_permissions(descriptor_path(&entry), like.permissions())?;
    }
    Ok(entry)
}

/// A path that refers to an open file, whatever has happened to the file's name.
fn descriptor_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Mounts a subpath at its mount point, in place of an earlier mount. The engine must have mounted the volume.
pub(crate) fn mount(wanted: &SubpathMount, volume: &EngineVolume) -> io::Result<()> {
    check_mounted(volume)?;
    let source = open_beneath(&volume.mountpoint, &wanted.subpath, wanted.if_missing)?;
    bind(&source, &wanted.mount_point)
}

/// Mounts an open file or directory at a mount point, in place of an earlier mount.
pub(crate) fn bind(source: &File, mount_point: &Path) -> io::Result<()> {
    // The mount point was created as a directory, but a file needs a file as its mount point.
    remove_mount_point(mount_point)?;
    if source.metadata()?.is_dir() {
        fs::create_dir(mount_point)?;
    } else {
        File::create_new(mount_point)?;
    }
    let (source_path, none) = (descriptor_path(source), None::<&str>);
    Ok(nix::mount::mount(Some(&source_path), mount_point, none, MsFlags::MS_BIND, none)?)
}

/// Fails if a network share or tmpfs that the engine has mounted for a volume is not visible to this process. Otherwise
/// data would be written to the host directory underneath the mount point.
fn check_mounted(volume: &EngineVolume) -> io::Result<()> {
    let kind = volume.options.get("type").map(String::as_str).unwrap_or_default();
    let device = |path: &Path| fs::metadata(path).map(|it| it.dev());
    if let Some(parent) =
        volume.mountpoint.parent().filter(|_| SEPARATE_FILE_SYSTEMS.contains(&kind))
        && device(parent)? == device(&volume.mountpoint)?
    {
        return Err(io::Error::other(
            "the volume is not mounted on the host: run the engine in the host's mount namespace",
        ));
    }
    Ok(())
}

/// Unmounts and removes all mount points in the directory of a task, and the directory; succeeds if it does not exist.
pub(crate) fn release(task_directory: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(task_directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        remove_mount_point(&entry?.path())?;
    }
    fs::remove_dir(task_directory)
}

/// Unmounts and removes a mount point. The removal is never recursive, so it cannot reach the data of a volume.
fn remove_mount_point(path: &Path) -> io::Result<()> {
    while umount2(path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW).is_ok() {}
    match fs::remove_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn missing_directories_are_created_with_the_mode_of_the_volume_only_on_request() {
        let volume = tempfile::tempdir().unwrap();
        fs::set_permissions(volume.path(), fs::Permissions::from_mode(0o2777)).unwrap();
        let error = open_beneath(volume.path(), "a/b", MissingSubpathPolicy::Fail).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
        open_beneath(volume.path(), "./a/b/", MissingSubpathPolicy::Create).unwrap();
        for created in ["a", "a/b"] {
            assert_eq!(fs::metadata(volume.path().join(created)).unwrap().mode() & 0o7777, 0o2777);
        }
    }

    #[test]
    fn symbolic_links_are_followed_only_inside_the_volume() {
        let host = tempfile::tempdir().unwrap();
        let (volume, outside) = (host.path().join("volume"), host.path().join("outside"));
        fs::create_dir_all(volume.join("a")).unwrap();
        fs::create_dir(&outside).unwrap();
        fs::write(volume.join("file"), "").unwrap();
        symlink("../file", volume.join("a/inside")).unwrap();
        symlink("../../outside", volume.join("a/relative")).unwrap();
        symlink(&outside, volume.join("absolute")).unwrap();
        symlink("loop", volume.join("loop")).unwrap();
        let open = |subpath| open_beneath(&volume, subpath, MissingSubpathPolicy::Create);
        let inode = fs::metadata(volume.join("file")).unwrap().ino();
        assert_eq!(open("a/inside").unwrap().metadata().unwrap().ino(), inode);
        for wrong in ["a/relative", "a/relative/new", "absolute/new", "../outside", "/a"] {
            assert!(open(wrong).unwrap_err().to_string().contains("out of the volume"), "{wrong}");
        }
        assert_eq!(open("loop").unwrap_err().raw_os_error(), Some(nix::libc::ELOOP));
        assert_eq!(fs::read_dir(outside).unwrap().count(), 0);
    }

    #[test]
    fn releasing_mount_points_never_deletes_their_content() {
        let task = tempfile::tempdir().unwrap();
        fs::create_dir(task.path().join("0-")).unwrap();
        fs::write(task.path().join("0-/rows"), "").unwrap();
        assert!(release(task.path()).is_err());
        assert!(task.path().join("0-/rows").exists());
    }
}
