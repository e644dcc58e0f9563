//! The reverse proxy of `swarm dashboard`, which forwards a browser's requests to the daemon with the command's credentials.

use bytes::Bytes;
use http::header::{self, HeaderName};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Either, Full, Limited};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use swarm_api_types::accounts::browser::{self, WEBSOCKET_SUBPROTOCOL};
use swarm_api_types::cluster_backups::PASSPHRASE_HEADER;
use swarm_api_types::stacks::MAX_CHECK_BYTES;
use swarm_client::Client;
use swarm_client::connection::forward::ForwardedResponseBody;

use super::session::{DashboardSession, RequestDecision};
use crate::os;

/// The maximum size of a request body, in bytes. The daemon applies each route's own limit.
const MAX_REQUEST_BODY_BYTES: usize = MAX_CHECK_BYTES;
/// The request headers that are forwarded. The browser's cookies, origin and credentials are not among them.
const FORWARDED_REQUEST_HEADERS: [&str; 8] = [
    "accept",
    "content-type",
    "idempotency-key",
    "if-none-match",
    "sec-websocket-key",
    "sec-websocket-version",
    "x-swarm-stale",
    PASSPHRASE_HEADER,
];

/// The body of a response to the browser: the proxy's own or the daemon's.
type ResponseBody = Either<Full<Bytes>, ForwardedResponseBody>;

/// The request handler of `swarm dashboard`.
#[derive(Debug)]
pub(super) struct DashboardProxy {
    pub(super) client: Client,
    pub(super) session: DashboardSession,
}

impl DashboardProxy {
    pub(super) async fn handle(&self, request: Request<Incoming>) -> Response<ResponseBody> {
        let (parts, body) = request.into_parts();
        let mut response = match self.session.decide(&parts) {
            RequestDecision::Forward => self.forward(parts, body).await,
            RequestDecision::Redirect { location, cookie } => redirect(location, cookie),
            RequestDecision::Refuse(status, message) => error(status, message),
        };
        let headers = response.headers_mut();
        headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        response
    }

    async fn forward(&self, mut parts: Parts, body: Incoming) -> Response<ResponseBody> {
        let Ok(body) = Limited::new(body, MAX_REQUEST_BODY_BYTES).collect().await else {
            let limit = MAX_REQUEST_BODY_BYTES >> 20;
            let message = format!("the request body is incomplete or larger than {limit} MiB");
            return error(StatusCode::PAYLOAD_TOO_LARGE, &message);
        };
        let path = parts.uri.path_and_query().map_or("/", http::uri::PathAndQuery::as_str);
        let headers = forwarded_headers(&parts.headers);
        let forwarded = self.client.forward(parts.method.clone(), path, headers, body.to_bytes());
        let mut response = match forwarded.await {
            Ok(response) => response,
            Err(reason) => return error(StatusCode::BAD_GATEWAY, &format!("{reason:#}")),
        };
        response.headers_mut().remove(header::SET_COOKIE);
        if response.status() == StatusCode::UNAUTHORIZED {
            // The daemon has rejected the command's credentials. After a 401 the page would offer a login, which cannot help.
            *response.status_mut() = StatusCode::FORBIDDEN;
        }
        if response.status() == StatusCode::SWITCHING_PROTOCOLS
            && let Some(browser) = parts.extensions.remove::<OnUpgrade>()
        {
            os::spawn(relay(browser, hyper::upgrade::on(&mut response)));
        }
        response.map(Either::Right)
    }
}

/// Returns the headers that the daemon receives for a browser's request.
fn forwarded_headers(received: &HeaderMap) -> HeaderMap {
    let copy = |name| Some((HeaderName::from_static(name), received.get(name)?.clone()));
    let mut headers: HeaderMap = FORWARDED_REQUEST_HEADERS.into_iter().filter_map(copy).collect();
    if browser::is_websocket_request(received) {
        let upgrade = [
            (header::CONNECTION, "Upgrade"),
            (header::UPGRADE, "websocket"),
            (header::SEC_WEBSOCKET_PROTOCOL, WEBSOCKET_SUBPROTOCOL),
        ];
        headers.extend(upgrade.map(|(name, value)| (name, HeaderValue::from_static(value))));
    }
    headers
}

/// Copies bytes between the upgraded connections of the browser and the daemon, until either is closed.
async fn relay(browser: OnUpgrade, daemon: OnUpgrade) {
    let (Ok(browser), Ok(daemon)) = (browser.await, daemon.await) else { return };
    let (mut browser, mut daemon) = (TokioIo::new(browser), TokioIo::new(daemon));
    if let Err(error) = tokio::io::copy_bidirectional(&mut browser, &mut daemon).await {
        tracing::debug!(%error, "a WebSocket of the dashboard ended");
    }
}

fn redirect(location: String, cookie: Option<String>) -> Response<ResponseBody> {
    let mut response = Response::new(Either::Left(Full::default()));
    *response.status_mut() = StatusCode::SEE_OTHER;
    for (name, value) in [(header::LOCATION, Some(location)), (header::SET_COOKIE, cookie)] {
        if let Some(Ok(value)) = value.map(HeaderValue::try_from) {
            response.headers_mut().insert(name, value);
        }
    }
    response
}

/// Returns an error in the API's format.
fn error(status: StatusCode, message: &str) -> Response<ResponseBody> {
    let body = format!("{}\n", serde_json::json!({ "message": message }));
    let mut response = Response::new(Either::Left(Full::new(Bytes::from(body))));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_of_the_browser_are_not_forwarded() {
        let received = [
            ("cookie", "secret"),
            ("authorization", "secret"),
            ("origin", "http://secret"),
            ("x-swarm-page", "secret"),
            ("sec-websocket-protocol", "swarm, swarm-page.secret"),
            ("upgrade", "websocket"),
            ("sec-websocket-key", "key"),
        ]
        .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        let forwarded = forwarded_headers(&received.into_iter().collect());
        assert!(!format!("{forwarded:?}").contains("secret"), "{forwarded:?}");
        assert_eq!(forwarded["sec-websocket-key"], "key");
        assert_eq!(forwarded["sec-websocket-protocol"], "swarm");
    }
}
