//! Takes visitors' connections and leads them through TLS to where their requests are answered.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::cork::Corked;
use super::desk::{Desk, Routines};
use super::proxy_protocol;
use super::serve::serve;
use super::visit::{Arrival, Heard, Speech, Visit};

/// The largest head of a request, and the most fields in it (HTTP/1.1: 100 by itself).
const HEAD_MAX: u32 = 64 << 10;
/// Requests at a time on one HTTP/2 connection.
const STREAMS_MAX: u32 = 200;
/// How long a greeting by TLS, or a PROXY protocol's line, may take.
const GREETING_MAX: Duration = Duration::from_secs(10);
/// A pause after a failure that will not pass by itself, such as too many open files.
const PAUSE: Duration = Duration::from_millis(100);
/// How long visitors' idle connections stay open when the process ends, since a request may be on its way.
const FAREWELL: Duration = Duration::from_secs(5);
/// Seconds of silence after which a visitor's host is asked for a sign of life.
const KEEPALIVE: u32 = 60;

/// Takes connections until the process is to end and none waits.
pub(super) async fn listen(desk: Arc<Desk>, listener: TcpListener, tls: Option<TlsAcceptor>) {
    let leaving = desk.hall.leaving.clone();
    loop {
        let accepted = tokio::select! {
            biased;
            accepted = listener.accept() => accepted,
            () = leaving.cancelled() => return,
        };
        let Ok((stream, from)) = accepted else {
            desk.clock.sleep(PAUSE).await;
            continue;
        };
        let (welcomed, tls) = (Arc::clone(&desk), tls.clone());
        desk.scope.spawn("visitor", async move {
            // Whatever ended it, the visitor knows.
            drop(welcome(welcomed, stream, from, tls).await);
        });
    }
}

async fn welcome(
    desk: Arc<Desk>,
    stream: TcpStream,
    from: SocketAddr,
    tls: Option<TlsAcceptor>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    setsockopt(&stream.as_fd(), sockopt::KeepAlive, &true)?;
    setsockopt(&stream.as_fd(), sockopt::TcpKeepIdle, &KEEPALIVE)?;
    let (mut client, mut port) = (from.ip().to_canonical(), from.port());
    let called = stream.local_addr()?.ip().to_canonical();
    let settings = Arc::clone(&desk.hall.known.load().settings);
    let mut stream = stream;
    if settings.speaks_proxy(client) {
        let read = desk.within(GREETING_MAX, proxy_protocol::read(&mut stream)).await?;
        (client, port) = read.map_or((client, port), |client| (client, 0));
    }
    let trusted = settings.trusts(client);
    drop(settings);
    let Some(tls) = tls else {
        // Some clients, mostly of gRPC, speak HTTP/2 without having agreed on it.
        let mut first = [0; 4];
        desk.within(GREETING_MAX, stream.peek(&mut first)).await?;
        let speech = if &first == b"PRI " { Speech::Http2 } else { Speech::Http1 };
        let (secure, at) = (false, desk.clock.instant());
        let arrival = Arrival { client, port, called, trusted, secure, speech, at };
        return converse(desk, stream, arrival).await;
    };
    let stream = desk.within(GREETING_MAX, tls.accept(stream)).await?;
    let is_new = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    let speech = if is_new { Speech::Http2 } else { Speech::Http1 };
    let (secure, at) = (true, desk.clock.instant());
    let arrival = Arrival { client, port, called, trusted, secure, speech, at };
    converse(desk, stream, arrival).await
}

/// Answers the requests of a connection.
async fn converse<S>(desk: Arc<Desk>, stream: S, arrival: Arrival) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let visit = Arc::new(Visit::new(arrival));
    let service = {
        let (desk, visit) = (Arc::clone(&desk), Arc::clone(&visit));
        // In a box, since hyper moves it several times.
        service_fn(move |request| Box::pin(serve(Arc::clone(&desk), Arc::clone(&visit), request)))
    };
    let leaving = desk.hall.leaving.clone();
    let mut times_out = pin!(visit.times_out(&desk.clock));
    if arrival.speech == Speech::Http2 {
        let mut builder = http2::Builder::new(Routines(desk.scope.clone()));
        builder.max_header_list_size(HEAD_MAX).max_concurrent_streams(STREAMS_MAX);
        builder.initial_stream_window_size(1 << 20).initial_connection_window_size(4 << 20);
        let stream = TokioIo::new(Corked::new(stream));
        let mut connection = pin!(builder.serve_connection(stream, service));
        tokio::select! {
            ended = &mut connection => return ended.map_err(io::Error::other),
            () = &mut times_out => {}
            () = leaving.cancelled() => {}
        }
        connection.as_mut().graceful_shutdown();
        return connection.await.map_err(io::Error::other);
    }
    let stream = TokioIo::new(Heard::new(stream, Arc::clone(&visit), Arc::clone(&desk.clock)));
    let mut builder = http1::Builder::new();
    builder.max_header_size(HEAD_MAX as usize);
    let mut connection = pin!(builder.serve_connection(stream, service).with_upgrades());
    tokio::select! {
        ended = &mut connection => return ended.map_err(io::Error::other),
        () = &mut times_out => return Ok(()),
        () = async { leaving.cancelled().await; desk.clock.sleep(FAREWELL).await } => {}
    }
    connection.as_mut().graceful_shutdown();
    connection.await.map_err(io::Error::other)
}
