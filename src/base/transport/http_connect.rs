//! Opens a tunnel through a forward proxy with the HTTP method `CONNECT` (RFC 9110, 9.3.6).

use http::StatusCode;
use swarm_env::{ForwardProxy, HttpOrigin};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// The maximum size of the status line and the headers of a proxy's response, in bytes.
const MAX_RESPONSE_HEAD_BYTES: usize = 16 << 10;

/// Asks the proxy at the other end of a stream to connect the stream to a server.
pub(super) async fn open_tunnel<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    proxy: &ForwardProxy,
    server: &HttpOrigin,
) -> Result<(), String> {
    let failed = |reason: &dyn std::fmt::Display| {
        format!("the proxy {} did not connect to {server}: {reason}", proxy.origin)
    };
    let authorization = proxy.authorization.as_ref();
    let authorization =
        authorization.map(|it| format!("Proxy-Authorization: {it}\r\n")).unwrap_or_default();
    let request = format!("CONNECT {server} HTTP/1.1\r\nHost: {server}\r\n{authorization}\r\n");
    stream.write_all(request.as_bytes()).await.map_err(|error| failed(&error))?;
    stream.flush().await.map_err(|error| failed(&error))?;
    let status = read_status(stream).await.map_err(|error| failed(&error))?;
    let advice = match status {
        _ if status.is_success() => return Ok(()),
        StatusCode::PROXY_AUTHENTICATION_REQUIRED => {
            "check the user name and password in the daemon's HTTPS_PROXY"
        }
        _ => {
            "configure the proxy to allow connections to the server, or add the server to the \
             daemon's NO_PROXY"
        }
    };
    Err(failed(&format_args!("{status}; {advice}")))
}

/// Reads a response's head byte by byte, because the bytes after it belong to the tunnel.
async fn read_status<S: AsyncRead + Unpin>(stream: &mut S) -> std::io::Result<StatusCode> {
    let not_http = || std::io::Error::other("its response is not HTTP");
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        head.push(stream.read_u8().await?);
        if head.len() > MAX_RESPONSE_HEAD_BYTES || !head.iter().zip(b"HTTP/").all(|(a, b)| a == b) {
            return Err(not_http());
        }
    }
    let code = head.split(u8::is_ascii_whitespace).nth(1);
    code.and_then(|code| StatusCode::from_bytes(code).ok()).ok_or_else(not_http)
}
