//! `swarm run --like SERVICE`: runs a command in a one-off task. The daemon removes the task when this connection ends, so
//! Ctrl-C needs no handler.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use swarm_api_types::services::one_off::{
    CONTROL_STREAM, OneOffEvent, RunOneOffRequest, STDIN_STREAM,
};
use swarm_values::UsageError;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::Mutex;

use super::exec::ProcessArgs;
use super::streams::{BUFFER_BYTES, write_output};
use super::{RemoteExitStatus, terminal};
use crate::command_context::{CommandContext, OutputStreams};
use crate::os;

/// How long the daemon, which sends heartbeats, may be silent before the connection counts as lost.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(120);
/// The largest frame that is accepted from the daemon, in bytes.
const MAX_FRAME_BYTES: usize = 16 << 20;
const CONNECTION_LOST: &str = "the connection to the daemon was lost, and the one-off task is being stopped: check \
                               what the command has done before you run it again";

/// The arguments of `swarm run`.
#[expect(clippy::struct_excessive_bools, reason = "the flags of `docker compose run`")]
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm run --like web -- ./manage.py shell
  swarm run --like web -e DRY_RUN=1 -- ./manage.py migrate
  swarm run --like db.2 -- du -sh /var/lib/postgresql     with the volumes of replica 2
  swarm run --like web -- ./import <orders.csv

The task has the service's image, environment, secrets, configs, networks and volumes, but gets no
traffic. It is removed when the command ends, and the exit status is that of the command.
To start a new service from an image, use `swarm service create IMAGE`.")]
pub(crate) struct RunOneOffArgs {
    /// Service whose settings the task gets; SERVICE.SLOT selects the volumes of one replica
    #[arg(long, value_name = "SERVICE")]
    like: Option<String>,
    /// Program that replaces the image's entrypoint; "" runs the command directly
    #[arg(long, value_name = "PROGRAM")]
    entrypoint: Option<String>,
    /// Do not start the service's init containers and sidecars
    #[arg(long)]
    no_deps: bool,
    /// Allocate a pseudo-terminal [default: if standard input and output are terminals]
    #[arg(short, long, conflicts_with = "no_tty")]
    tty: bool,
    /// Do not allocate a pseudo-terminal
    #[arg(short = 'T', long)]
    no_tty: bool,
    /// Has no effect: standard input is always attached
    #[arg(short = 'i', long = "interactive", hide = true)]
    _interactive: bool,
    /// Has no effect: the task is always removed
    #[arg(long = "rm", hide = true)]
    _remove: bool,
    #[command(flatten)]
    process: ProcessArgs,
    /// Command and its arguments
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true)]
    command: Vec<String>,
}

impl RunOneOffArgs {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let Some(like) = self.like.as_deref().filter(|it| !it.is_empty()) else {
            let text = "`swarm run` needs --like SERVICE; to start a new service, use `swarm service create IMAGE`";
            bail!(UsageError(text.to_owned()));
        };
        if self.tty {
            terminal::require_terminal("omit -t")?;
        }
        let (service, slot) =
            like.split_once('.').map_or((like, None), |(name, slot)| (name, Some(slot)));
        let request = RunOneOffRequest {
            slot: slot.map(str::to_owned),
            cmd: self.command,
            entrypoint: self.entrypoint,
            env: self.process.environment()?,
            user: self.process.user,
            working_dir: self.process.workdir,
            tty: self.tty || !self.no_tty && os::is_interactive() && io::stdout().is_terminal(),
            no_deps: self.no_deps,
        };
        let connection = ctx.client.run_one_off(service, &request).await?;
        let (mut from_daemon, to_daemon) = tokio::io::split(connection);
        wait_for_start(&mut from_daemon, &mut ctx.out).await?;
        let to_daemon = Mutex::new(to_daemon);
        let resize = terminal::follow_size(|size| {
            send_frame(&to_daemon, CONTROL_STREAM, serde_json::to_vec(&size).unwrap_or_default())
        });
        let session = async {
            tokio::select! {
                biased;
                status = wait_for_exit(&mut from_daemon, &mut ctx.out) => status,
                never = resize, if request.tty => match never {},
                never = copy_input(&to_daemon) => match never {},
            }
        };
        let status = if request.tty { terminal::in_raw_mode(session).await } else { session.await };
        RemoteExitStatus::check(status?)
    }
}

async fn wait_for_start(
    daemon: &mut (impl AsyncRead + Unpin),
    out: &mut OutputStreams,
) -> anyhow::Result<()> {
    loop {
        match next_event(daemon, out).await? {
            OneOffEvent::Waiting { reason } => {
                out.note(format_args!("Waiting to start: {reason}"))?
            }
            OneOffEvent::Started { task, node } if io::stderr().is_terminal() => {
                return Ok(out.note(format_args!("Running {task} on {node}"))?);
            }
            OneOffEvent::Started { .. } => return Ok(()),
            OneOffEvent::Failed { message } => bail!(message),
            OneOffEvent::Exited { .. } | OneOffEvent::Heartbeat => {}
        }
    }
}

async fn wait_for_exit(
    daemon: &mut (impl AsyncRead + Unpin),
    out: &mut OutputStreams,
) -> anyhow::Result<i64> {
    loop {
        match next_event(daemon, out).await? {
            OneOffEvent::Exited { status } => return Ok(status),
            OneOffEvent::Failed { message } => bail!(message),
            OneOffEvent::Waiting { .. } | OneOffEvent::Started { .. } | OneOffEvent::Heartbeat => {}
        }
    }
}

/// Copies the output of the `swarm run` command from the daemon connection to standard output and standard error, until
/// the daemon sends a control message about the one-off task. Returns that message.
async fn next_event(
    daemon: &mut (impl AsyncRead + Unpin),
    out: &mut OutputStreams,
) -> anyhow::Result<OneOffEvent> {
    loop {
        let frame = os::timeout(SILENCE_TIMEOUT, read_frame(daemon)).await.flatten();
        let (stream, payload) = frame.context(CONNECTION_LOST)?;
        if stream == CONTROL_STREAM {
            return serde_json::from_slice(&payload).context("cannot parse the daemon's message");
        }
        write_output(out, stream, &payload)?;
    }
}

/// Reads one frame of the daemon's multiplexed output stream, and returns its stream ID and payload; `None` if the
/// connection is lost or the frame is invalid.
async fn read_frame(daemon: &mut (impl AsyncRead + Unpin)) -> Option<(u8, Vec<u8>)> {
    let [stream, ..] = daemon.read_u32().await.ok()?.to_be_bytes();
    let length = usize::try_from(daemon.read_u32().await.ok()?).ok();
    let mut payload = vec![0; length.filter(|it| *it <= MAX_FRAME_BYTES)?];
    daemon.read_exact(&mut payload).await.ok()?;
    Some((stream, payload))
}

async fn send_frame(
    daemon: &Mutex<impl AsyncWrite + Unpin>,
    stream: u8,
    payload: Vec<u8>,
) -> io::Result<()> {
    let length = u32::try_from(payload.len()).map_err(io::Error::other)?;
    let mut daemon = daemon.lock().await;
    daemon.write_all(&[&[stream, 0, 0, 0], &length.to_be_bytes(), &payload[..]].concat()).await?;
    daemon.flush().await
}

/// Sends standard input to the daemon in frames, with an empty frame to mark the end of input. A lost connection is not
/// reported here, since the code that reads the command's output detects it.
async fn copy_input(daemon: &Mutex<impl AsyncWrite + Unpin>) -> ! {
    let mut input = os::input(BUFFER_BYTES);
    loop {
        let chunk = input.recv().await.unwrap_or_default();
        let is_end = chunk.is_empty();
        if send_frame(daemon, STDIN_STREAM, chunk).await.is_err() || is_end {
            std::future::pending::<!>().await;
        }
    }
}
