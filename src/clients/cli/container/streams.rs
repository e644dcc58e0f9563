//! Copies the program's standard streams to and from the raw connection of an exec or attach session.

use std::io;

use anyhow::Context as _;
use swarm_client::engine_api::containers::{ApiContainerStreams, RemoteTerminal};
use swarm_client::log_frames::FrameDecoder;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::detach_keys::DetachKeys;
use super::{RemoteExitStatus, terminal};
use crate::command_context::{CommandContext, OutputStreams};
use crate::os;

pub(super) const BUFFER_BYTES: usize = 32 << 10;
/// The stream ID of standard error in Docker's multiplexed frames.
const STDERR_STREAM: u8 = 2;
/// The number of the signal that ends a process which writes to a closed pipe.
const SIGPIPE: i32 = 13;

/// The reason why an exec or attach session has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamSessionOutcome {
    OutputEnded,
    /// The user has typed the detach key sequence; the process in the container keeps running.
    Detached,
}

/// The settings of a session with the standard streams of a process in a container.
#[derive(Debug)]
pub(super) struct StreamSession<'a> {
    pub(super) streams: ApiContainerStreams,
    /// The pseudo-terminal of the process in the container, if it has one. It is resized whenever the user's terminal is
    /// resized.
    pub(super) terminal: RemoteTerminal<'a>,
    pub(super) detach_keys: DetachKeys,
}

impl StreamSession<'_> {
    /// Relays the standard streams between this CLI and the process in the container, until the process's output ends or
    /// the user detaches.
    pub(super) async fn relay(
        self,
        ctx: &mut CommandContext,
        connection: impl AsyncRead + AsyncWrite,
    ) -> anyhow::Result<StreamSessionOutcome> {
        let (CommandContext { client, out, .. }, streams) = (ctx, self.streams);
        let (from_container, to_container) = tokio::io::split(connection);
        let (client, remote) = (&*client, self.terminal);
        let resize = terminal::follow_size(|size| client.resize_terminal(remote, size));
        let session = async {
            tokio::select! {
                biased;
                ended = copy_output(from_container, streams, out) => ended.map(|()| StreamSessionOutcome::OutputEnded),
                () = copy_input(to_container, streams, self.detach_keys), if streams.open_stdin => Ok(StreamSessionOutcome::Detached),
                never = resize, if streams.tty => match never {},
            }
        };
        if streams.tty && streams.open_stdin {
            terminal::in_raw_mode(session).await
        } else {
            session.await
        }
    }
}

/// Writes the output of a command in a container to standard output or standard error. If the reader has closed the pipe,
/// this CLI exits with the status of a process killed by `SIGPIPE`, as the command would have if run locally.
pub(super) fn write_output(
    out: &mut OutputStreams,
    stream: u8,
    bytes: &[u8],
) -> anyhow::Result<()> {
    match if stream == STDERR_STREAM { out.error_bytes(bytes) } else { out.bytes(bytes) } {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
            Err(RemoteExitStatus::of_signal(SIGPIPE).into())
        }
        written => written.context("cannot write the command's output"),
    }
}

async fn copy_output(
    mut container: impl AsyncRead + Unpin,
    streams: ApiContainerStreams,
    out: &mut OutputStreams,
) -> anyhow::Result<()> {
    let (mut frames, mut chunk) = (FrameDecoder::default(), vec![0; BUFFER_BYTES]);
    loop {
        // The cause is kept as text, because a broken pipe among the causes would count as a closed standard output.
        let length = container.read(&mut chunk).await.map_err(|error| {
            anyhow::anyhow!(
                "the output is incomplete: the connection to the daemon was lost: {error}"
            )
        })?;
        if length == 0 {
            return frames.end();
        }
        if streams.tty {
            write_output(out, 1, &chunk[..length])?;
            continue;
        }
        frames.add(&chunk[..length]);
        while let Some(frame) = frames.next_frame()? {
            write_output(out, frame.stream, &frame.payload)?;
        }
    }
}

/// Forwards standard input to the process in the container. Completes only if the user types the detach keys.
async fn copy_input(
    mut container: impl AsyncWrite + Unpin,
    streams: ApiContainerStreams,
    mut keys: DetachKeys,
) {
    let mut input = os::input(BUFFER_BYTES);
    while let Some(chunk) = input.recv().await {
        let (chunk, detaches) = if streams.tty { keys.scan(&chunk) } else { (chunk, false) };
        // A command need not read its input; a lost connection shows in the output.
        if container.write_all(&chunk).await.is_err() || container.flush().await.is_err() {
            break;
        }
        if detaches {
            return;
        }
    }
    // In all other cases the engine would end the output too.
    if streams.stdin_once && !streams.tty {
        container.shutdown().await.ok();
    }
    std::future::pending().await
}
