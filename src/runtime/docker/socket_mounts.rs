//! Gives running containers the new file of a socket that they mount. A bind mount keeps the file that it was made with, and a
//! server creates a new one when it restarts, unless systemd holds its socket.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use bollard::models::ContainerSummary;
use nix::mount::{MntFlags, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use rustix::fs::CWD;
use rustix::mount::{
    MountFlags, MoveMountFlags, OpenTreeFlags, mount_remount, move_mount, open_tree,
};

use super::{DockerRuntime, is_process_of};

impl DockerRuntime {
    pub(super) async fn remount_socket(&self, socket: &Path, running: &[ContainerSummary]) {
        for container in running {
            for mount in container.mounts.iter().flatten() {
                let (Some(id), Some(source), Some(target)) =
                    (container.id.clone(), &mount.source, &mount.destination)
                else {
                    continue;
                };
                // Other paths are not resolved, because their file server may hang.
                if Path::new(source).file_name() != socket.file_name() {
                    continue;
                }
                let state = self.inspect_raw(&id).await.ok().and_then(|it| it.state);
                let Some(pid) = state.and_then(|it| it.pid) else { continue };
                let mount = SocketMount {
                    pid,
                    container: id.clone(),
                    source: source.into(),
                    target: target.into(),
                    is_read_only: mount.rw == Some(false),
                };
                let current = socket.to_owned();
                match self.scope.blocking(move || mount.renew(&current)).await {
                    Some(Ok(true)) => {
                        tracing::info!(id, source, "mounted a new socket in a container")
                    }
                    Some(Err(error)) => {
                        tracing::warn!(id, source, %error, "cannot mount a new socket in a container: restart the container");
                    }
                    Some(Ok(false)) | None => {}
                }
            }
        }
    }
}

/// A bind mount of a running container.
struct SocketMount {
    pid: i64,
    container: String,
    source: PathBuf,
    target: PathBuf,
    is_read_only: bool,
}

fn identity(path: &Path) -> io::Result<(u64, u64)> {
    path.metadata().map(|it| (it.dev(), it.ino()))
}

impl SocketMount {
    /// Mounts the source again if it is the socket, and the container has an earlier one. Returns whether it did.
    fn renew(&self, socket: &Path) -> io::Result<bool> {
        let current = identity(socket)?;
        if identity(&self.source)? != current {
            return Ok(false);
        }
        // The check follows the opening, because process IDs are reused.
        let namespace = File::open(format!("/proc/{}/ns/mnt", self.pid))?;
        if !is_process_of(self.pid, &self.container) {
            return Ok(false);
        }
        let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
        let mount = open_tree(CWD, &self.source, flags)?;
        let inside = || {
            unshare(CloneFlags::CLONE_FS)?;
            setns(&namespace, CloneFlags::CLONE_NEWNS)?;
            if identity(&self.target)? == current {
                return Ok(false);
            }
            // Nothing can be mounted on top of a deleted file.
            umount2(&self.target, MntFlags::MNT_DETACH)?;
            let flags =
                MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_SYMLINKS;
            move_mount(&mount, "", CWD, &self.target, flags)?;
            if self.is_read_only {
                mount_remount(&self.target, MountFlags::BIND | MountFlags::RDONLY, "")?;
            }
            Ok(true)
        };
        // The thread cannot be used again, once it has entered the container's namespace.
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().spawn_scoped(scope, inside)?;
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}
