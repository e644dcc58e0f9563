//! Runs a [`StreamedCommand`], and kills it when it times out, its input is interrupted or its output has no reader.

use std::future::pending;
use std::time::Duration;

use bollard::Docker;
use bollard::container::LogOutput;
use bollard::exec::StartExecResults;
use bollard::models::ExecConfig;
use futures::{Stream, StreamExt as _};
use swarm_env::Env;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;

use super::exec::{command, kill};
use super::{Act, DockerRuntime, FAST_REQUEST_TIMEOUT, classify};
use crate::Error;
use crate::command::{CommandEvent, CommandInput, CommandTimeout, StreamedCommand};

/// Capacity of the queue of a command's output and exit events; the command is blocked while the queue is full.
const QUEUE_CAPACITY: usize = 16;
/// Maximum number of times that a command's exit status is polled, every `STATUS_POLL_INTERVAL`. Polling is needed
/// because the status may arrive after the end of the output.
const MAX_EXIT_STATUS_POLLS: u32 = 40;
const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(50);

struct StartedCommand {
    env: Env,
    docker: Docker,
    container: String,
    id: String,
    timeout: CommandTimeout,
    events: mpsc::Sender<CommandEvent>,
}

impl DockerRuntime {
    pub(super) async fn run_command(
        &self,
        container: &str,
        wanted: StreamedCommand,
    ) -> Result<mpsc::Receiver<CommandEvent>, Error> {
        let StreamedCommand { argv, input, timeout } = wanted;
        let config = ExecConfig { attach_stdin: Some(input.is_some()), ..command(&argv) };
        let docker = self.client().await?;
        let (id, streams) = self.start_exec(container, config).await?;
        let (events, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let (env, container) = (self.env.clone(), container.to_owned());
        let started = StartedCommand { env, docker, container, id, timeout, events };
        self.scope.spawn("command", async move {
            let ended = started.supervise(streams, input).await;
            // The receiver may have been dropped.
            started.events.send(CommandEvent::Ended(ended)).await.ok();
        });
        Ok(receiver)
    }
}

impl StartedCommand {
    async fn supervise(
        &self,
        streams: StartExecResults,
        data: Option<mpsc::Receiver<CommandInput>>,
    ) -> Result<(), String> {
        let StartExecResults::Attached { output, mut input } = streams else {
            return Err("the engine did not attach to its input and output".to_owned());
        };
        let deadline = async {
            let CommandTimeout::Total(limit) = self.timeout else { return pending().await };
            self.env.clock.sleep(limit).await;
            format!("it was killed after the timeout of {}s", limit.as_secs())
        };
        let streamed = tokio::select! {
            biased;
            reason = deadline => Err(reason),
            () = self.events.closed() => Err("the reader of its output has disconnected".to_owned()),
            reason = write_stdin(data, &mut input) => Err(reason),
            forwarded = self.forward(output) => forwarded,
        };
        if streamed.is_err() {
            // Kill it while its standard input is still open, so that it does not mistake partial input for the whole.
            let found = self.inspect().await;
            kill(found.ok().and_then(|it| it.pid).unwrap_or_default(), &self.container);
        }
        streamed?;
        self.exit_status().await
    }

    async fn forward(
        &self,
        mut output: impl Stream<Item = Result<LogOutput, bollard::errors::Error>> + Unpin,
    ) -> Result<(), String> {
        loop {
            let next = match self.timeout {
                CommandTimeout::Total(_) => output.next().await,
                CommandTimeout::Idle(limit) => {
                    let next = self.env.clock.timeout(limit, output.next()).await;
                    let seconds = limit.as_secs();
                    next.map_err(|_| format!("it was killed after {seconds}s without output"))?
                }
            };
            let event = match next
                .transpose()
                .map_err(|it| classify(&it, Act::Query).to_string())?
            {
                None => return Ok(()),
                Some(LogOutput::StdErr { message }) => CommandEvent::Stderr(message),
                Some(LogOutput::StdOut { message }) => CommandEvent::Stdout(message),
                // Without a terminal, these are the engine's own errors.
                Some(other) => {
                    return Err(format!(
                        "the container engine interrupted the command's output with an error: {other}"
                    ));
                }
            };
            self.events
                .send(event)
                .await
                .map_err(|_| "the reader of its output has disconnected")?;
        }
    }

    async fn exit_status(&self) -> Result<(), String> {
        for _ in 0..MAX_EXIT_STATUS_POLLS {
            let found = self.inspect().await?;
            match found.exit_code.filter(|_| found.running != Some(true)) {
                Some(0) => return Ok(()),
                Some(code) => return Err(format!("exit status {code}")),
                None => self.env.clock.sleep(STATUS_POLL_INTERVAL).await,
            }
        }
        Err("the command's output ended while the command was still running".to_owned())
    }

    async fn inspect(&self) -> Result<bollard::models::ExecInspectResponse, String> {
        let found =
            self.env.clock.timeout(FAST_REQUEST_TIMEOUT, self.docker.inspect_exec(&self.id)).await;
        let found =
            found.map_err(|late| format!("cannot get its exit status from the engine: {late}"))?;
        found.map_err(|error| classify(&error, Act::Query).to_string())
    }
}

/// Writes a command's standard input. Returns only if the input is interrupted.
async fn write_stdin(
    data: Option<mpsc::Receiver<CommandInput>>,
    input: &mut (impl AsyncWrite + Unpin),
) -> String {
    let Some(mut data) = data else { return pending().await };
    // A write fails when the command has exited, and then its exit status is more informative.
    loop {
        match data.recv().await {
            Some(CommandInput::Data(bytes)) if input.write_all(&bytes).await.is_ok() => {}
            Some(CommandInput::Data(_)) => break,
            Some(CommandInput::End) => {
                input.shutdown().await.ok();
                break;
            }
            None => return "it was killed because its input was interrupted".to_owned(),
        }
    }
    drop(data);
    pending().await
}
