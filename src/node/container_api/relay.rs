//! `swarm relay SOCKET`: the process that holds a socket which is mounted into containers. It forwards each connection to the
//! daemon that is running at that time, so the socket survives restarts of the daemon.

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use nix::fcntl::{Flock, FlockArg};
use swarm_env::{AsyncTaskScope, Clock, Env, files, helper_process};
use tokio::net::{UnixListener, UnixStream};

/// The delay after a failure to accept a connection, or to reach the daemon.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a connection waits for a daemon that is restarting.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(30);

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

/// Starts the relay process of a socket.
pub(super) fn spawn(socket: &Path) -> io::Result<()> {
    helper_process::command("relay").arg(socket).spawn().map(drop)
}

/// Runs the relay process of a socket.
#[must_use]
pub fn relay(path: &OsString) -> ExitCode {
    let path = PathBuf::from(path);
    let executor = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let served = executor.and_then(|executor| executor.block_on(run(&path)));
    if served.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

async fn run(path: &Path) -> io::Result<()> {
    // A busy host may take so long to start this process that the daemon starts another one.
    let lock = std::fs::File::create(path.with_extension("lock"))?;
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
        match clock.timeout(DAEMON_TIMEOUT, listener.accept()).await {
            Ok(Ok((stream, _))) => {
                let (to, clock) = (to.clone(), clock.clone());
                scope.spawn("connection", async move { forward(stream, &to, &*clock).await });
            }
            // Containers keep this socket's inode, so the listener must outlast errors such as too many open files.
            Ok(Err(_)) => clock.sleep(RETRY_DELAY).await,
            Err(_) => {}
        }
    }
    Ok(())
}

async fn forward(mut stream: UnixStream, to: &Path, clock: &dyn Clock) {
    let until = clock.instant().after(DAEMON_TIMEOUT);
    while clock.instant() < until {
        if let Ok(mut daemon) = UnixStream::connect(to).await {
            tokio::io::copy_bidirectional(&mut stream, &mut daemon).await.ok();
            return;
        }
        clock.sleep(RETRY_DELAY).await;
    }
}
