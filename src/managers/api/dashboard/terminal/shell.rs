//! Starts an interactive shell in a container on any node.
//!
//! The Docker Engine cannot kill an exec session, and keeps a session with a TTY running after its client is gone. It does
//! close the input of a session without a TTY. So a second session runs `watchdog.sh`, which kills the shell's processes
//! when its input ends. That also works if this daemon crashes or loses the node.

use std::sync::Arc;

use axum::body::Body;
use http::{Method, Request};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde_json::json;
use swarm_api_types::services::one_off::TerminalSize;
use swarm_domain::NodeId;
use swarm_domain::backup::preset::DatabasePreset;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::docker::engines::AllNodesEngineClient;
use crate::error::Error;

/// The shells that a terminal tries, in order.
const SHELLS: [&str; 2] = ["bash", "sh"];
const WATCHDOG_SCRIPT: &str = include_str!("watchdog.sh");
/// The end of the first line that the watchdog script prints.
const WATCHDOG_STARTED: &str = "watchdog started";
/// The script that prints its process ID, which is also its session ID, and then becomes the interactive shell.
const SHELL_SCRIPT: &str = r#"echo "$$"; exec "$0""#;
/// The script that takes the place of [`SHELL_SCRIPT`] for a database, and becomes its client.
const DATABASE_SCRIPT: &str = include_str!("database_client.sh");
/// The maximum number of bytes that are read while waiting for a script's first message.
const MAX_STARTUP_OUTPUT_BYTES: usize = 2048;

/// The raw input and output of an exec session.
pub(super) type ExecStream = TokioIo<Upgraded>;

/// A container on a node, with the client that reaches the node's engine.
#[derive(Clone, Debug)]
pub(super) struct RemoteContainer {
    pub(super) engines: Arc<AllNodesEngineClient>,
    pub(super) node: NodeId,
    /// The engine's ID or name of the container.
    pub(super) id: String,
}

/// An interactive shell in a container. Dropping it kills the shell and the processes of its session.
pub(super) struct ContainerShell {
    /// The name of the shell's program, or of the database.
    pub(super) program: &'static str,
    pub(super) stream: ExecStream,
    pub(super) exec: ShellExecSession,
    /// The input of the watchdog script, which stays open for as long as the shell may run.
    _watchdog: ExecStream,
}

#[derive(Debug)]
pub(super) struct ShellExecSession {
    container: RemoteContainer,
    id: String,
}

impl ContainerShell {
    /// Starts the first shell that the container has; `None` if it has none.
    pub(super) async fn start(
        container: RemoteContainer,
        database: Option<DatabasePreset>,
    ) -> Result<Option<Self>, Error> {
        for program in SHELLS {
            let mut watchdog = match container.start_watchdog(program).await {
                Ok(watchdog) => watchdog,
                Err(error) if is_missing_program(&error.message) => continue,
                Err(error) => return Err(error),
            };
            let (script, name) =
                database.map_or((SHELL_SCRIPT, program), |it| (DATABASE_SCRIPT, it.name()));
            let config = json!({
                "AttachStdin": true, "AttachStdout": true, "AttachStderr": true, "Tty": true,
                "Env": ["TERM=xterm-256color"], "Cmd": [program, "-c", script, name],
            });
            let (id, mut stream) = container.exec(&config).await?;
            let session = read_until(&mut stream, |line| line.parse::<u32>().is_ok()).await?;
            let sent = watchdog.write_all(format!("{session}\n").as_bytes()).await;
            sent.and(watchdog.flush().await).map_err(|error| Error::bad_gateway(&error))?;
            let exec = ShellExecSession { container, id };
            return Ok(Some(Self { program: name, stream, exec, _watchdog: watchdog }));
        }
        Ok(None)
    }
}

impl ShellExecSession {
    pub(super) async fn resize(&self, size: TerminalSize) -> Result<(), Error> {
        let path = format!("/exec/{}/resize?h={}&w={}", self.id, size.height, size.width);
        let RemoteContainer { engines, node, .. } = &self.container;
        engines.send(*node, Request::post(path), Body::empty()).await.map(drop)
    }

    /// Returns the exit code of the shell; `None` if the shell still runs or the engine does not know it.
    pub(super) async fn exit_code(&self) -> Option<i64> {
        let path = format!("/exec/{}/json", self.id);
        let RemoteContainer { engines, node, .. } = &self.container;
        let session = engines.request_json(*node, Method::GET, &path).await.ok()?;
        session["ExitCode"].as_i64().filter(|_| session["Running"] != true)
    }
}

impl RemoteContainer {
    async fn start_watchdog(&self, program: &str) -> Result<ExecStream, Error> {
        let config = json!({
            "AttachStdin": true, "AttachStdout": true, "AttachStderr": true, "Tty": false,
            "Cmd": [program, "-c", WATCHDOG_SCRIPT],
        });
        let (_, mut stream) = self.exec(&config).await?;
        read_until(&mut stream, |line| line.ends_with(WATCHDOG_STARTED)).await?;
        Ok(stream)
    }

    /// Creates and starts an exec session, and returns its ID and its stream.
    async fn exec(&self, config: &serde_json::Value) -> Result<(String, ExecStream), Error> {
        let path = format!("/containers/{}/exec", self.id);
        let created = self.engines.post_json(self.node, &path, config).await?;
        let id = created["Id"].as_str().unwrap_or_default().to_owned();
        let (path, start) = (format!("/exec/{id}/start"), json!({"Tty": config["Tty"]}));
        Ok((id, self.engines.upgrade(self.node, &path, Some(&start)).await?))
    }
}

/// Whether the message of a container runtime says that the program of an exec session does not exist.
fn is_missing_program(message: &str) -> bool {
    message.contains("executable file") && message.contains("not found")
}

/// Reads an exec session's output up to the end of the expected line, and returns that line. Fails if the output ends before
/// that line, the error has the output, because the engine reports a failed start there.
async fn read_until(
    stream: &mut ExecStream,
    is_expected: impl Fn(&str) -> bool,
) -> Result<String, Error> {
    let mut output = Vec::new();
    while output.len() < MAX_STARTUP_OUTPUT_BYTES {
        let byte = match stream.read_u8().await {
            Ok(byte) => byte,
            Err(error) if output.is_empty() => return Err(Error::bad_gateway(&error)),
            Err(_) => break,
        };
        output.push(byte);
        if byte != b'\n' {
            continue;
        }
        let text = String::from_utf8_lossy(&output);
        if let Some(line) = text.lines().last().map(str::trim).filter(|line| is_expected(line)) {
            return Ok(line.to_owned());
        }
    }
    // Without a TTY, the output begins with the header of a frame, whose last byte may be printable.
    let is_framed = output.get(1..4) == Some(&[0, 0, 0]);
    let text = output.get(if is_framed { 8 } else { 0 }..).unwrap_or_default();
    Err(Error::internal(String::from_utf8_lossy(text).trim()))
}
