//! A helper process that listens on a socket file, so that the next daemon can continue with it.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener as StdListener;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde::Serialize;
use tokio::net::UnixStream;
use tokio::process::Command;

use super::HelperProcess;
use super::channel::JsonChannel;
use crate::{AsyncTaskScope, Clock, Env, files};

/// The pause between two attempts to connect to a new process.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// How long a helper process may take to reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// The daemon's handle to the helper process `swarm COMMAND`, which an earlier daemon may have started.
#[derive(Debug)]
pub struct HelperSupervisor {
    command: &'static str,
    socket: PathBuf,
    /// The PID of the process while it is expected to run, or 0.
    watched: AtomicU32,
}

impl HelperSupervisor {
    pub const fn new(command: &'static str, socket: PathBuf) -> Self {
        Self { command, socket, watched: AtomicU32::new(0) }
    }

    /// Starts the process with a control socket as its standard input. If `user` is given and the daemon is root, the process
    /// runs as that user.
    pub fn start(&self, user: Option<u32>, scope: &AsyncTaskScope) -> io::Result<()> {
        let command = self.command;
        // If the start fails, a process that still runs must stay reachable.
        let temporary = self.socket.with_extension("new");
        files::remove(&temporary)?;
        let mut process = super::command(command);
        process.stdin(OwnedFd::from(StdListener::bind(&temporary)?));
        if let Some(user) = user {
            super::run_as(&mut process, user);
        }
        let mut child = process.spawn()?;
        std::fs::rename(&temporary, &self.socket)?;
        if let Some(pid) = child.id()
            && let Err(error) = HelperProcess(pid).record(&self.pid_file())
        {
            tracing::warn!(command, %error, "cannot record a helper process; it will not be replaced if it hangs");
        }
        scope.spawn(command, async move {
            if let Ok(status) = child.wait().await {
                tracing::info!(command, %status, "a helper process exited");
            }
        });
        Ok(())
    }

    /// Starts a process that binds the socket itself, whose path is its first argument. Waits until the socket accepts
    /// connections; the caller sets the timeout.
    pub async fn start_listener(
        &self,
        clock: &dyn Clock,
        configure: impl FnOnce(&mut Command) -> &mut Command,
    ) -> io::Result<()> {
        let mut command = super::command(self.command);
        let mut child = configure(command.arg(std::path::absolute(&self.socket)?)).spawn()?;
        while self.connect().await.is_err() {
            if let Some(status) = child.try_wait()? {
                return Err(io::Error::other(format!("it has ended with {status}")));
            }
            clock.sleep(RETRY_DELAY).await;
        }
        Ok(())
    }

    pub async fn connect(&self) -> io::Result<UnixStream> {
        UnixStream::connect(&self.socket).await
    }

    /// Kills the process that has bound the socket itself, and removes the socket.
    pub async fn kill_listener(&self) {
        if let Some(process) = self.connect().await.ok().as_ref().and_then(HelperProcess::of_peer)
            && process.kill()
        {
            self.remove_files();
        }
    }

    /// Sends a command over the control socket, and returns the reply without its newline; `None` if no process is listening,
    /// or if it hung and has been killed.
    pub async fn send_command(
        &self,
        env: &Env,
        request: &(impl Serialize + Sync),
    ) -> Option<io::Result<String>> {
        self.watch(None);
        let mut channel = match UnixStream::connect(&self.socket).await {
            Ok(stream) => JsonChannel::new(stream),
            Err(error) => return files::is_local_shortage(&error).then_some(Err(error)),
        };
        let work = async {
            channel.send(request).await?;
            channel.receiver.receive_line().await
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
    pub fn process(&self) -> Option<HelperProcess> {
        HelperProcess::find(&self.pid_file(), self.command)
    }

    /// Sets the process that is expected to run until the next command.
    pub fn watch(&self, process: Option<HelperProcess>) {
        self.watched.store(process.map_or(0, |it| it.0), Ordering::Relaxed);
    }

    /// Whether the watched process has exited or has been stopped, which is reported once. This check is cheap.
    pub fn take_failure(&self) -> bool {
        let pid = self.watched.load(Ordering::Relaxed);
        let has_failed = pid != 0 && HelperProcess(pid).is_stopped();
        if has_failed {
            self.watch(None);
        }
        has_failed
    }

    pub fn has_socket(&self) -> bool {
        self.socket.exists()
    }

    /// Removes the control socket and the PID file.
    pub fn remove_files(&self) {
        if let Err(error) =
            files::remove(&self.socket).and_then(|()| files::remove(&self.pid_file()))
        {
            tracing::warn!(command = self.command, %error, "cannot remove a file of a helper process");
        }
    }

    fn pid_file(&self) -> PathBuf {
        self.socket.with_extension("pid")
    }
}
