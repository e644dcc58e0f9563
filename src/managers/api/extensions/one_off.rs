//! `POST /x/v1/services/{id}/run`: runs a one-off task for as long as the client's connection lasts.
//!
//! The daemon attaches to the container before the container starts, and sends the exit status after the last output.
//! `api_types/services/one_off` describes the frames.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::response::Response;
use http::{Request, StatusCode, header};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use swarm_api_types::services::one_off::{
    CONTROL_STREAM, OneOffEvent, RunOneOffRequest, STDIN_STREAM, TerminalSize,
};
use swarm_app::services::one_off::{self, OneOffRequest, OneOffSession};
use swarm_domain::service::one_off::OneOffCommand;
use swarm_domain::text::media_type::MULTIPLEXED_STREAM;
use swarm_domain::{NodeId, Task, TaskState};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{mpsc, watch};

use crate::context::HandlerContext;
use crate::docker::engine::MAX_RESPONSE_BYTES;
use crate::docker::service_logs::frame;
use crate::docker::task_containers;
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest, MAX_BODY_BYTES};

/// How often an idle connection gets a heartbeat. A write that fails reveals a client that has vanished.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum time between the end of a one-off task's output and the status report that the task has ended, whichever
/// comes first.
const EXIT_REPORT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for further output once a one-off task has ended.
const OUTPUT_END_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum payload of a frame on the client connection of a one-off task, in either direction, in bytes.
const MAX_FRAME_BYTES: usize = 64 << 10;
/// The detach key sequence for attaching to a one-off task, chosen so that nobody types it. Docker's default sequence
/// would detach from the task, and would delay Ctrl-P in a shell.
const DETACH_KEYS: &str = "ctrl-%5E,ctrl-_,ctrl-%5E,ctrl-_,ctrl-%40,ctrl-%5E";

/// Creates the one-off task and upgrades the client's connection.
pub(crate) async fn run(
    State(ctx): State<HandlerContext>,
    Path(service): Path<String>,
    req: ApiRequest,
    mut request: Request<Body>,
) -> Result<Response, Error> {
    if !request.headers().contains_key(header::UPGRADE) {
        let text =
            "this request requires a connection upgrade (Upgrade: tcp), as `swarm run` sends it";
        return Err(Error::bad_request(text));
    }
    let client = hyper::upgrade::on(&mut request);
    let body = axum::body::to_bytes(request.into_body(), MAX_BODY_BYTES).await;
    let body = body.map_err(|error| Error::bad_request(error.to_string()))?;
    let body: RunOneOffRequest = extract::decode(&body)?;
    let command = OneOffCommand {
        arguments: body.cmd,
        entrypoint: body.entrypoint,
        env: body.env,
        user: body.user,
        working_dir: body.working_dir,
        tty: body.tty,
        omits_auxiliary_containers: body.no_deps,
    };
    let wanted = OneOffRequest { service, slot: body.slot, command };
    let session = one_off::create(&ctx.app, &req.by, &wanted).await?;
    let owner = ctx.clone();
    ctx.scope.spawn("one-off task", async move {
        match client.await {
            Ok(client) => serve(&owner, session, &wanted.command, TokioIo::new(client)).await,
            Err(_) => session.finish().await,
        }
    });
    let response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "tcp")
        .header(header::CONTENT_TYPE, MULTIPLEXED_STREAM)
        .body(Body::empty());
    response.map_err(|error| Error::internal(error.to_string()))
}

fn event_frame(event: &OneOffEvent) -> Bytes {
    frame(CONTROL_STREAM, &serde_json::to_vec(event).unwrap_or_default())
}

/// Serves the client of a one-off task until the task has ended or the connection is lost, then removes the task.
async fn serve(
    ctx: &HandlerContext,
    session: OneOffSession,
    command: &OneOffCommand,
    client: TokioIo<Upgraded>,
) {
    let (mut from_client, to_client) = tokio::io::split(client);
    // Each queue holds one frame, so that a slow reader slows down the writer.
    let ((output, frames), (input, stdin)) = (mpsc::channel(1), mpsc::channel(1));
    let (resize, size) = watch::channel(None);
    let mut sending = std::pin::pin!(send_frames(ctx, frames, to_client));
    let outcome = {
        let task = AttachedOneOffTask { ctx, session: &session, command, output: &output };
        tokio::select! {
            outcome = task.run(stdin, size) => Some(outcome),
            _ = receive_frames(&mut from_client, input, resize) => None,
            _ = &mut sending => None,
        }
    };
    session.finish().await;
    let Some(outcome) = outcome else { return };
    let last = match outcome {
        Ok(status) => OneOffEvent::Exited { status },
        Err(error) => OneOffEvent::Failed { message: error.message },
    };
    let close = async move { output.send(event_frame(&last)).await.ok() };
    let deliver = async {
        tokio::join!(close, sending).1.ok();
        ctx.deps.env.clock.sleep(EXIT_REPORT_TIMEOUT).await;
    };
    // Closing a connection with unread input would reset it, and the client could lose the last frames.
    let mut discarded = tokio::io::sink();
    tokio::select! {
        () = deliver => {}
        _ = tokio::io::copy(&mut from_client, &mut discarded) => {}
    }
}

/// Writes queued frames and heartbeats to the client of a one-off task until the frame queue is closed.
async fn send_frames(
    ctx: &HandlerContext,
    mut frames: mpsc::Receiver<Bytes>,
    mut client: impl AsyncWrite + Unpin,
) -> std::io::Result<()> {
    loop {
        let next = ctx.deps.env.clock.timeout(HEARTBEAT_INTERVAL, frames.recv()).await;
        let Some(bytes) = next.unwrap_or_else(|_| Some(event_frame(&OneOffEvent::Heartbeat)))
        else {
            return Ok(());
        };
        client.write_all(&bytes).await?;
        client.flush().await?;
    }
}

/// Reads the client's frames until its connection ends or it sends an invalid frame.
async fn receive_frames(
    mut client: impl AsyncRead + Unpin,
    stdin: mpsc::Sender<Vec<u8>>,
    resize: watch::Sender<Option<TerminalSize>>,
) -> std::io::Result<!> {
    loop {
        let [stream, ..] = client.read_u32().await?.to_be_bytes();
        let length = usize::try_from(client.read_u32().await?).unwrap_or(usize::MAX);
        if length > MAX_FRAME_BYTES {
            return Err(std::io::ErrorKind::InvalidData.into());
        }
        let mut payload = vec![0; length];
        client.read_exact(&mut payload).await?;
        match stream {
            // The command may have closed its input.
            STDIN_STREAM => drop(stdin.send(payload).await),
            CONTROL_STREAM => drop(resize.send_replace(serde_json::from_slice(&payload).ok())),
            _ => return Err(std::io::ErrorKind::InvalidData.into()),
        }
    }
}

/// A one-off task together with the queue of frames to its client.
struct AttachedOneOffTask<'a> {
    ctx: &'a HandlerContext,
    session: &'a OneOffSession,
    command: &'a OneOffCommand,
    output: &'a mpsc::Sender<Bytes>,
}

impl AttachedOneOffTask<'_> {
    /// Runs the one-off task, and returns the exit status of its command once all output is queued for the client.
    async fn run(
        &self,
        stdin: mpsc::Receiver<Vec<u8>>,
        size: watch::Receiver<Option<TerminalSize>>,
    ) -> Result<i64, Error> {
        let task = tokio::select! {
            task = self.session.wait_until_prepared() => task?,
            never = self.report_waiting() => match never {},
        };
        let node = task.node.ok_or_else(|| Error::unavailable("the task has no node yet"))?;
        let container = format!("/containers/{}", task.name(&self.session.name));
        let host = self.ctx.store()?.view().node(node).map(|it| it.title()).unwrap_or_default();
        let path = format!(
            "{container}/attach?stream=1&stdin=1&stdout=1&stderr=1&detachKeys={DETACH_KEYS}"
        );
        let attached = self.ctx.engines.upgrade(node, &path, None).await?;
        let (from_engine, to_engine) = tokio::io::split(attached);
        self.session.start().await?;
        self.send(event_frame(&OneOffEvent::Started {
            task: self.session.name.clone(),
            node: host,
        }))
        .await;
        tokio::select! {
            status = self.relay_output(from_engine) => status,
            never = self.relay_input(stdin, to_engine) => match never {},
            never = self.relay_size(size, node, &container) => match never {},
        }
    }

    async fn send(&self, frame: Bytes) {
        // If the client is gone, `serve` ends the task.
        self.output.send(frame).await.ok();
    }

    /// Sends the client each new reason why its one-off task cannot start yet.
    async fn report_waiting(&self) -> ! {
        let mut reason = String::new();
        loop {
            let is_new = |it: &Task| {
                it.is_live() && ![reason.as_str(), ""].contains(&it.status.error.as_str())
            };
            let Ok(task) = self.session.wait_for(is_new).await else {
                std::future::pending::<!>().await
            };
            reason.clone_from(&task.status.error);
            self.send(event_frame(&OneOffEvent::Waiting { reason: reason.clone() })).await;
        }
    }

    async fn relay_input(
        &self,
        mut stdin: mpsc::Receiver<Vec<u8>>,
        mut engine: impl AsyncWrite + Unpin,
    ) -> ! {
        while let Some(chunk) = stdin.recv().await.filter(|chunk| !chunk.is_empty()) {
            if engine.write_all(&chunk).await.is_err() || engine.flush().await.is_err() {
                break;
            }
        }
        drop(stdin);
        // With a terminal, the engine would end the output too.
        if !self.command.tty {
            engine.shutdown().await.ok();
        }
        std::future::pending().await
    }

    async fn relay_size(
        &self,
        mut size: watch::Receiver<Option<TerminalSize>>,
        node: NodeId,
        container: &str,
    ) -> ! {
        let running = self.session.wait_for(|it| it.status.state >= TaskState::Running).await;
        while running.is_ok() && size.changed().await.is_ok() {
            let Some(TerminalSize { height, width }) = *size.borrow_and_update() else { continue };
            let path = format!("{container}/resize?h={height}&w={width}");
            let Ok(request) = Request::post(path).body(Body::empty()) else { break };
            // The command may have ended already.
            task_containers::forward_to_node(self.ctx, node, request, None).await.ok();
        }
        std::future::pending().await
    }

    /// Relays a one-off task's output to the client until the output ends, and returns the command's exit status.
    async fn relay_output(&self, mut engine: impl AsyncRead + Unpin) -> Result<i64, Error> {
        let (clock, name) = (&self.ctx.deps.env.clock, &self.session.name);
        let ended = || self.session.wait_for(|task| task.status.state.is_terminal());
        let is_complete = loop {
            let silence_after_end = async {
                drop(ended().await);
                clock.sleep(OUTPUT_END_TIMEOUT).await;
            };
            tokio::select! {
                biased;
                next = self.read_output(&mut engine) => match next {
                    Ok(Some(frame)) => self.send(frame).await,
                    end => break end.is_ok(),
                },
                () = silence_after_end => break false,
            }
        };
        let timeout = if is_complete { EXIT_REPORT_TIMEOUT } else { OUTPUT_END_TIMEOUT };
        let task = clock.timeout(timeout, ended()).await.ok().transpose()?;
        let status = task.as_ref().map(|task| &task.status);
        let code = status.and_then(|it| it.container.as_ref()?.exit_code).filter(|_| is_complete);
        let text = match (status, code) {
            // A sidecar can fail the task although the command has exited with 0.
            (Some(status), Some(code)) if code != 0 || status.error.is_empty() => return Ok(code),
            (Some(status), _) if !status.error.is_empty() => {
                format!("the one-off task {name} has failed: {}", status.error_with_output())
            }
            _ => format!(
                "the connection to the node of the one-off task {name} was lost, so its output may be incomplete: \
                 check what the command has done before you run it again"
            ),
        };
        Err(Error::new(StatusCode::BAD_GATEWAY, text))
    }

    /// Reads the next chunk of a one-off task's output as a frame; `None` at the end of the output.
    async fn read_output(
        &self,
        mut engine: impl AsyncRead + Unpin,
    ) -> std::io::Result<Option<Bytes>> {
        // Without a terminal, the engine sends frames itself. Only whole frames may be mixed with control frames.
        let mut buffer = vec![0; if self.command.tty { MAX_FRAME_BYTES } else { 1 }];
        let length = engine.read(&mut buffer).await?;
        if length == 0 || self.command.tty {
            return Ok((length > 0).then(|| frame(1, &buffer[..length])));
        }
        let stream = buffer[0];
        engine.read_exact(&mut [0; 3]).await?;
        let length = usize::try_from(engine.read_u32().await?).unwrap_or(usize::MAX);
        if length > MAX_RESPONSE_BYTES || ![1, 2].contains(&stream) {
            return Err(std::io::ErrorKind::InvalidData.into());
        }
        buffer.resize(length, 0);
        engine.read_exact(&mut buffer).await?;
        Ok(Some(frame(stream, &buffer)))
    }
}
