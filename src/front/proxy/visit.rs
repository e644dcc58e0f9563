//! A visitor's connection: who it is, and whether it has been silent for too long.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::headers::Origin;
use crate::env::{Clock, Instant};

/// How often connections are looked at.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The longest time for the head of a request.
const HEAD_MAX: Duration = Duration::from_secs(10);
/// The longest silence within a request's body.
const BODY_MAX: Duration = Duration::from_secs(60);
/// The longest time without a request.
const IDLE_MAX: Duration = Duration::from_secs(180);

/// How a connection speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Speech {
    /// One request after the other.
    Http1,
    /// Many requests at a time.
    Http2,
}

/// How a visitor came.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    pub(super) client: IpAddr,
    /// Its port; 0 if a balancer passes it on.
    pub(super) port: u16,
    /// The address of this node that it has called.
    pub(super) called: IpAddr,
    /// Whether this is a proxy whose word counts.
    pub(super) trusted: bool,
    /// Whether it came by TLS.
    pub(super) secure: bool,
    pub(super) speech: Speech,
    pub(super) at: Instant,
}

/// A visitor's connection.
#[derive(Debug)]
pub(super) struct Visit {
    /// The visitor's address.
    pub(super) client: IpAddr,
    /// Whether it came by TLS.
    pub(super) secure: bool,
    /// Its port, and the address of this node that it has called.
    pub(super) ends: (u16, IpAddr),
    /// What tasks are told of it.
    pub(super) origin: Origin,
    /// Set when the process is to end, so that the next answer is the last one.
    pub(super) is_ending: AtomicBool,
    /// Requests under way.
    requests: AtomicUsize,
    /// What the connection waits for, and since when: milliseconds, and two bits for [`Wait`].
    state: AtomicU64,
    speech: Speech,
}

/// What a connection waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    /// The rest of a request's head.
    Head = 0,
    /// Another request.
    Request = 1,
    /// More of a request's body.
    Body = 2,
    /// Nothing that the visitor owes.
    Nothing = 3,
}

impl Visit {
    /// A connection that has just been accepted.
    pub(super) fn new(arrival: Arrival) -> Self {
        let Arrival { client, port, called, secure, speech, .. } = arrival;
        let (requests, state) = (AtomicUsize::new(0), AtomicU64::new(0));
        let (ends, origin) = ((port, called), Origin::new(arrival));
        let is_ending = AtomicBool::new(false);
        let visit = Self { client, secure, ends, origin, is_ending, requests, state, speech };
        visit.set(Wait::Head, arrival.at);
        visit
    }

    fn set(&self, wait: Wait, now: Instant) {
        let millis = u64::try_from(now.0.as_millis()).unwrap_or_default();
        self.state.store(millis << 2 | wait as u64, Ordering::Relaxed);
    }

    /// Notes a request.
    pub(super) fn begins(&self, now: Instant) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.set(Wait::Nothing, now);
    }

    /// Notes that a request has been answered.
    pub(super) fn ends(&self, now: Instant) {
        if self.requests.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.set(Wait::Request, now);
        }
    }

    /// Notes that the next part of a body is awaited, or has come.
    pub(super) fn awaits_body<T>(&self, part: &Poll<T>, now: impl FnOnce() -> Instant) {
        // Where many requests are under way, silence within one of them means nothing.
        if part.is_pending() != (self.wait() == Wait::Body) && self.speech == Speech::Http1 {
            self.set(if part.is_pending() { Wait::Body } else { Wait::Nothing }, now());
        }
    }

    fn wait(&self) -> Wait {
        match self.state.load(Ordering::Relaxed) & 3 {
            0 => Wait::Head,
            1 => Wait::Request,
            2 => Wait::Body,
            _ => Wait::Nothing,
        }
    }

    /// Completes when the visitor has kept the connection waiting for too long.
    pub(super) async fn times_out(&self, clock: &Arc<dyn Clock>) {
        loop {
            clock.sleep(LOOK_EVERY).await;
            let since = Instant(Duration::from_millis(self.state.load(Ordering::Relaxed) >> 2));
            let limit = match self.wait() {
                Wait::Head => HEAD_MAX,
                Wait::Request => IDLE_MAX,
                Wait::Body => BODY_MAX,
                Wait::Nothing => continue,
            };
            if clock.instant().since(since) >= limit {
                return;
            }
        }
    }
}

/// A stream of HTTP/1.1 that notes when a request's head begins to arrive.
#[derive(Debug)]
pub(super) struct Heard<S> {
    stream: S,
    visit: Arc<Visit>,
    clock: Arc<dyn Clock>,
}

impl<S> Heard<S> {
    pub(super) const fn new(stream: S, visit: Arc<Visit>, clock: Arc<dyn Clock>) -> Self {
        Self { stream, visit, clock }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Heard<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        if self.visit.wait() == Wait::Request && buf.filled().len() > before {
            self.visit.set(Wait::Head, self.clock.instant());
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Heard<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[std::io::IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
