//! One network probe of a task. Every attempt opens its own connection, to detect a program that accepts no new ones.

use std::io;
use std::net::{IpAddr, SocketAddr};

use http::{Request, header};
use swarm_domain::container::probe::{Probe, ProbeHandler};
use swarm_env::files;
use swarm_transport::{HttpProbeError, connect_tls_unverified, grpc_health, http_probe};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProbeError {
    /// The task has not responded as expected.
    #[error("{0}")]
    Failed(String),
    /// The daemon has run out of files or memory, which says nothing about the task.
    #[error("the daemon cannot open a connection: {0}")]
    NotSent(String),
}

pub(crate) async fn probe_once(addr: IpAddr, probe: &Probe) -> Result<(), ProbeError> {
    let handler = &probe.handler;
    let response = match handler {
        ProbeHandler::Http { tls: false, port, .. } => {
            http_get(connect(addr, *port).await?, probe).await
        }
        ProbeHandler::Http { tls: true, port, .. } => {
            match connect_tls_unverified(connect(addr, *port).await?).await {
                Ok(stream) => http_get(stream, probe).await,
                Err(error) => Err(error),
            }
        }
        ProbeHandler::Tcp(port) => return connect(addr, *port).await.map(drop),
        ProbeHandler::Grpc { port, service } => {
            grpc_health(connect(addr, *port).await?, service).await
        }
        ProbeHandler::Command(_) => Ok(()),
    };
    response
        .map_err(|reason| ProbeError::Failed(format!("{reason} from {}", display_target(handler))))
}

/// The probe's target as it is shown to users: `:8080/healthz`.
pub(super) fn display_target(handler: &ProbeHandler) -> String {
    let text = handler.to_string();
    text.split_once("://").map_or_else(|| text.clone(), |(_, target)| target.to_owned())
}

async fn connect(addr: IpAddr, port: u16) -> Result<TcpStream, ProbeError> {
    TcpStream::connect(SocketAddr::new(addr, port)).await.map_err(|error| match error.kind() {
        io::ErrorKind::ConnectionRefused => {
            ProbeError::Failed(format!("connection refused by :{port}"))
        }
        _ if files::is_local_shortage(&error) => ProbeError::NotSent(error.to_string()),
        _ => ProbeError::Failed(format!("no connection to :{port}: {error}")),
    })
}

async fn http_get<S>(stream: S, probe: &Probe) -> Result<(), String>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let ProbeHandler::Http { path, port, .. } = &probe.handler else { return Ok(()) };
    let mut request = Request::get(path).header(header::CONNECTION, "close");
    let is_given = |name: header::HeaderName| probe.headers.keys().any(|it| name == it.as_str());
    // Many programs respond only to host names that they are configured for, and to this one.
    if !is_given(header::HOST) {
        request = request.header(header::HOST, format!("localhost:{port}"));
    }
    if !is_given(header::USER_AGENT) {
        request = request.header(header::USER_AGENT, "swarm-probe");
    }
    for (name, value) in &probe.headers {
        request = request.header(name, value);
    }
    http_probe(stream, request).await.map_err(|error| match error {
        HttpProbeError::InvalidRequest(error) => error.to_string(),
        HttpProbeError::NoResponse(error) => format!("no HTTP response ({error})"),
        HttpProbeError::Status(status) => format!("HTTP {}", status.as_u16()),
    })
}

#[cfg(test)]
mod tests {
    use swarm_domain::ServiceSpec;
    use swarm_domain::container::probe::Probes;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    fn probe(handler: &str) -> Probe {
        let labels = [("", handler), (".header.X-Key", "k")];
        let labels =
            labels.map(|(name, value)| (format!("swarm.probe.liveness{name}"), value.to_owned()));
        let spec = ServiceSpec { labels: labels.into(), ..ServiceSpec::default() };
        Probes::of(&spec).unwrap().liveness.unwrap()
    }

    #[tokio::test]
    async fn http_probe_sends_headers_and_checks_status() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let probe = probe(&format!("http://:{}/up?a=1", at.port()));
        let serve = async |status: &str| {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut asked = Vec::new();
            while !asked.ends_with(b"\r\n\r\n") {
                assert_ne!(stream.read_buf(&mut asked).await.unwrap(), 0);
            }
            let asked = String::from_utf8(asked).unwrap().to_lowercase();
            assert!(asked.starts_with("get /up?a=1 http/1.1\r\n"), "{asked}");
            assert!(
                asked.contains("x-key: k\r\n") && asked.contains("host: localhost:"),
                "{asked}"
            );
            let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(response.as_bytes()).await.unwrap();
        };
        let response = async || probe_once(at.ip(), &probe).await.map_err(|it| it.to_string());
        assert_eq!(tokio::join!(response(), serve("302 Found")).0, Ok(()));
        let refused = tokio::join!(response(), serve("503 Service Unavailable")).0;
        assert_eq!(refused, Err(format!("HTTP 503 from :{}/up?a=1", at.port())));
        drop(listener);
        assert_eq!(response().await, Err(format!("connection refused by :{}", at.port())));
    }
}
