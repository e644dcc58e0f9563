//! Unary gRPC calls over a stream that leads to a socket on a host.

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http2;
use hyper_util::rt::TokioIo;
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::os;

/// The length of the header of a gRPC message: a compression flag and the message's length.
const HEADER_BYTES: usize = 5;

/// Runs the tasks of an HTTP/2 connection.
#[derive(Clone, Copy)]
struct ConnectionExecutor;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for ConnectionExecutor {
    fn execute(&self, task: F) {
        os::spawn(task);
    }
}

/// The status of a call that the server has refused.
#[derive(Debug, thiserror::Error)]
#[error("the call was refused: {message}")]
pub(super) struct GrpcError {
    pub(super) code: Option<u8>,
    message: String,
}

#[derive(Debug)]
pub(super) struct GrpcConnection(http2::SendRequest<Full<Bytes>>);

impl GrpcConnection {
    pub(super) async fn open(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> anyhow::Result<Self> {
        let (sender, connection) =
            http2::handshake(ConnectionExecutor, TokioIo::new(stream)).await?;
        // A response reports a failure of the connection.
        os::spawn(async move { drop(connection.await) });
        Ok(Self(sender))
    }

    pub(super) async fn call<T: Message + Default>(
        &self,
        url: &str,
        message: &impl Message,
    ) -> anyhow::Result<T> {
        let mut body = vec![0];
        body.extend(u32::try_from(message.encoded_len())?.to_be_bytes());
        body.extend(message.encode_to_vec());
        let request = Request::post(url)
            .header(http::header::CONTENT_TYPE, "application/grpc")
            .header(http::header::TE, "trailers")
            .body(Full::new(body.into()))?;
        let (head, body) = self.0.clone().send_request(request).await?.into_parts();
        let body = body.collect().await?;
        let status = body.trailers().unwrap_or(&head.headers);
        let text = |name| status.get(name).and_then(|it| it.to_str().ok()).unwrap_or_default();
        match text("grpc-status").parse().ok() {
            Some(0) => Ok(T::decode(body.to_bytes().get(HEADER_BYTES..).unwrap_or_default())?),
            code => {
                Err(GrpcError { code, message: text("grpc-message").replace("%20", " ") }.into())
            }
        }
    }
}
