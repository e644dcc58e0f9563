//! Tests of requests through a forward proxy. The proxy plays the servers, too, so no name is ever resolved.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use swarm_env::{Env, ForwardProxySettings};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::http_client::{TrustedRoots, fetch_buffered};

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
const ESTABLISHED: &str = "HTTP/1.1 200 Connection established\r\n\r\n";
/// The header for `me:secret`, in lower case.
const AUTHORIZATION: &str = "proxy-authorization: basic bwu6c2vjcmv0\r\n";

/// A proxy on loopback, with a certificate for itself and for `hooks.test`.
struct TestProxy {
    listener: TcpListener,
    tls: TlsAcceptor,
    root: tempfile::NamedTempFile,
}

impl TestProxy {
    async fn new() -> Self {
        let names = ["hooks.test", "127.0.0.1"].map(str::to_owned);
        let issued = rcgen::generate_simple_self_signed(names).unwrap();
        let root = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&root, issued.cert.pem()).unwrap();
        let key = PrivateKeyDer::Pkcs8(issued.signing_key.serialize_der().into());
        let provider = Arc::new(swarm_env::crypto::tls_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![issued.cert.der().clone()], key)
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        Self { listener, tls: TlsAcceptor::from(Arc::new(config)), root }
    }

    /// Fetches a URL with both proxy variables set to this proxy, under the given scheme.
    async fn fetch(&self, scheme: &str, url: &str) -> Result<Bytes, String> {
        let proxy = format!("{scheme}://me:secret@{}", self.listener.local_addr().unwrap());
        let lookup = |name: &str| name.starts_with("HTTP").then(|| proxy.clone());
        let forward_proxy = Arc::new(ForwardProxySettings::from_variables(lookup));
        let env = Env { forward_proxy, ..Env::system() };
        let request = Request::get(url).body(Bytes::new()).unwrap();
        let roots = [self.root.path().to_str().unwrap()];
        let response =
            fetch_buffered(&env, request, TrustedRoots::Files(&roots), Duration::from_secs(30))
                .await;
        response.map(http::Response::into_body)
    }

    /// Responds to the first request of a connection without TLS. Returns the head of the request.
    async fn serve_plain(&self, response: &str) -> String {
        respond(&mut self.listener.accept().await.unwrap().0, response).await
    }
}

/// Reads the head of a request and responds. Returns the head in lower case.
async fn respond(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), response: &str) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    stream.write_all(response.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    String::from_utf8(head).unwrap().to_lowercase()
}

/// Accepts a `CONNECT` request and then the HTTPS request in the tunnel, and checks both.
async fn serve_tunnel(proxy: &TestProxy, mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let connect = respond(&mut stream, ESTABLISHED).await;
    assert!(connect.starts_with("connect hooks.test:443 http/1.1\r\n"), "{connect}");
    assert!(connect.contains(AUTHORIZATION), "{connect}");
    let request = respond(&mut proxy.tls.accept(stream).await.unwrap(), OK).await;
    assert!(request.starts_with("get /a?b ") && !request.contains("proxy-"), "{request}");
}

#[tokio::test]
async fn https_is_tunnelled_and_only_the_proxy_gets_its_credentials() {
    let proxy = TestProxy::new().await;
    let plain = async { serve_tunnel(&proxy, proxy.listener.accept().await.unwrap().0).await };
    let (body, ()) = tokio::join!(proxy.fetch("http", "https://hooks.test/a?b"), plain);
    assert_eq!(body.unwrap(), "ok");
    let encrypted = async {
        let stream = proxy.listener.accept().await.unwrap().0;
        serve_tunnel(&proxy, proxy.tls.accept(stream).await.unwrap()).await;
    };
    let (body, ()) = tokio::join!(proxy.fetch("https", "https://hooks.test/a?b"), encrypted);
    assert_eq!(body.unwrap(), "ok");
}

#[tokio::test]
async fn http_is_sent_to_the_proxy_with_its_whole_url_and_loopback_is_direct() {
    let proxy = TestProxy::new().await;
    let (body, request) =
        tokio::join!(proxy.fetch("http", "http://hooks.test:81/a?b"), proxy.serve_plain(OK));
    assert_eq!(body.unwrap(), "ok");
    assert!(request.starts_with("get http://hooks.test:81/a?b "), "{request}");
    assert!(request.contains(AUTHORIZATION), "{request}");
    let url = format!("http://{}/a", proxy.listener.local_addr().unwrap());
    let (_, request) = tokio::join!(proxy.fetch("http", &url), proxy.serve_plain(OK));
    assert!(request.starts_with("get /a ") && !request.contains("proxy-"), "{request}");
}

#[tokio::test]
async fn refusal_names_the_proxy_and_the_next_step() {
    let proxy = TestProxy::new().await;
    for (response, advice) in [
        ("HTTP/1.1 407 Who\r\n\r\n", "password in the daemon's HTTPS_PROXY"),
        ("HTTP/1.0 403 No\r\nVia: test\r\n\r\n", "NO_PROXY"),
        ("SSH-2.0\r\n", "not HTTP"),
    ] {
        let (body, _) =
            tokio::join!(proxy.fetch("http", "https://hooks.test/"), proxy.serve_plain(response));
        let error = body.unwrap_err();
        assert!(error.starts_with("the proxy 127.0.0.1:") && error.contains(advice), "{error}");
        assert!(!error.contains("secret"), "{error}");
    }
}
