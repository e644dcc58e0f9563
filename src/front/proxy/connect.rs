//! Connections to tasks: opened when needed, kept for a moment after a request.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use hyper::client::conn::{http1, http2};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

use super::body::Upload;
use super::desk::{Desk, Routines, start};
use super::pools::Backend;
use super::socket::PeerSocket;
use super::visit::Speech;
use super::waiting::LazyTimer;
use crate::domain::route::TaskScheme;
use crate::env::Instant;

/// How long a connection may take. A lost packet costs a second.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// How long a connection without a request is used again. Some servers close theirs after 5 seconds.
const IDLE_MAX: Duration = Duration::from_secs(4);
/// Connections without a request that a thread keeps to a task.
const IDLE_COUNT: usize = 128;

/// One thread's connections to a task.
#[derive(Debug, Default)]
pub(super) struct Idle(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    /// Those without a request, the latest last.
    single: Vec<(SingleLine, Instant)>,
    /// One that takes many requests at a time.
    shared: Option<http2::SendRequest<Upload>>,
}

/// A connection that can take a request.
#[derive(Debug)]
pub(super) enum TaskLink {
    /// HTTP/1.1.
    Single(SingleLine),
    /// HTTP/2.
    Shared(http2::SendRequest<Upload>),
}

/// A connection that takes one request after the other.
#[derive(Debug)]
pub(super) struct SingleLine {
    pub(super) sender: http1::SendRequest<Upload>,
    /// For all waits for an answer on it.
    pub(super) timer: LazyTimer,
}

impl Idle {
    fn kept(&self) -> std::sync::MutexGuard<'_, Kept> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes all connections that have no request.
    pub(super) fn close(&self) {
        *self.kept() = Kept::default();
    }

    /// Closes those that have had no request for a while.
    pub(super) fn close_old(&self, now: Instant) {
        self.kept().single.retain(|(_, since)| now.since(*since) < IDLE_MAX);
    }

    /// Keeps a connection for the next request.
    pub(super) fn keep(&self, line: SingleLine, now: Instant) {
        let mut kept = self.kept();
        if kept.single.len() < IDLE_COUNT {
            kept.single.push((line, now));
        }
    }

    fn take(&self, now: Instant, speech: Speech) -> Option<TaskLink> {
        let mut kept = self.kept();
        if speech == Speech::Http2 {
            kept.shared.take_if(|line| line.is_closed());
            return kept.shared.clone().map(TaskLink::Shared);
        }
        while let Some((line, since)) = kept.single.pop() {
            if now.since(since) >= IDLE_MAX {
                kept.single.clear();
            } else if line.sender.is_ready() {
                return Some(TaskLink::Single(line));
            }
        }
        None
    }
}

/// A connection to a task, and whether it had a request before. With a `greeting`, a header of the PROXY protocol, it is a new
/// one for this request alone.
pub(super) async fn line(
    desk: &Arc<Desk>,
    task: &Backend,
    scheme: TaskScheme,
    speech: Speech,
    greeting: Option<Vec<u8>>,
) -> io::Result<(TaskLink, bool)> {
    let idle = &task.idle[desk.thread];
    let known = || idle.take(desk.clock.instant(), speech);
    if let Some(line) = greeting.is_none().then(known).flatten() {
        return Ok((line, true));
    }
    // In a box: most requests find a connection, and need not make room for this.
    Ok((Box::pin(open(desk, task, scheme, speech, greeting)).await?, false))
}

/// Opens a connection to a task.
async fn open(
    desk: &Arc<Desk>,
    task: &Backend,
    scheme: TaskScheme,
    speech: Speech,
    greeting: Option<Vec<u8>>,
) -> io::Result<TaskLink> {
    let stream = desk.within(CONNECT_MAX, TcpStream::connect(task.addr)).await?;
    let mut stream = PeerSocket::new(stream)?;
    if let Some(greeting) = &greeting {
        desk.within(CONNECT_MAX, stream.write_all(greeting)).await?;
    }
    let line = if scheme == TaskScheme::Https {
        let tls = TlsConnector::from(Arc::clone(&desk.hall.to_tasks));
        let protocols =
            vec![if speech == Speech::Http2 { b"h2".to_vec() } else { b"http/1.1".to_vec() }];
        let tls = tls.with_alpn(protocols).connect(ServerName::from(task.addr.ip()), stream);
        begin(desk.within(CONNECT_MAX, tls).await?, speech).await
    } else {
        begin(stream, speech).await
    };
    let line = line.map_err(io::Error::other)?;
    if let (TaskLink::Shared(line), None) = (&line, greeting) {
        task.idle[desk.thread].kept().shared = Some(line.clone());
    }
    Ok(line)
}

async fn begin<S>(stream: S, speech: Speech) -> hyper::Result<TaskLink>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    if speech == Speech::Http2 {
        let mut builder = http2::Builder::new(Routines);
        builder.initial_stream_window_size(1 << 20).initial_connection_window_size(4 << 20);
        let (line, connection) = builder.handshake(TokioIo::new(stream)).await?;
        start(async move { drop(connection.await) });
        return Ok(TaskLink::Shared(line));
    }
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    start(async move { drop(connection.with_upgrades().await) });
    Ok(TaskLink::Single(SingleLine { sender, timer: LazyTimer::default() }))
}
