//! A connection of any kind, as a trait object.

use tokio::io::{AsyncRead, AsyncWrite};

/// A socket or a tunnel, with any layers of TLS. hyper is compiled once for each type of stream, so it gets a boxed one.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> ByteStream for S {}
