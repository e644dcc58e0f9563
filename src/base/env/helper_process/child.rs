//! A helper process that serves two sockets of the daemon, and belongs to the daemon that started it.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio::process::Child;

use super::channel::JsonChannel;
use super::{HelperProcess, NOBODY};
use crate::{Clock, Env, ExponentialBackoff, Instant};

/// A running process `swarm COMMAND`, which has no privileges. It keeps running when this value is dropped.
#[derive(Debug)]
pub struct HelperChild {
    pub child: Child,
    pub channel: JsonChannel,
    clock: Arc<dyn Clock>,
}

impl HelperChild {
    /// Starts the process with its channel as standard input, and the sockets as standard output and error.
    pub fn start(command: &str, [first, second]: [OwnedFd; 2], env: &Env) -> io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        let channel = JsonChannel::from_std(ours)?;
        let mut command = super::command(command);
        command.stdin(OwnedFd::from(theirs)).stdout(first).stderr(second);
        super::run_as(&mut command, NOBODY);
        Ok(Self { child: command.spawn()?, channel, clock: Arc::clone(&env.clock) })
    }

    pub fn process(&self) -> HelperProcess {
        HelperProcess(self.child.id().unwrap_or_default())
    }

    /// Sends a message. A process that hangs with a full socket buffer is killed.
    pub async fn send(&mut self, message: &(impl Serialize + Sync)) -> io::Result<()> {
        let hung = self.kill_when_hung();
        tokio::select! {
            biased;
            sent = self.channel.send(message) => sent,
            error = hung => Err(error),
        }
    }

    pub fn kill_when_hung(&self) -> impl Future<Output = io::Error> + Send + use<> {
        let (process, clock) = (self.process(), Arc::clone(&self.clock));
        async move {
            process.kill_when_hung(&*clock).await;
            io::Error::other("it did not respond, and was killed")
        }
    }
}

/// The delay before a failed process is started again. It grows while the process keeps failing soon after its start.
#[derive(Debug)]
pub struct RestartDelay(ExponentialBackoff);

impl Default for RestartDelay {
    fn default() -> Self {
        Self(ExponentialBackoff::new(Duration::from_millis(100), Duration::from_secs(30)))
    }
}

impl RestartDelay {
    const STABLE_RUN_TIME: Duration = Duration::from_secs(5);

    pub async fn wait(&mut self, env: &Env, started_at: Instant) {
        if env.clock.instant().since(started_at) > Self::STABLE_RUN_TIME {
            self.0.reset();
        }
        self.0.wait(env).await;
    }
}
