//! Relays between a WebSocket and a shell, and determines why the session has ended.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use swarm_api_types::tasks::terminal::{
    FLOW_CONTROL_WINDOW_BYTES, TerminalEndReason, TerminalEvent, TerminalRequest,
};
use swarm_domain::TaskId;
use swarm_domain::backup::preset::DatabasePreset;
use swarm_domain::task::exit_status::{ProcessExit, SIGKILL_EXIT_CODE};
use swarm_env::Clock;
use swarm_state::View;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::watch;

use super::shell::{ContainerShell, RemoteContainer, ShellExecSession};
use crate::protocol::websocket::{CloseCode, Message, WebSocket};

/// How often the client gets a heartbeat, which it must answer.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// The time after which a client that neither sends nor accepts a message counts as gone.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the engine may take to start a shell.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the engine may take to resize a terminal or to report an exit code.
const ENGINE_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for the report that a task has stopped, after the task's shell was killed.
const TASK_REPORT_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_OUTPUT_MESSAGE_BYTES: usize = 32 << 10;

pub(super) struct TerminalSession {
    pub(super) socket: WebSocket,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) views: watch::Receiver<View>,
    pub(super) task: TaskId,
}

/// The error of a session whose client has closed the connection or has stopped responding.
struct ClientGone;

/// The bytes of a terminal session that are in transit.
#[derive(Debug, Default)]
struct FlowControl {
    /// The input that the shell has not accepted yet.
    pending_input: BytesMut,
    /// The number of output bytes that the client has not acknowledged yet.
    unacknowledged_output: usize,
}

impl TerminalSession {
    /// Runs a shell in a container until the shell ends or the client leaves.
    pub(super) async fn run(
        mut self,
        container: RemoteContainer,
        database: Option<DatabasePreset>,
    ) {
        let started =
            self.clock.timeout(START_TIMEOUT, ContainerShell::start(container, database)).await;
        let last_event = match started {
            Ok(Ok(Some(shell))) => self.relay(shell).await,
            Ok(Ok(None)) => Ok(ended(
                TerminalEndReason::NoShell,
                "the container's image has neither bash nor sh: add a sidecar with a shell, or run \
                 another program with `swarm exec`",
            )),
            Ok(Err(error)) => Ok(interruption(&mut self.views, self.task).unwrap_or_else(|| {
                ended(TerminalEndReason::Failed, &format!("the shell did not start: {error}"))
            })),
            Err(_) => Ok(node_lost()),
        };
        if let Ok(event) = last_event
            && self.send_event(&event).await.is_ok()
        {
            self.socket.close(CloseCode::Normal, "").await;
        }
    }

    /// Relays input and output, and returns the event that says why the session has ended.
    async fn relay(&mut self, mut shell: ContainerShell) -> Result<TerminalEvent, ClientGone> {
        let window = FLOW_CONTROL_WINDOW_BYTES;
        self.send_event(&TerminalEvent::Started { shell: shell.program, window }).await?;
        let (mut from_shell, mut to_shell) = tokio::io::split(&mut shell.stream);
        let (mut flow, mut output) = (FlowControl::default(), vec![0; MAX_OUTPUT_MESSAGE_BYTES]);
        let mut heartbeat = self.clock.sleep(HEARTBEAT_INTERVAL);
        let mut heard_at = self.clock.instant();
        loop {
            let room = window.saturating_sub(flow.unacknowledged_output).min(output.len());
            tokio::select! {
                message = self.socket.receive() => {
                    heard_at = self.clock.instant();
                    let message = message.ok_or(ClientGone)?;
                    if let Err(violation) = receive(&self.clock, message, &mut flow, &shell.exec).await {
                        return Ok(ended(TerminalEndReason::Failed, &violation));
                    }
                }
                read = from_shell.read(&mut output[..room]), if room > 0 => match read {
                    Ok(0) => return Ok(self.exit_event(&shell.exec).await),
                    Ok(length) => {
                        flow.unacknowledged_output += length;
                        self.send(Message::binary(output[..length].to_vec())).await?;
                    }
                    Err(_) => return Ok(node_lost()),
                },
                written = to_shell.write(&flow.pending_input), if !flow.pending_input.is_empty() => {
                    // If the shell is gone, its input is discarded, and the end of its output ends the session.
                    let bytes = written.unwrap_or(flow.pending_input.len());
                    flow.pending_input.advance(bytes);
                    self.send_event(&TerminalEvent::Acknowledge { bytes }).await?;
                }
                () = &mut heartbeat => {
                    if self.clock.instant().since(heard_at) > CLIENT_TIMEOUT {
                        return Err(ClientGone);
                    }
                    heartbeat = self.clock.sleep(HEARTBEAT_INTERVAL);
                    self.send_event(&TerminalEvent::Heartbeat).await?;
                }
                event = wait_for_interruption(&mut self.views, self.task) => return Ok(event),
            }
        }
    }

    /// Returns the event for a shell whose output has ended.
    async fn exit_event(&mut self, exec: &ShellExecSession) -> TerminalEvent {
        let code =
            self.clock.timeout(ENGINE_REQUEST_TIMEOUT, exec.exit_code()).await.ok().flatten();
        // The kernel kills a container's shells when the container stops, and the node reports that later.
        if code.is_none_or(|code| code == SIGKILL_EXIT_CODE) {
            let is_stopping = self.views.borrow().task(self.task).is_none_or(|it| !it.is_live());
            if is_stopping && code.is_some() {
                return task_stopped();
            }
            let report = wait_for_interruption(&mut self.views, self.task);
            if let Ok(event) = self.clock.timeout(TASK_REPORT_TIMEOUT, report).await {
                return event;
            }
        }
        let message = match code {
            None => return node_lost(),
            Some(code @ SIGKILL_EXIT_CODE) => {
                let description = ProcessExit { code, oom_killed: false }.describe();
                format!("the shell {description}, with exit code {code}")
            }
            // A shell passes on the exit code of its last command, so other codes say nothing about the shell itself.
            Some(code) => format!("the shell exited with code {code}"),
        };
        ended(TerminalEndReason::Exited, &message)
    }

    async fn send_event(&mut self, event: &TerminalEvent) -> Result<(), ClientGone> {
        self.send(Message::text(serde_json::json!(event).to_string())).await
    }

    async fn send(&mut self, message: Message) -> Result<(), ClientGone> {
        let sent = self.clock.timeout(CLIENT_TIMEOUT, self.socket.send(message)).await;
        sent.ok().and_then(Result::ok).ok_or(ClientGone)
    }
}

/// Handles a message from the client. The error describes a violation of the protocol.
async fn receive(
    clock: &Arc<dyn Clock>,
    message: Message,
    flow: &mut FlowControl,
    exec: &ShellExecSession,
) -> Result<(), String> {
    match message {
        Message::Binary(input) => {
            if flow.pending_input.len() + input.len() > FLOW_CONTROL_WINDOW_BYTES {
                return Err(format!(
                    "the client sent more than {FLOW_CONTROL_WINDOW_BYTES} bytes of unacknowledged \
                     input"
                ));
            }
            flow.pending_input.extend_from_slice(&input);
        }
        Message::Text(text) => match serde_json::from_str(text.as_str()) {
            Ok(TerminalRequest::Acknowledge { bytes }) => {
                flow.unacknowledged_output = flow.unacknowledged_output.saturating_sub(bytes);
            }
            Ok(TerminalRequest::Resize(size)) => {
                if let Ok(Err(error)) =
                    clock.timeout(ENGINE_REQUEST_TIMEOUT, exec.resize(size)).await
                {
                    tracing::debug!(%error, "cannot resize a terminal");
                }
            }
            Err(error) => return Err(format!("the client sent an invalid request: {error}")),
        },
        Message::Ping(_) | Message::Pong(_) | Message::Close(_) | Message::Frame(_) => {}
    }
    Ok(())
}

/// Waits until the cluster state says that a task has stopped or that its node is lost.
async fn wait_for_interruption(views: &mut watch::Receiver<View>, task: TaskId) -> TerminalEvent {
    loop {
        if let Some(event) = interruption(views, task) {
            return event;
        }
        if views.changed().await.is_err() {
            let message = "this node is no longer a manager: connect to another manager";
            return ended(TerminalEndReason::Failed, message);
        }
    }
}

/// Returns the event that ends a task's terminal sessions, if the task has stopped or its node is lost.
fn interruption(views: &mut watch::Receiver<View>, task: TaskId) -> Option<TerminalEvent> {
    let view = views.borrow_and_update();
    match view.task(task).filter(|task| task.may_run()) {
        Some(task) => view.is_on_unreachable_node(task).then(node_lost),
        None => Some(task_stopped()),
    }
}

fn task_stopped() -> TerminalEvent {
    let message = "the task has stopped: open a terminal in a running task";
    ended(TerminalEndReason::TaskStopped, message)
}

fn node_lost() -> TerminalEvent {
    let message = "the connection to the task's node was lost: see `swarm node ls`";
    ended(TerminalEndReason::NodeLost, message)
}

fn ended(reason: TerminalEndReason, message: &str) -> TerminalEvent {
    TerminalEvent::Ended { reason, message: message.to_owned() }
}
