//! The pool of connections to the daemon. Each request on a Unix socket opens a new connection; SSH and TLS connections
//! are reused, because each costs a handshake.

pub mod forward;

use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Once};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use swarm_api_types::membership::OMIT_JOIN_TOKENS;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::{Semaphore, oneshot};

use super::address::ssh_endpoint::{LoginBannerFilter, SshEndpoint};
use super::address::tls::TlsEndpoint;
use super::address::{Address, SshTarget, ssh_options};
use super::os;

/// The maximum number of concurrent SSH logins. `sshd` rejects more than ten.
const MAX_CONCURRENT_SSH_LOGINS: usize = 6;
/// The number of unused `ssh` processes that a client keeps. By default `sshd` allows ten sessions on the shared connection, and
/// other commands need some of them.
const MAX_IDLE_SSH_SESSIONS: usize = 6;
/// How long to wait for `ssh` to exit after its connection has closed.
const SSH_EXIT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// No process listens on the socket.
    #[error(
        "cannot reach the swarm daemon at {}: {reason}: is it running? If this host is already \
         in a swarm, run `systemctl start swarm` or `swarm daemon --background`; otherwise run \
         `swarm init` or `swarm join`",
        socket.display()
    )]
    NotListening { socket: PathBuf, reason: io::Error },
    /// The address is a local socket, on an operating system on which no daemon runs.
    #[error(
        "no swarm is selected, and nodes run only on Linux: create a swarm with `swarm init ssh://root@HOST`, or select \
         one with `swarm context use NAME` or `swarm -H ssh://root@HOST`"
    )]
    NoLocalDaemon,
    /// The user has no permission to open the socket, whether or not a daemon listens on it.
    #[error(
        "permission denied for {}: run the command as root, or join the group that owns the socket",
        socket.display()
    )]
    Forbidden { socket: PathBuf },
    /// All remote managers are unreachable, or the TLS handshake with them failed.
    #[error("cannot reach the swarm at {endpoint}: {reason}")]
    Tls { endpoint: TlsEndpoint, reason: io::Error },
    #[error("cannot run ssh to connect to {remote}: {reason}")]
    SshNotStarted { remote: SshTarget, reason: io::Error },
    /// None of several managers responds through `ssh`, which has printed the reasons itself.
    #[error("cannot reach the swarm at {endpoint}: none of these hosts responds")]
    NoSshManager { endpoint: SshEndpoint },
    /// `ssh` exited before the daemon responded, and has printed the reason itself.
    #[error("cannot reach the swarm daemon at {remote}: {}", describe_ssh_exit(*status))]
    SshExited { remote: SshTarget, status: Option<ExitStatus> },
}

fn describe_ssh_exit(status: Option<ExitStatus>) -> String {
    match status.and_then(|status| status.code()) {
        Some(255) => "ssh could not log in; try `ssh` with the same user and host".to_owned(),
        Some(127) => "`swarm` is not in the remote user's PATH: install it on that host".to_owned(),
        Some(code) => {
            format!("`swarm system dial-stdio` exited with status {code} on the remote host")
        }
        None => "the connection closed without a response".to_owned(),
    }
}

impl ConnectError {
    pub(super) fn new(socket: PathBuf, reason: io::Error) -> Self {
        match reason.kind() {
            io::ErrorKind::PermissionDenied => Self::Forbidden { socket },
            _ if !os::SUPPORTS_DAEMON => Self::NoLocalDaemon,
            _ => Self::NotListening { socket, reason },
        }
    }
}

/// The body of a request: a buffer, or a stream of chunks.
type RequestBody = UnsyncBoxBody<Bytes, io::Error>;

fn box_buffer(buffer: Full<Bytes>) -> RequestBody {
    buffer.map_err(io::Error::other).boxed_unsync()
}

/// A socket, a TLS connection or the pipes of `ssh`. Streams and bodies are boxed, so that hyper is compiled only once.
trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

/// An HTTP/1 connection, which carries one request at a time.
#[derive(Debug)]
pub(super) struct HttpConnection {
    sender: SendRequest<RequestBody>,
    /// Receives the exit status of `ssh`, if the connection runs over `ssh`.
    ended: Option<oneshot::Receiver<ExitStatus>>,
    /// Whether the connection is kept for reuse. Connections to a remote daemon are kept, because they are expensive to
    /// open.
    is_reusable: bool,
}

/// A client's connection pool. Clones are cheap and share the connections.
#[derive(Clone, Debug)]
pub(super) struct ConnectionPool {
    address: Address,
    idle: Arc<Mutex<Vec<HttpConnection>>>,
    /// Limits the `ssh` processes that wait for their first response. The first runs alone, because it opens the connection
    /// that the others share.
    logins: Arc<Semaphore>,
    first_login: Arc<Once>,
    /// The manager in use among several that are reached through `ssh`. The client keeps using it until it cannot connect,
    /// because an exec session exists on one manager only.
    ssh_manager: Arc<tokio::sync::Mutex<Option<SshTarget>>>,
}

impl ConnectionPool {
    pub(super) fn new(address: Address) -> Self {
        Self {
            address,
            idle: Arc::default(),
            logins: Arc::new(Semaphore::new(1)),
            first_login: Arc::new(Once::new()),
            ssh_manager: Arc::default(),
        }
    }

    pub(super) const fn address(&self) -> &Address {
        &self.address
    }

    /// Sends a request. After reading the whole response, the caller returns the connection with
    /// [`ConnectionPool::release`].
    ///
    /// If a manager has no quorum or closes the connection, a read is repeated on the next manager. Any other request is
    /// sent at most once, because it may have taken effect.
    pub(super) async fn send(
        &self,
        request: Request<Full<Bytes>>,
    ) -> anyhow::Result<(Response<Incoming>, HttpConnection)> {
        if let Address::Tls(endpoint) = &self.address
            && request.method() == Method::GET
        {
            for _ in 1..endpoint.manager_count() {
                match self.send_once(request.clone()).await {
                    Ok(sent) if sent.0.status() != StatusCode::SERVICE_UNAVAILABLE => {
                        return Ok(sent);
                    }
                    Err(error) if error.is::<ConnectError>() => return Err(error),
                    Ok(_) | Err(_) => endpoint.skip_current_manager(),
                }
                self.close_idle();
            }
        }
        if let Address::Ssh(endpoint) = &self.address
            && endpoint.targets().len() > 1
            && request.method() == Method::GET
            && self.ssh_manager.lock().await.is_some()
            && let Ok(sent) = self.send_once(request.clone()).await
        {
            return Ok(sent);
        }
        self.send_once(request).await
    }

    /// Returns the host that an SSH endpoint's connections go to: its only one, or the first that responds as a manager.
    async fn select_ssh_target(&self, endpoint: &SshEndpoint) -> anyhow::Result<SshTarget> {
        if let [only] = endpoint.targets() {
            return Ok(only.clone());
        }
        let mut selected = self.ssh_manager.lock().await;
        if let Some(target) = &*selected {
            return Ok(target.clone());
        }
        let mut first_responding = None;
        let mut has_ssh_failed = false;
        for target in endpoint.targets() {
            let mut connection = open_ssh(endpoint, target).await?;
            let request = Request::get(format!("/swarm?{OMIT_JOIN_TOKENS}=true"))
                .header(http::header::HOST, "swarm")
                .body(RequestBody::default())?;
            let Ok(response) = connection.sender.send_request(request).await else {
                has_ssh_failed = true;
                continue;
            };
            first_responding.get_or_insert(target);
            if response.status().is_success() && response.into_body().collect().await.is_ok() {
                if has_ssh_failed {
                    // The user has just seen the error of `ssh`, which looks like that of the command.
                    let note = format!("Using the manager {} instead\n", target.host());
                    io::Write::write_all(&mut io::stderr(), note.as_bytes()).ok();
                }
                self.release(connection);
                self.allow_concurrent_logins();
                return Ok(selected.insert(target.clone()).clone());
            }
        }
        // A daemon that is no working manager can still report its own status.
        let target = first_responding
            .ok_or_else(|| ConnectError::NoSshManager { endpoint: endpoint.clone() })?;
        Ok(selected.insert(target.clone()).clone())
    }

    async fn send_once(
        &self,
        request: Request<Full<Bytes>>,
    ) -> anyhow::Result<(Response<Incoming>, HttpConnection)> {
        let mut request = request.map(box_buffer);
        let ssh_target = match &self.address {
            Address::Socket(_) | Address::Tls(_) => None,
            Address::Ssh(endpoint) => Some(self.select_ssh_target(endpoint).await?),
        };
        while let Some(mut connection) = self.take_idle() {
            if connection.sender.ready().await.is_err() {
                continue;
            }
            // The daemon may have just closed this idle connection. The request was then not sent, and is retried on
            // another connection.
            match connection.sender.try_send_request(request).await {
                Ok(response) => return Ok((response, connection)),
                Err(mut refused) => match refused.take_message() {
                    Some(unsent) => request = unsent,
                    None => {
                        self.ssh_manager.lock().await.take();
                        return Err(refused.into_error()).context(CLOSED_WITHOUT_RESPONSE);
                    }
                },
            }
        }
        let remote = match ssh_target {
            None => None,
            Some(remote) => Some((remote, self.logins.acquire().await?)),
        };
        let mut connection = self.open().await?;
        let error = match connection.sender.send_request(request).await {
            Ok(response) => {
                self.allow_concurrent_logins();
                return Ok((response, connection));
            }
            Err(error) => error,
        };
        if let (Some((remote, _)), Some(ended)) = (remote, connection.ended) {
            let status = os::timeout(SSH_EXIT_TIMEOUT, ended).await.and_then(Result::ok);
            self.ssh_manager.lock().await.take();
            return Err(ConnectError::SshExited { remote, status }.into());
        }
        Err(error).context(CLOSED_WITHOUT_RESPONSE)
    }

    fn allow_concurrent_logins(&self) {
        self.first_login.call_once(|| self.logins.add_permits(MAX_CONCURRENT_SSH_LOGINS - 1));
    }

    /// Sends a request whose body is a stream, on a connection of its own.
    pub(super) async fn send_streaming(
        &self,
        request: Request<impl Body<Data = Bytes, Error = io::Error> + Send + 'static>,
    ) -> anyhow::Result<Response<Incoming>> {
        let request = request.map(RequestBody::new);
        let response = self.open().await?.sender.send_request(request).await;
        response.context(CLOSED_WITHOUT_RESPONSE)
    }

    /// Returns a connection to the pool if it is expensive to open, and closes it otherwise.
    pub(super) fn release(&self, connection: HttpConnection) {
        let mut idle = self.idle.lock();
        let is_full =
            matches!(self.address, Address::Ssh(_)) && idle.len() >= MAX_IDLE_SSH_SESSIONS;
        if connection.is_reusable && !is_full {
            idle.push(connection);
        }
    }

    /// Closes the idle connections, so that the next request opens a new one.
    pub(super) fn close_idle(&self) {
        self.idle.lock().clear();
    }

    fn take_idle(&self) -> Option<HttpConnection> {
        self.idle.lock().pop()
    }

    async fn open(&self) -> anyhow::Result<HttpConnection> {
        match &self.address {
            Address::Socket(path) => {
                let stream = connect(path).await?;
                let sender = handshake(Box::new(stream), None).await?;
                Ok(HttpConnection { sender, ended: None, is_reusable: false })
            }
            Address::Ssh(endpoint) => {
                open_ssh(endpoint, &self.select_ssh_target(endpoint).await?).await
            }
            Address::Tls(endpoint) => {
                let failed = |reason| ConnectError::Tls { endpoint: endpoint.clone(), reason };
                let stream = endpoint.connect().await.map_err(failed)?;
                let sender = handshake(Box::new(stream), None).await?;
                Ok(HttpConnection { sender, ended: None, is_reusable: true })
            }
        }
    }
}

async fn open_ssh(endpoint: &SshEndpoint, target: &SshTarget) -> anyhow::Result<HttpConnection> {
    let SshProcess { process, stream } = SshProcess::start(endpoint, target).await?;
    let (exit_sender, ended) = oneshot::channel();
    let sender = handshake(Box::new(stream), Some((process, exit_sender))).await?;
    Ok(HttpConnection { sender, ended: Some(ended), is_reusable: true })
}

const CLOSED_WITHOUT_RESPONSE: &str = "the daemon closed the connection without a response";

pub async fn connect(socket: &Path) -> Result<os::LocalStream, ConnectError> {
    os::connect_unix_socket(socket)
        .await
        .map_err(|reason| ConnectError::new(socket.to_owned(), reason))
}

/// Performs the HTTP/1 handshake on a stream. A background task drives the connection and then reports the exit status of
/// the `ssh` process, if there is one.
async fn handshake(
    stream: Box<dyn ByteStream>,
    mut ssh_process: Option<(Child, oneshot::Sender<ExitStatus>)>,
) -> anyhow::Result<SendRequest<RequestBody>> {
    let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .context("the HTTP handshake with the daemon failed")?;
    os::spawn(async move {
        let errors = ssh_process.as_mut().and_then(|(process, _)| process.stderr.take());
        let served = async move {
            if let Err(error) = connection.with_upgrades().await {
                tracing::debug!(%error, "connection to the daemon ended");
            }
        };
        tokio::join!(served, show_ssh_errors(errors));
        if let Some((mut process, exit_sender)) = ssh_process
            && let Ok(status) = process.wait().await
        {
            // The receiver may be gone: not every caller needs the exit status.
            exit_sender.send(status).ok();
        }
    });
    Ok(sender)
}

/// Copies the errors of `ssh` and of the remote command to standard error, until `ssh` exits.
async fn show_ssh_errors(pipe: Option<ChildStderr>) {
    let Some(mut pipe) = pipe.map(BufReader::new) else { return };
    let mut line = Vec::new();
    while pipe.read_until(b'\n', &mut line).await.is_ok_and(|length| length > 0) {
        if !ssh_options::is_fallback_notice(&line) {
            // A failure could not be reported anywhere else.
            io::Write::write_all(&mut io::stderr(), &line).ok();
        }
        line.clear();
    }
}

/// A running `ssh` process whose standard input and output are connected to the daemon.
struct SshProcess {
    process: Child,
    stream: tokio::io::Join<LoginBannerFilter<ChildStdout>, SshInput>,
}

/// The standard input of `ssh`. Shutting it down closes the pipe, which is the only way to tell `ssh` that the input has
/// ended.
struct SshInput(Option<ChildStdin>);

impl AsyncWrite for SshInput {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            Some(pipe) => Pin::new(pipe).poll_write(context, bytes),
            None => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // On Windows, a background thread writes to the pipe.
        self.0.as_mut().map_or(Poll::Ready(Ok(())), |pipe| Pin::new(pipe).poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(context))?;
        self.0 = None;
        Poll::Ready(Ok(()))
    }
}

impl SshProcess {
    async fn start(endpoint: &SshEndpoint, remote: &SshTarget) -> Result<Self, ConnectError> {
        let invocation = endpoint.invocation(remote);
        let errors = if !endpoint.shows_errors() {
            Stdio::null()
        } else if ssh_options::is_open(remote) {
            Stdio::piped()
        } else {
            // At a login, `ssh` asks for the touch of a hardware key only if this is a terminal.
            Stdio::inherit()
        };
        let started = Command::new("ssh")
            .args(&invocation.arguments)
            .stderr(errors)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn();
        let failed = |reason| ConnectError::SshNotStarted { remote: remote.clone(), reason };
        let mut process = started.map_err(failed)?;
        let (input, output) = (process.stdin.take(), process.stdout.take());
        let (output, mut input) =
            output.zip(input).ok_or_else(|| failed(io::ErrorKind::BrokenPipe.into()))?;
        // If `ssh` has already exited, the first request fails and reports its exit status.
        input.write_all(&invocation.input).await.ok();
        Ok(Self {
            process,
            stream: tokio::io::join(LoginBannerFilter::new(output), SshInput(Some(input))),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permission_denied_is_distinguished_from_a_stopped_daemon() {
        let told = |kind: io::ErrorKind| ConnectError::new("/s".into(), kind.into()).to_string();
        let forbidden = told(io::ErrorKind::PermissionDenied);
        assert!(forbidden.contains("permission denied for /s: run the command as root"));
        assert!(told(io::ErrorKind::ConnectionRefused).contains("is it running?"));
    }
}
