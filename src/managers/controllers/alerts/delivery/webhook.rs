//! Sends the HTTP request of an alert, and explains a refusal.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use http::{Request, StatusCode, header};
use serde_json::Value;
use swarm_domain::Timestamp;
use swarm_domain::cluster::alert_address::WebhookFormat;
use swarm_env::Env;

use super::{DeliveryError, DeliveryErrorKind};
use swarm_transport::{TrustedRoots, send_with_roots};

/// Any status other than 2xx is an error.
pub(super) async fn send(
    env: &Env,
    request: Request<Bytes>,
    format: WebhookFormat,
    roots: TrustedRoots<'_>,
) -> Result<(), DeliveryError> {
    let mut response = send_with_roots(env, request, roots).await?;
    if response.status.is_success() && format != WebhookFormat::Teams {
        return Ok(());
    }
    let body = response.next().await.ok().flatten().unwrap_or_default();
    if response.status.is_success() {
        return check_teams_response(&String::from_utf8_lossy(&body));
    }
    let reason = reason(format, &body).map(|it| format!(": {it}")).unwrap_or_default();
    let asked = response.headers.get(header::RETRY_AFTER).and_then(|it| it.to_str().ok());
    Err(DeliveryError {
        message: format!("the server responded with {}{reason}", response.status),
        kind: error_kind(response.status),
        retry_after: asked.and_then(|it| retry_after(it, env.clock.now())),
    })
}

const fn error_kind(status: StatusCode) -> DeliveryErrorKind {
    match status {
        StatusCode::TOO_MANY_REQUESTS => DeliveryErrorKind::Throttled,
        StatusCode::NOT_FOUND | StatusCode::GONE => DeliveryErrorKind::NotFound,
        _ => DeliveryErrorKind::Other,
    }
}

/// Parses seconds, which Discord may send with a fraction, or a date.
fn retry_after(value: &str, now: Timestamp) -> Option<Duration> {
    if let Ok(seconds) = value.parse() {
        return Duration::try_from_secs_f64(seconds).ok();
    }
    let date = httpdate::parse_http_date(value).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(date.saturating_sub(Duration::from_nanos(now.0)))
}

/// The connectors of Teams report an error in the body of a response with the status 200.
fn check_teams_response(body: &str) -> Result<(), DeliveryError> {
    let Some((_, rest)) = body.split_once("Microsoft Teams endpoint returned HTTP error ") else {
        return Ok(());
    };
    let status = format!("{rest:.3}");
    let kind = status.parse().map(error_kind).unwrap_or_default();
    Err(DeliveryError { kind, ..format!("Teams responded with {status}").into() })
}

/// Reads the error of a known service. Other responses are not shown, since they may quote the address or the message.
fn reason(format: WebhookFormat, body: &[u8]) -> Option<String> {
    let pointer = match format {
        WebhookFormat::Json => return None,
        WebhookFormat::Slack => {
            let is_code =
                !body.is_empty() && body.iter().all(|it| it.is_ascii_lowercase() || *it == b'_');
            return is_code.then(|| String::from_utf8_lossy(body).into_owned());
        }
        WebhookFormat::Discord => "/message",
        WebhookFormat::Teams => "/error/code",
        WebhookFormat::Telegram => "/description",
        WebhookFormat::Ntfy => "/error",
    };
    Some(serde_json::from_slice::<Value>(body).ok()?.pointer(pointer)?.as_str()?.to_owned())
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
    const SERVER: &str =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../base/transport/tests/webhook.pem");

    /// Answers one request, if the client accepts the certificate.
    async fn serve(listener: &TcpListener) {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_file_iter(SERVER).unwrap().collect();
        let key = PrivateKeyDer::from_pem_file(SERVER).unwrap();
        let provider = Arc::new(swarm_env::crypto::tls_provider());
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

    #[test]
    fn a_throttled_teams_connector_has_not_delivered() {
        let throttled =
            check_teams_response("Microsoft Teams endpoint returned HTTP error 429 with a context");
        assert_eq!(
            [check_teams_response("1"), throttled],
            [
                Ok(()),
                Err(DeliveryError {
                    kind: DeliveryErrorKind::Throttled,
                    .."Teams responded with 429".to_owned().into()
                })
            ]
        );
    }

    #[test]
    fn retry_after_is_a_number_of_seconds_or_a_date() {
        let millis = |value| retry_after(value, Timestamp(10_000_000_000)).map(|it| it.as_millis());
        let values = ["40", "1.5", "Thu, 01 Jan 1970 00:01:00 GMT", "-1", "inf", "soon"];
        assert_eq!(values.map(millis), [Some(40_000), Some(1_500), Some(50_000), None, None, None]);
    }

    #[tokio::test]
    async fn https_needs_an_issuer_that_the_machine_trusts() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let env = Env::system();
        let url = format!("https://{}/hook", listener.local_addr().unwrap());
        let request = || Request::post(&url).body(Bytes::from("{}")).unwrap();
        let (posted, ()) = tokio::join!(
            send(&env, request(), WebhookFormat::Json, TrustedRoots::Files(&[SERVER])),
            serve(&listener)
        );
        assert_eq!(posted, Ok(()));
        let others = [concat!(env!("CARGO_MANIFEST_DIR"), "/../api/tests/next-root.pem")];
        let (posted, ()) = tokio::join!(
            send(&env, request(), WebhookFormat::Json, TrustedRoots::Files(&others)),
            serve(&listener)
        );
        let refused = posted.unwrap_err().message;
        assert!(refused.contains("update-ca-certificates"), "{refused}");
    }
}
