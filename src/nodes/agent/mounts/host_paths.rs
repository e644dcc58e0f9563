//! Checks the type of the source of a bind mount, and creates a missing one on request. All functions block.
//!
//! A new path is owned by root, with mode 0755 for a directory and 0644 for a file. Creating it writes to the host. So a
//! read-only mount may do that only outside system directories, if the cluster's policy permits mounts of every path, and if the
//! node's own policy permits writing there.

use std::fs::{self, File, FileType, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::Path;

use swarm_domain::volume::host_path::HostPathType;
use swarm_domain::volume::subpath::MissingSubpathPolicy;
use swarm_runtime::spec::HostPathMount;

use super::subpaths::open_beneath;

/// Creates the missing host directories or file of a bind mount's source, if the mount's options request that, and then
/// validates the source.
pub(crate) fn create(mount: &HostPathMount) -> Result<(), String> {
    let root = Path::new(&mount.root);
    let created = match mount.kind {
        _ if root.exists() => Ok(()),
        Some(HostPathType::DirectoryOrCreate) => create_directories(root),
        Some(HostPathType::FileOrCreate) => create_file(root),
        None if mount.creates_mountpoint => create_directories(root),
        _ => Ok(()),
    };
    created.map_err(|error| format!("cannot create the host path {}: {error}", mount.root))?;
    check(mount, MissingSubpathPolicy::Create)
}

/// Checks that the source of a bind mount has the required type, and that its subpath stays inside its directory.
pub(crate) fn check(mount: &HostPathMount, if_missing: MissingSubpathPolicy) -> Result<(), String> {
    let HostPathMount { root, subpath, .. } = mount;
    let found = fs::metadata(root).map_err(|error| {
        format!("cannot mount the host path {root}: {error}: create it, or constrain the service to nodes that have it")
    })?;
    if let Some(expected) = mount.kind.and_then(|kind| mismatch(kind, found.file_type())) {
        return Err(format!(
            "the host path {root} is not {expected}: correct the path or its type"
        ));
    }
    if subpath.is_empty() {
        return Ok(());
    }
    let opened = open_beneath(Path::new(root), subpath, if_missing);
    opened
        .map(drop)
        .map_err(|error| format!("cannot mount the subpath {subpath} of {root}: {error}"))
}

/// If a bind mount's source is not of the file type that the mount requires (such as a directory), returns the name of
/// the required type for an error message.
fn mismatch(kind: HostPathType, found: FileType) -> Option<&'static str> {
    let (matches, expected) = match kind {
        HostPathType::Directory | HostPathType::DirectoryOrCreate => {
            (found.is_dir(), "a directory")
        }
        HostPathType::File | HostPathType::FileOrCreate => (found.is_file(), "a regular file"),
        HostPathType::Socket => (found.is_socket(), "a socket"),
        HostPathType::CharDevice => (found.is_char_device(), "a character device"),
        HostPathType::BlockDevice => (found.is_block_device(), "a block device"),
    };
    (!matches).then_some(expected)
}

/// Creates a directory and its parents with mode 0755, which the daemon's umask would restrict.
fn create_directories(path: &Path) -> io::Result<()> {
    if let Some(parent) = path.parent().filter(|parent| !parent.exists()) {
        create_directories(parent)?;
    }
    match fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created.and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o755))),
    }
}

/// Creates an empty file with mode 0644.
fn create_file(path: &Path) -> io::Result<()> {
    match File::create_new(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created?.set_permissions(Permissions::from_mode(0o644)),
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::admission::MountAccess;

    use super::*;

    fn mount(root: &Path, kind: HostPathType) -> HostPathMount {
        let root = root.to_str().unwrap().to_owned();
        HostPathMount {
            source: root.clone(),
            root,
            subpath: String::new(),
            kind: Some(kind),
            creates_mountpoint: false,
            access: MountAccess::Write,
        }
    }

    #[test]
    fn only_the_or_create_types_create_a_path_and_all_types_are_checked() {
        let host = tempfile::tempdir().unwrap();
        let create = |name: &str, kind| create(&mount(&host.path().join(name), kind));
        let mode = |name: &str| fs::metadata(host.path().join(name)).unwrap().permissions().mode();
        assert!(create("a/b", HostPathType::Directory).unwrap_err().contains("No such file"));
        assert!(
            create("a/file", HostPathType::FileOrCreate).unwrap_err().contains("cannot create")
        );
        create("a/b", HostPathType::DirectoryOrCreate).unwrap();
        create("a/file", HostPathType::FileOrCreate).unwrap();
        assert_eq!([mode("a"), mode("a/b"), mode("a/file")], [0o40_755, 0o40_755, 0o100_644]);
        let _socket = std::os::unix::net::UnixListener::bind(host.path().join("socket")).unwrap();
        create("socket", HostPathType::Socket).unwrap();
        for (name, kind, expected) in [
            ("a/file", HostPathType::DirectoryOrCreate, "a directory"),
            ("a", HostPathType::File, "a regular file"),
            ("a", HostPathType::Socket, "a socket"),
            ("socket", HostPathType::CharDevice, "a character device"),
            ("socket", HostPathType::BlockDevice, "a block device"),
        ] {
            assert!(create(name, kind).unwrap_err().contains(&format!("is not {expected}")));
        }
    }

    #[test]
    fn a_subpath_is_created_but_does_not_leave_the_host_path() {
        let host = tempfile::tempdir().unwrap();
        let root = host.path().join("root");
        let below = |subpath: &str| HostPathMount {
            subpath: subpath.to_owned(),
            ..mount(&root, HostPathType::DirectoryOrCreate)
        };
        create(&below("logs")).unwrap();
        assert!(root.join("logs").is_dir());
        std::os::unix::fs::symlink("..", root.join("up")).unwrap();
        assert!(create(&below("up")).unwrap_err().contains("out of the volume"));
    }
}
