//! The protocols with which agents probe tasks and the leader checks external services: HTTP, TLS without certificate
//! verification, and gRPC health checking (`grpc.health.v1`).

use std::sync::Arc;

use bytes::Bytes;
use http::StatusCode;
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use swarm_env::ByteStream;
use swarm_env::crypto::task_tls_config;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use super::enroll::single_use_channel;
use super::root_cause;

const HEALTH_CHECK_METHOD: &str = "/grpc.health.v1.Health/Check";
/// The status of a healthy service.
const SERVING: i32 = 1;

#[derive(Clone, PartialEq, prost::Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

#[derive(Debug)]
pub enum HttpProbeError {
    InvalidRequest(http::Error),
    /// The server sent no valid response.
    NoResponse(hyper::Error),
    /// The response has a status outside of 200 to 399.
    Status(StatusCode),
}

/// Sends one HTTP/1.1 request without a body over a new connection, and checks the response's status.
pub async fn http_probe(
    stream: impl ByteStream,
    request: http::request::Builder,
) -> Result<(), HttpProbeError> {
    let stream: Box<dyn ByteStream> = Box::new(stream);
    let request = request.body(Full::new(Bytes::new())).map_err(HttpProbeError::InvalidRequest)?;
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(HttpProbeError::NoResponse)?;
    let mut response = std::pin::pin!(sender.send_request(request));
    let response = tokio::select! {
        biased;
        response = &mut response => response,
        // A server that closes the connection after its response has sent the response by now.
        _ended = connection => response.await,
    };
    let status = response.map_err(HttpProbeError::NoResponse)?.status();
    if (200..400).contains(&status.as_u16()) { Ok(()) } else { Err(HttpProbeError::Status(status)) }
}

/// Performs a TLS handshake with a task. Any certificate is accepted, because the address belongs to the task.
pub async fn connect_tls_unverified(stream: TcpStream) -> Result<impl ByteStream, String> {
    let mut config = task_tls_config().map_err(|error| error.to_string())?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let at = stream.peer_addr().map_err(|error| error.to_string())?.ip();
    let connected =
        TlsConnector::from(Arc::new(config)).connect(ServerName::from(at), stream).await;
    connected.map_err(|error| format!("TLS handshake failed: {}", root_cause(&error)))
}

/// Runs a gRPC health check for one service of a program, or for the whole server if the name is empty.
pub async fn grpc_health(stream: TcpStream, service: &str) -> Result<(), String> {
    let channel = single_use_channel(stream)
        .await
        .map_err(|error| format!("gRPC connection failed: {}", root_cause(&error)))?;
    let mut client = tonic::client::Grpc::new(channel);
    client
        .ready()
        .await
        .map_err(|error| format!("gRPC connection failed: {}", root_cause(&error)))?;
    let request = Request::new(HealthCheckRequest { service: service.to_owned() });
    let codec = ProstCodec::<HealthCheckRequest, HealthCheckResponse>::default();
    let response =
        client.unary(request, PathAndQuery::from_static(HEALTH_CHECK_METHOD), codec).await;
    match response.map_err(|status| describe_status(&status, service))?.into_inner().status {
        SERVING => Ok(()),
        2 => Err("gRPC health check returned NOT_SERVING".to_owned()),
        other => Err(format!("gRPC health check returned status {other}")),
    }
}

fn describe_status(status: &Status, service: &str) -> String {
    match status.code() {
        Code::Unimplemented => "the program does not implement grpc.health.v1.Health".to_owned(),
        Code::NotFound => format!("gRPC health check: unknown service {service:?}"),
        code => format!("gRPC error {}: {}", i32::from(code), status.message()),
    }
}

#[cfg(test)]
mod tests {

    use bytes::Bytes;
    use http_body_util::{BodyExt as _, StreamBody};
    use hyper::body::{Frame, Incoming};
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use rustls::{ServerConfig, SupportedProtocolVersion, version};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    /// Responds like a program whose service `cart` is healthy, whose service `mail` is not, and that has no other.
    async fn health(
        request: http::Request<Incoming>,
    ) -> Result<http::Response<impl hyper::body::Body<Data = Bytes, Error = !>>, !> {
        assert_eq!(request.uri().path(), HEALTH_CHECK_METHOD);
        let asked = request.into_body().collect().await.unwrap().to_bytes();
        let (status, code) = match asked.get(7..) {
            Some(b"cart") => (1, "0"),
            Some(b"mail") => (2, "0"),
            _ => (0, "5"),
        };
        let trailers = http::HeaderMap::from_iter([(
            http::HeaderName::from_static("grpc-status"),
            http::HeaderValue::from_static(code),
        )]);
        let message = Frame::data(Bytes::from(vec![0, 0, 0, 0, 2, 8, status]));
        let frames = tokio_stream::iter([Ok(message), Ok(Frame::trailers(trailers))]);
        let response = http::Response::builder().header("content-type", "application/grpc");
        Ok(response.body(StreamBody::new(frames)).unwrap())
    }

    #[tokio::test]
    async fn grpc_health_check_reports_each_service_status() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        for (service, told) in [("cart", ""), ("mail", "NOT_SERVING"), ("shop", "unknown service")]
        {
            let ask = async { grpc_health(TcpStream::connect(at).await.unwrap(), service).await };
            let serve = async {
                let stream = TokioIo::new(listener.accept().await.unwrap().0);
                let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                server.serve_connection(stream, service_fn(health)).await
            };
            let response =
                tokio::select! { response = ask => response, _ = serve => panic!("ended") };
            match response {
                Ok(()) => assert_eq!(told, ""),
                Err(error) => assert!(!told.is_empty() && error.contains(told), "{error}"),
            }
        }
    }

    /// Returns the text that a server with one TLS version and a self-signed X.509 version 1 certificate sends.
    async fn read_from_tls_server(version: &'static SupportedProtocolVersion) -> String {
        let pem = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/x509_v1.pem");
        let chain: Result<Vec<_>, _> = CertificateDer::pem_file_iter(pem).unwrap().collect();
        let key = PrivateKeyDer::from_pem_file(pem).unwrap();
        let provider = Arc::new(swarm_env::crypto::tls_provider());
        let key = provider.key_provider.load_private_key(key).unwrap();
        let certificate = SingleCertAndKey::from(CertifiedKey::new(chain.unwrap(), key));
        let config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[version])
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(certificate));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let serve = async {
            let stream = listener.accept().await.unwrap().0;
            let mut stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await.unwrap();
            stream.write_all(b"hello").await.unwrap();
            stream.shutdown().await.unwrap();
        };
        let ask = async {
            let stream = TcpStream::connect(at).await.unwrap();
            let mut said = String::new();
            connect_tls_unverified(stream).await.unwrap().read_to_string(&mut said).await.unwrap();
            said
        };
        tokio::join!(ask, serve).0
    }

    #[tokio::test]
    async fn a_task_may_have_an_x509_version_1_certificate_and_only_tls_1_2() {
        assert_eq!(read_from_tls_server(&version::TLS12).await, "hello");
        assert_eq!(read_from_tls_server(&version::TLS13).await, "hello");
    }
}
