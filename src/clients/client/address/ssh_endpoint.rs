//! The managers that a client reaches through `ssh`, and the output of `ssh` without the text that login scripts print.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use tokio::io::{AsyncRead, ReadBuf};

use super::ssh_options::connection_options;
use crate::address::SshTarget;

/// The bytes with which the daemon's first response begins.
const RESPONSE_START: &[u8] = b"HTTP/1.";
const CONNECT_TIMEOUT_SECONDS: u32 = 30;
/// The timeout for connecting to one of several managers, in seconds.
const FAILOVER_TIMEOUT_SECONDS: u32 = 5;

/// The arguments of an `ssh` process that connects its standard input and output to a daemon.
#[derive(Clone, PartialEq, Eq)]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct SshInvocation {
    pub arguments: Vec<String>,
    /// The bytes that the remote command reads before the first request. They may contain a password.
    pub input: Vec<u8>,
}

/// One or more hosts with a daemon of the same cluster, written `ssh://host-1,ssh://host-2`.
#[derive(Clone, PartialEq, Eq)]
pub struct SshEndpoint {
    /// The hosts in the order in which they are tried; never empty.
    targets: Arc<[SshTarget]>,
    /// The invocation that replaces `ssh HOST swarm system dial-stdio`, if any.
    invocation: Option<Arc<SshInvocation>>,
}

impl SshEndpoint {
    /// Parses what follows the first `ssh://` of an address.
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let targets = text.split(",ssh://").map(SshTarget::parse).collect::<Result<Vec<_>, _>>()?;
        Ok(Self { targets: targets.into(), invocation: None })
    }

    /// Creates an endpoint of one host whose daemon is reached by a custom invocation of `ssh`.
    pub fn with_invocation(target: SshTarget, invocation: SshInvocation) -> Self {
        Self { invocation: Some(Arc::new(invocation)), ..target.into() }
    }

    /// Returns the hosts in the order in which they are tried.
    pub fn targets(&self) -> &[SshTarget] {
        &self.targets
    }

    /// Whether `ssh` may print its errors and the remote command's. The author of a custom invocation reports errors itself.
    pub(crate) const fn shows_errors(&self) -> bool {
        self.invocation.is_none()
    }

    pub fn invocation(&self, target: &SshTarget) -> SshInvocation {
        if let Some(invocation) = &self.invocation {
            return SshInvocation::clone(invocation);
        }
        let seconds =
            if self.targets.len() > 1 { FAILOVER_TIMEOUT_SECONDS } else { CONNECT_TIMEOUT_SECONDS };
        let arguments = [connection_options(target, seconds), target.dial_arguments()].concat();
        SshInvocation { arguments, input: Vec::new() }
    }
}

impl From<SshTarget> for SshEndpoint {
    fn from(target: SshTarget) -> Self {
        Self { targets: Arc::new([target]), invocation: None }
    }
}

impl fmt::Display for SshEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.targets.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
    }
}

impl fmt::Debug for SshEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A reader that discards everything before the first HTTP response, such as a greeting that a login script prints.
#[derive(Debug)]
pub(crate) struct LoginBannerFilter<R> {
    reader: R,
    /// The number of bytes of [`RESPONSE_START`] that have been read last.
    matched: usize,
    /// The part of [`RESPONSE_START`] that has not been passed on yet.
    pending: &'static [u8],
}

impl<R> LoginBannerFilter<R> {
    /// Wraps the standard output of `ssh`.
    pub(crate) const fn new(reader: R) -> Self {
        Self { reader, matched: 0, pending: RESPONSE_START }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for LoginBannerFilter<R> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while let Some(expected) = RESPONSE_START.get(this.matched) {
            let mut byte = [0];
            let mut one = ReadBuf::new(&mut byte);
            ready!(Pin::new(&mut this.reader).poll_read(context, &mut one))?;
            this.matched = match one.filled() {
                [] => return Poll::Ready(Ok(())),
                [byte] if byte == expected => this.matched + 1,
                other => usize::from(RESPONSE_START.starts_with(other)),
            };
        }
        if this.pending.is_empty() {
            return Pin::new(&mut this.reader).poll_read(context, buffer);
        }
        let (passed, rest) = this.pending.split_at(this.pending.len().min(buffer.remaining()));
        buffer.put_slice(passed);
        this.pending = rest;
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn text_before_the_first_response_is_discarded() {
        let response = "HTTP/1.1 200 OK\r\n\r\nHTTP/1.1 404";
        for (output, expected) in
            [(format!("Hello, HTTP fans\nH{response}"), response), ("Bye".to_owned(), "")]
        {
            let mut read = String::new();
            LoginBannerFilter::new(output.as_bytes()).read_to_string(&mut read).await.unwrap();
            assert_eq!(read, expected);
        }
    }
}
