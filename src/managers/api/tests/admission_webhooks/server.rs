//! An admission webhook for tests: a TLS server on loopback that records its requests.

use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value;
use swarm_env::AsyncTaskScope;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

/// A certificate for 127.0.0.1, that of its issuer, and its key.
const SERVER_PEM: &str = include_str!("../../../../base/transport/tests/webhook.pem");

/// Returns the certificates with which a client can verify the server.
pub(super) fn ca_bundle() -> &'static str {
    SERVER_PEM.split("-----BEGIN PRIVATE").next().unwrap()
}

/// What the server does with a request.
pub(super) enum WebhookReply {
    Response(String),
    /// The server keeps the connection open and sends nothing.
    Silence,
}

impl WebhookReply {
    pub(super) fn new(status: &str, body: &str) -> Self {
        Self::Response(format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len()))
    }

    pub(super) fn verdict(body: &Value) -> Self {
        Self::new("200 OK", &body.to_string())
    }
}

struct WebhookServerState {
    reply: fn(&Value) -> WebhookReply,
    requests: Vec<(String, String)>,
}

/// A running webhook.
#[derive(Clone)]
pub(super) struct WebhookServer {
    pub(super) url: String,
    state: Arc<Mutex<WebhookServerState>>,
}

impl WebhookServer {
    pub(super) async fn start(scope: &AsyncTaskScope, reply: fn(&Value) -> WebhookReply) -> Self {
        let chain: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(SERVER_PEM.as_bytes()).collect();
        let key = PrivateKeyDer::from_pem_slice(SERVER_PEM.as_bytes()).unwrap();
        let provider = Arc::new(swarm_env::crypto::tls_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain.unwrap(), key)
            .unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}/review", listener.local_addr().unwrap());
        let state = Arc::new(Mutex::new(WebhookServerState { reply, requests: Vec::new() }));
        let server = Self { url, state };
        let serving = server.clone();
        scope.spawn("webhook", async move {
            while let Ok((stream, _)) = listener.accept().await {
                // Clients that refuse the certificate or the response close the connection early.
                serving.serve(&acceptor, stream).await.ok();
            }
        });
        server
    }

    async fn serve(&self, acceptor: &TlsAcceptor, stream: TcpStream) -> std::io::Result<()> {
        let mut stream = BufReader::new(acceptor.accept(stream).await?);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head).await? == 0 {
                return Ok(());
            }
        }
        let length = head.lines().find_map(|it| it.strip_prefix("content-length: ")).unwrap();
        let mut body = vec![0; length.parse().unwrap()];
        stream.read_exact(&mut body).await?;
        let body = String::from_utf8(body).unwrap();
        let reply = self.state.lock().reply;
        let reply = reply(&serde_json::from_str(&body).unwrap());
        self.state.lock().requests.push((head, body));
        if let WebhookReply::Response(response) = reply {
            stream.write_all(response.as_bytes()).await?;
            stream.flush().await?;
        }
        stream.read_to_end(&mut Vec::new()).await.map(drop)
    }

    pub(super) fn reply_with(&self, reply: fn(&Value) -> WebhookReply) {
        self.state.lock().reply = reply;
    }

    /// Returns the head and the body of each request so far.
    pub(super) fn requests(&self) -> Vec<(String, String)> {
        self.state.lock().requests.clone()
    }

    /// Returns the decoded body of each request so far.
    pub(super) fn reviews(&self) -> Vec<Value> {
        self.requests().iter().map(|(_, body)| serde_json::from_str(body).unwrap()).collect()
    }
}
