//! The overlay's helper processes, which keep running while the daemon is down. Each accepts commands on a control
//! socket: one line of JSON, to which it replies with one line.

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixListener as StdListener;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use swarm_env::{AsyncTaskScope, Env};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};

/// How long a helper process may take to reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// The user ID and group ID of `nobody`.
pub(super) const NOBODY: u32 = 65_534;

/// Starts the helper process `swarm COMMAND` with a control socket as its standard input. If `user` is given and the
/// daemon is root, the process runs as that user.
pub(super) fn start(
    command: &'static str,
    socket: &Path,
    user: Option<u32>,
    scope: &AsyncTaskScope,
) -> io::Result<()> {
    let _stale = std::fs::remove_file(socket);
    let control_socket = StdListener::bind(socket)?;
    let mut process = tokio::process::Command::new("/proc/self/exe");
    process
        .arg(command)
        .env_clear()
        .current_dir("/")
        .stdin(Stdio::from(OwnedFd::from(control_socket)))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0);
    if let Some(user) = user.filter(|_| nix::unistd::geteuid().is_root()) {
        process.uid(user).gid(user);
    }
    let mut child = process.spawn()?;
    scope.spawn(command, async move {
        if let Ok(status) = child.wait().await {
            tracing::info!(command, %status, "an overlay helper process exited");
        }
    });
    Ok(())
}

/// Sends a command to a helper process over its control socket, and returns the reply without its newline; `None` if no
/// process is listening.
pub(super) async fn send_command(
    env: &Env,
    socket: &Path,
    request: &impl Serialize,
) -> Option<io::Result<String>> {
    let mut stream = UnixStream::connect(socket).await.ok()?;
    let work = async {
        let line = serde_json::to_string(request)? + "\n";
        stream.write_all(line.as_bytes()).await?;
        let mut reply = String::new();
        stream.read_to_string(&mut reply).await?;
        let reply = reply.strip_suffix('\n').map(str::to_owned);
        reply.ok_or_else(|| io::Error::other("the helper process exited"))
    };
    let timed_out = |_| Err(io::Error::other("the helper process did not respond"));
    Some(env.clock.timeout(REPLY_TIMEOUT, work).await.unwrap_or_else(timed_out))
}

/// Returns the control socket that this process inherited as its standard input.
pub(super) fn control_socket() -> io::Result<UnixListener> {
    let control_socket = StdListener::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    control_socket.set_nonblocking(true)?;
    UnixListener::from_std(control_socket)
}

/// Waits for the daemon's next valid command on a helper process's control socket, and returns it with the stream to
/// reply on.
pub(super) async fn receive_command<T: DeserializeOwned>(
    control_socket: &UnixListener,
) -> io::Result<(T, UnixStream)> {
    loop {
        let mut stream = BufReader::new(control_socket.accept().await?.0);
        let mut line = String::new();
        if stream.read_line(&mut line).await.is_ok()
            && let Ok(request) = serde_json::from_str(&line)
        {
            return Ok((request, stream.into_inner()));
        }
    }
}

/// Sends a helper process's reply to a command from the daemon.
pub(super) async fn send_reply(mut stream: UnixStream, text: &str) {
    // A caller that did not wait for the reply sends its command again.
    let _gone = stream.write_all(format!("{text}\n").as_bytes()).await;
}
