//! Posts JSON to webhooks that users configure.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, header};
use swarm_env::Env;

use super::http_client::{SYSTEM_ROOT_FILES, TrustedRoots, send_with_roots};

/// The timeout of the whole request, from the name lookup to the response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends a JSON body to a webhook URL with HTTP POST; any status other than 2xx is an error.
///
/// # Errors
/// When the request fails; the text is written for users.
pub async fn post_json(env: &Env, url: &str, body: Vec<u8>) -> Result<(), String> {
    let posted = env.clock.timeout(REQUEST_TIMEOUT, post(env, url, body, &SYSTEM_ROOT_FILES)).await;
    posted.unwrap_or_else(|_| Err(format!("no response within {} s", REQUEST_TIMEOUT.as_secs())))
}

async fn post(env: &Env, url: &str, body: Vec<u8>, roots: &[&str]) -> Result<(), String> {
    let request = Request::post(url)
        .header(header::CONTENT_TYPE, "application/json")
        .body(Bytes::from(body))
        .map_err(|error| format!("{url:?} is not a valid URL: {error}"))?;
    let status = send_with_roots(env, request, TrustedRoots::Files(roots)).await?.status;
    if status.is_success() { Ok(()) } else { Err(format!("the server responded with {status}")) }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::ServerConfig;
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    /// A certificate for 127.0.0.1, that of its issuer, and its key.
    const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../transport/tests/webhook.pem");

    /// Answers one request, if the client accepts the certificate.
    async fn serve(listener: &TcpListener) {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_file_iter(SERVER).unwrap().collect();
        let key = PrivateKeyDer::from_pem_file(SERVER).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain.unwrap(), key)
            .unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        if let Ok(mut stream) = TlsAcceptor::from(Arc::new(config)).accept(stream).await {
            let mut request = Vec::new();
            while !request.ends_with(b"{}") {
                assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
            }
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        }
    }

    #[tokio::test]
    async fn https_needs_an_issuer_that_the_machine_trusts() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let env = Env::system();
        let url = format!("https://{}/hook", listener.local_addr().unwrap());
        let (posted, ()) =
            tokio::join!(post(&env, &url, b"{}".to_vec(), &[SERVER]), serve(&listener));
        assert_eq!(posted, Ok(()));
        let others = [concat!(env!("CARGO_MANIFEST_DIR"), "/../api/tests/next-root.pem")];
        let (posted, ()) =
            tokio::join!(post(&env, &url, b"{}".to_vec(), &others), serve(&listener));
        let refused = posted.unwrap_err();
        assert!(refused.contains("update-ca-certificates"), "{refused}");
    }
}
