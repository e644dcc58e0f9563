//! Gives running containers the new file of a socket that they mount. A bind mount keeps the file that it was made with, and a
//! server creates a new one when it restarts, unless systemd holds its socket.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use rustix::fs::CWD;
use rustix::mount::{
    MountFlags, MoveMountFlags, OpenTreeFlags, mount_remount, move_mount, open_tree,
};

use super::{DockerRuntime, is_process_of};
use crate::spec::LABEL_NODE;
use crate::{Error, StaleSocketMounts};

impl DockerRuntime {
    pub(super) async fn remount_socket(&self, socket: &Path) -> Result<StaleSocketMounts, Error> {
        let states = ["running", "paused"].map(str::to_owned).to_vec();
        let mut running = self.containers([("status", states)]).await?;
        // The engine's socket in a container that is no task is not the swarm's concern.
        running.retain(|it| {
            socket != self.settings.socket
                || it.labels.as_ref().is_some_and(|it| it.contains_key(LABEL_NODE))
        });
        let mut stale = StaleSocketMounts::new();
        for container in &running {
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
                let Some(pid) = state.and_then(|it| it.pid).filter(|it| *it > 0) else { continue };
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
                        let name = container.names.iter().flatten().next().unwrap_or(&id);
                        stale.insert(
                            name.trim_start_matches('/').to_owned(),
                            format!("{source}: {error}"),
                        );
                    }
                    Some(Ok(false)) | None => {}
                }
            }
        }
        Ok(stale)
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

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_domain::NodeId;
    use swarm_env::{AsyncTaskScope, Env};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::UnixListener;

    use super::*;
    use crate::docker::{DockerRuntimeSettings, start};

    /// Serves a task and another container, which mount the socket and whose namespaces cannot be opened.
    async fn serve_engine(listener: UnixListener, socket: PathBuf) {
        let mounts = json!([{"Source": socket, "Destination": "/engine.sock"}]);
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                assert!(stream.read_buf(&mut head).await.unwrap() > 0, "the request is cut off");
            }
            let body = match String::from_utf8(head).unwrap() {
                it if it.contains("/version") => json!({"ApiVersion": "1.41"}),
                it if it.contains("/containers/json") => json!([
                    {"Id": "a", "Names": ["/tool.1"], "Labels": {LABEL_NODE: "n"}, "Mounts": mounts},
                    {"Id": "b", "Names": ["/other"], "Mounts": mounts},
                ]),
                _ => json!({"State": {"Pid": i32::MAX}}),
            };
            let response = format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_task_that_cannot_be_given_the_new_socket_is_reported() {
        let (dir, scope) = (tempfile::tempdir().unwrap(), AsyncTaskScope::root("test"));
        let socket = dir.path().join("docker.sock");
        scope.spawn("engine", serve_engine(UnixListener::bind(&socket).unwrap(), socket.clone()));
        let settings = DockerRuntimeSettings {
            socket: socket.clone(),
            node: NodeId::default(),
            pull_record: None,
        };
        let stale = start(settings, Env::system(), &scope).remount_socket(&socket).await.unwrap();
        assert_eq!(Vec::from_iter(stale.keys()), ["tool.1"]);
    }
}
