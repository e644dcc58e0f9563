//! The overlay's helper processes, which keep running while the daemon is down. Each accepts commands on a control
//! socket: one line of JSON, to which it replies with one line.

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixListener as StdListener;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use swarm_env::helper_process::{self, HelperProcess};
use swarm_env::{AsyncTaskScope, Env, files};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};

/// How long a helper process may take to reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// The daemon's handle to the helper process `swarm COMMAND`, which an earlier daemon may have started.
#[derive(Debug)]
pub(super) struct OverlayHelper {
    command: &'static str,
    socket: PathBuf,
    /// The PID of the process while it is expected to run, or 0.
    watched: AtomicU32,
}

impl OverlayHelper {
    pub(super) const fn new(command: &'static str, socket: PathBuf) -> Self {
        Self { command, socket, watched: AtomicU32::new(0) }
    }

    /// Starts the process with a control socket as its standard input. If `user` is given and the daemon is root, the process
    /// runs as that user.
    pub(super) fn start(&self, user: Option<u32>, scope: &AsyncTaskScope) -> io::Result<()> {
        let command = self.command;
        // If the start fails, a process that still runs must stay reachable.
        let temporary = self.socket.with_extension("new");
        files::remove(&temporary)?;
        let mut process = helper_process::command(command);
        process.stdin(OwnedFd::from(StdListener::bind(&temporary)?));
        if let Some(user) = user {
            helper_process::run_as(&mut process, user);
        }
        let mut child = process.spawn()?;
        std::fs::rename(&temporary, &self.socket)?;
        if let Some(pid) = child.id()
            && let Err(error) = HelperProcess(pid).record(&self.pid_file())
        {
            tracing::warn!(command, %error, "cannot record an overlay helper process; it will not be replaced if it hangs");
        }
        scope.spawn(command, async move {
            if let Ok(status) = child.wait().await {
                tracing::info!(command, %status, "an overlay helper process exited");
            }
        });
        Ok(())
    }

    /// Sends a command over the control socket, and returns the reply without its newline; `None` if no process is listening,
    /// or if it hung and has been killed.
    pub(super) async fn send_command(
        &self,
        env: &Env,
        request: &impl Serialize,
    ) -> Option<io::Result<String>> {
        self.watch(None);
        let mut stream = match UnixStream::connect(&self.socket).await {
            Ok(stream) => stream,
            Err(error) => return files::is_local_shortage(&error).then_some(Err(error)),
        };
        let work = async {
            let line = serde_json::to_string(request)? + "\n";
            stream.write_all(line.as_bytes()).await?;
            let mut reply = String::new();
            stream.read_to_string(&mut reply).await?;
            let reply = reply.strip_suffix('\n').map(str::to_owned);
            reply.ok_or_else(|| io::Error::other("the helper process exited"))
        };
        let timed_out = |_| Err(io::Error::other("the helper process did not respond"));
        let hung = async {
            let process = self.process()?;
            process.kill_when_hung(&*env.clock).await;
            Some(process)
        };
        let killed = tokio::select! {
            biased;
            reply = env.clock.timeout(REPLY_TIMEOUT, work) => return Some(reply.unwrap_or_else(timed_out)),
            Some(process) = hung => process,
        };
        killed.wait_for_exit(&*env.clock).await;
        None
    }

    /// Returns the running process, if it has a PID file.
    pub(super) fn process(&self) -> Option<HelperProcess> {
        HelperProcess::find(&self.pid_file(), self.command)
    }

    /// Sets the process that is expected to run until the next command.
    pub(super) fn watch(&self, process: Option<HelperProcess>) {
        self.watched.store(process.map_or(0, |it| it.0), Ordering::Relaxed);
    }

    /// Whether the watched process has exited or has been stopped, which is reported once. This check is cheap.
    pub(super) fn take_failure(&self) -> bool {
        let pid = self.watched.load(Ordering::Relaxed);
        let has_failed = pid != 0 && HelperProcess(pid).is_stopped();
        if has_failed {
            self.watch(None);
        }
        has_failed
    }

    pub(super) fn has_socket(&self) -> bool {
        self.socket.exists()
    }

    /// Removes the control socket and the PID file.
    pub(super) fn remove_files(&self) {
        if let Err(error) =
            files::remove(&self.socket).and_then(|()| files::remove(&self.pid_file()))
        {
            tracing::warn!(command = self.command, %error, "cannot remove a file of an overlay helper process");
        }
    }

    fn pid_file(&self) -> PathBuf {
        self.socket.with_extension("pid")
    }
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
