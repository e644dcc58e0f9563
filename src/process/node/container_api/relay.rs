//! `swarm relay SOCKET`: the process that holds a socket which is mounted into containers. It forwards each request to the
//! daemon that is running at that time, so the socket survives restarts of the daemon.

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use nix::fcntl::{Flock, FlockArg};
use swarm_api::{DaemonConnector, RelayProxy};
use swarm_env::{AsyncTaskScope, Env, files};
use tokio::net::UnixListener;

use super::relay_caller::RelayCaller;

/// The delay after a failure to accept a connection.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The interval between checks whether the socket's file still exists.
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Returns the path of the daemon's own socket, to which the relay process of a socket forwards connections.
pub(super) fn daemon_socket_path(socket: &Path) -> PathBuf {
    socket.with_extension("here")
}

/// Gives a file the owner, the group and the mode of another one.
pub(super) fn copy_permissions(from: &Path, to: &Path) -> io::Result<()> {
    let (wanted, found) = (from.metadata()?, to.metadata()?);
    if (wanted.uid(), wanted.gid(), wanted.mode()) == (found.uid(), found.gid(), found.mode()) {
        return Ok(());
    }
    chown(to, Some(wanted.uid()), Some(wanted.gid()))?;
    std::fs::set_permissions(to, wanted.permissions())
}

/// Runs the relay process of a socket.
pub fn relay(path: &OsString) -> ExitCode {
    let path = PathBuf::from(path);
    let executor = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let served = executor.and_then(|executor| executor.block_on(run(&path)));
    if served.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

async fn run(path: &Path) -> io::Result<()> {
    // A busy host may take so long to start this process that the daemon starts another one.
    // A relay outlives its daemon. That of release 0.7 locks another file, so this one can take the socket from it.
    let lock = std::fs::File::create(path.with_extension("lock2"))?;
    let Ok(_lock) = Flock::lock(lock, FlockArg::LockExclusiveNonblock) else { return Ok(()) };
    let (to, new) = (daemon_socket_path(path), path.with_extension("new"));
    files::remove(&new)?;
    let listener = UnixListener::bind(&new)?;
    copy_permissions(&to, &new)?;
    // The engine creates a directory if a container mounts a path that does not exist.
    std::fs::remove_dir(path).ok();
    std::fs::rename(&new, path)?;
    let (scope, clock) = (AsyncTaskScope::root("relay"), Env::system().clock);
    // Once the socket file is removed, this process is unreachable.
    while path.exists() {
        match clock.timeout(REMOVAL_CHECK_INTERVAL, listener.accept()).await {
            Ok(Ok((stream, _))) => {
                let Ok(caller) = RelayCaller::of(&stream) else { continue };
                let to = to.clone();
                let connect: DaemonConnector = Box::new(move || {
                    let (caller, to) = (caller.clone(), to.clone());
                    Box::pin(async move { caller.connect(&to).await })
                });
                let proxy = RelayProxy {
                    socket: path.to_owned(),
                    connect,
                    clock: clock.clone(),
                    scope: scope.clone(),
                };
                scope.spawn("connection", proxy.serve(stream));
            }
            // Containers keep this socket's inode, so the listener must outlast errors such as too many open files.
            Ok(Err(_)) => clock.sleep(RETRY_DELAY).await,
            Err(_) => {}
        }
    }
    Ok(())
}
