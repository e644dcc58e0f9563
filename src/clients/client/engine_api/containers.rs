//! The routes below `/containers` and `/exec`. A manager forwards them to the node of a task's container.

use anyhow::Context as _;
use bytes::Bytes;
use http::{Method, StatusCode};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use serde_json::json;
use swarm_api_types::services::one_off::TerminalSize;
use swarm_domain::text::base64;
use tokio::sync::mpsc;

use crate::{
    ApiPath, Client, REQUEST_TIMEOUT, ResponseStream, os, parse_error_response, timeout_error,
};

/// The response header that describes a path in a container, as JSON in Base64.
const PATH_STAT_HEADER: &str = "x-docker-container-path-stat";

#[derive(Clone, Copy, Debug)]
pub struct ContainerPath<'a> {
    /// The container's name or ID.
    pub container: &'a str,
    pub path: &'a str,
}

/// The settings of a command that is to run in a container.
#[expect(clippy::struct_excessive_bools, reason = "the form of the Docker Engine API")]
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ExecOptions {
    pub attach_stdin: bool,
    pub attach_stdout: bool,
    pub attach_stderr: bool,
    pub tty: bool,
    /// The initial height and width of the terminal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub console_size: Option<[u16; 2]>,
    pub detach_keys: String,
    pub env: Vec<String>,
    pub cmd: Vec<String>,
    pub user: String,
    pub working_dir: String,
    pub privileged: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ExecCreateResponse {
    id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ExecInspectResponse {
    exit_code: Option<i64>,
    #[serde(default)]
    running: bool,
}

/// The fields of a container's inspect response that determine how a client attaches to the container.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiContainer {
    pub state: ApiContainerState,
    pub config: ApiContainerStreams,
}

/// Whether a container runs, and whether it is paused.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiContainerState {
    pub running: bool,
    pub paused: bool,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ApiContainerStreams {
    pub tty: bool,
    pub open_stdin: bool,
    /// Whether the end of a client's input closes the container's standard input.
    pub stdin_once: bool,
}

/// The type of a file in a container.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContainerPathStat {
    /// The type and permission bits, as in Go's `fs.FileMode`.
    mode: u32,
    /// The absolute path to which a symbolic link resolves; empty for other files.
    pub link_target: String,
}

impl ContainerPathStat {
    pub const fn is_directory(&self) -> bool {
        self.mode & (1 << 31) != 0
    }
}

/// Identifies a pseudo-terminal in a container: by exec session ID for an exec session, or by container name for the main
/// process.
#[derive(Clone, Copy, Debug)]
pub enum RemoteTerminal<'a> {
    Exec(&'a str),
    Container(&'a str),
}

/// The owner that files get when they are copied into a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopiedFileOwner {
    /// Files copied into the container keep the user and group IDs that the tar archive records.
    AsInArchive,
    ContainerUser,
}

fn archive_route(container: &str, path: &str) -> ApiPath {
    ApiPath::new(["containers", container, "archive"]).query("path", path)
}

#[doc(hidden)]
impl Client {
    /// Describes a container.
    pub async fn inspect_container(&self, container: &str) -> anyhow::Result<ApiContainer> {
        self.get(&ApiPath::new(["containers", container, "json"])).await
    }

    /// Creates an exec session and returns its ID.
    pub async fn create_exec(
        &self,
        container: &str,
        options: &ExecOptions,
    ) -> anyhow::Result<String> {
        let route = ApiPath::new(["containers", container, "exec"]);
        Ok(self.post_for::<_, ExecCreateResponse>(&route, options, None).await?.id)
    }

    /// Starts the command of an exec session, and returns the connection to its standard streams.
    pub async fn start_exec(
        &self,
        id: &str,
        options: &ExecOptions,
    ) -> anyhow::Result<TokioIo<Upgraded>> {
        let body = json!({ "Detach": false, "Tty": options.tty }).to_string().into_bytes();
        Ok(self.upgrade(&ApiPath::new(["exec", id, "start"]), Some(body)).await?.0)
    }

    /// Starts the command of an exec session in the background.
    pub async fn start_detached_exec(&self, id: &str, options: &ExecOptions) -> anyhow::Result<()> {
        let body = json!({ "Detach": true, "Tty": options.tty });
        self.post(&ApiPath::new(["exec", id, "start"]), &body).await
    }

    /// Returns the exit status of an exec session whose output has ended.
    pub async fn exec_exit_status(&self, id: &str) -> anyhow::Result<i64> {
        let session: ExecInspectResponse = self.get(&ApiPath::new(["exec", id, "json"])).await?;
        let status = session.exit_code.filter(|_| !session.running);
        status.context("the output is incomplete: the command is still running")
    }

    /// Sets the size of a terminal in a container.
    pub async fn resize_terminal(
        &self,
        terminal: RemoteTerminal<'_>,
        size: TerminalSize,
    ) -> anyhow::Result<()> {
        let route = match terminal {
            RemoteTerminal::Exec(id) => ApiPath::new(["exec", id, "resize"]),
            RemoteTerminal::Container(name) => ApiPath::new(["containers", name, "resize"]),
        };
        let route = route.query("h", &size.height.to_string()).query("w", &size.width.to_string());
        self.post_empty(&route).await
    }

    /// Attaches to the output of a container's main process, and also to its standard input if `open_stdin` is set in the
    /// given stream settings.
    pub async fn attach_container(
        &self,
        container: &str,
        streams: ApiContainerStreams,
        detach_keys: &str,
    ) -> anyhow::Result<TokioIo<Upgraded>> {
        let route = ApiPath::new(["containers", container, "attach"]).query("stream", "1");
        let route =
            route.flag("stdin", "1", streams.open_stdin).query("stdout", "1").query("stderr", "1");
        Ok(self.upgrade(&route.query("detachKeys", detach_keys), None).await?.0)
    }

    /// Begins to wait for a container to exit. The stream yields one JSON object with its `StatusCode`.
    pub async fn wait_for_container(&self, container: &str) -> anyhow::Result<ResponseStream> {
        self.post_stream(&ApiPath::new(["containers", container, "wait"]), None).await
    }

    /// Sends a signal, such as `SIGINT`, to the main process of a container.
    pub async fn signal_container(&self, container: &str, signal: &str) -> anyhow::Result<()> {
        self.post_empty(&ApiPath::new(["containers", container, "kill"]).query("signal", signal))
            .await
    }

    /// Describes a path in a container; `None` if it does not exist.
    pub async fn stat_container_path(
        &self,
        container: &str,
        path: &str,
    ) -> anyhow::Result<Option<ContainerPathStat>> {
        let route = archive_route(container, path);
        let path = self.versioned(&route);
        let sent = os::timeout(REQUEST_TIMEOUT, self.send(Method::HEAD, &path, None, None)).await;
        let (response, connection) =
            sent.ok_or_else(|| timeout_error(&route, REQUEST_TIMEOUT))??;
        self.pool.release(connection);
        if response.status() == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        if !response.status().is_success() {
            // Only the response to a GET request has the daemon's message.
            self.stream(&route).await?;
        }
        let header = response.headers().get(PATH_STAT_HEADER).and_then(|it| it.to_str().ok());
        let stat = header.and_then(|it| serde_json::from_slice(&base64::decode(it).ok()?).ok());
        stat.map(Some)
            .with_context(|| format!("cannot parse the daemon's response to {}", route.path))
    }

    /// Downloads a file or directory of a container as a tar archive.
    pub async fn download_archive(
        &self,
        container: &str,
        path: &str,
    ) -> anyhow::Result<ResponseStream> {
        self.stream(&archive_route(container, path)).await
    }

    /// Uploads a tar archive and extracts it into a directory of a container. If the stream of archive chunks yields an
    /// error, the request is aborted.
    pub async fn upload_archive(
        &self,
        directory: ContainerPath<'_>,
        owner: CopiedFileOwner,
        mut chunks: mpsc::Receiver<std::io::Result<Bytes>>,
    ) -> anyhow::Result<()> {
        let route = archive_route(directory.container, directory.path)
            .query("noOverwriteDirNonDir", "true");
        let route = route.flag("copyUIDGID", "true", owner == CopiedFileOwner::ContainerUser);
        let frames = futures::stream::poll_fn(move |context| {
            chunks.poll_recv(context).map(|chunk| chunk.map(|it| it.map(Frame::data)))
        });
        let request = self
            .request_builder(Method::PUT, &self.versioned(&route))
            .header(http::header::CONTENT_TYPE, "application/x-tar")
            .body(StreamBody::new(frames))
            .context("cannot build the request")?;
        let response = self.pool.send_streaming(request).await?;
        let status = response.status();
        let body = response.into_body().collect().await;
        let body = body.context("the connection to the daemon was lost")?.to_bytes();
        if status.is_success() { Ok(()) } else { Err(parse_error_response(status, &body).into()) }
    }
}
