//! The browser session of `swarm dashboard`, which decides which requests are forwarded to the daemon.

use std::sync::atomic::{AtomicBool, Ordering};

use http::request::Parts;
use http::{HeaderMap, Method, StatusCode, header};
use swarm_api_types::accounts::browser;

use crate::os;

const NO_SESSION: &str = "invalid or already used token: open the full URL that `swarm dashboard` \
     printed, or run the command again for a new one";

/// The secrets that authenticate the one browser that may use a `swarm dashboard` process.
#[derive(Debug)]
pub(super) struct DashboardSession {
    /// The single-use token in the URL that the command prints.
    pub(super) token: String,
    is_token_used: AtomicBool,
    /// The name of the session cookie. Each process has its own, because browsers share cookies between all ports of a host.
    cookie_name: String,
    /// The CSRF token that the page sends with each API request. Servers on other local ports receive only the cookie.
    page_secret: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum RequestDecision {
    Forward,
    /// Redirect the browser to a path, and set the session cookie if one is given.
    Redirect {
        location: String,
        cookie: Option<String>,
    },
    /// Respond with this status and error message.
    Refuse(StatusCode, &'static str),
}

impl DashboardSession {
    /// Creates a session with random secrets.
    pub(super) fn new() -> anyhow::Result<Self> {
        Ok(Self {
            token: os::random_token()?,
            is_token_used: AtomicBool::new(false),
            cookie_name: format!("swarm-{}", os::random_token()?),
            page_secret: os::random_token()?,
        })
    }

    /// Decides what to do with a request. The first request with the token starts the session.
    pub(super) fn decide(&self, request: &Parts) -> RequestDecision {
        let (method, path, headers) = (&request.method, request.uri.path(), &request.headers);
        let forbidden = |message| RequestDecision::Refuse(StatusCode::FORBIDDEN, message);
        if !is_loopback_host(headers) {
            let message = "the dashboard is only served at 127.0.0.1 and localhost";
            return RequestDecision::Refuse(StatusCode::MISDIRECTED_REQUEST, message);
        }
        if browser::cookie(headers, &self.cookie_name).is_none() {
            let token = request.uri.query().and_then(|query| query.strip_prefix("token="));
            return self.start(token.unwrap_or_default()).unwrap_or_else(|| forbidden(NO_SESSION));
        }
        if *method == Method::GET && path == "/" {
            return RequestDecision::Redirect { location: "/ui/".to_owned(), cookie: None };
        }
        if browser::is_file_request(method, path) {
            return RequestDecision::Forward;
        }
        if browser::is_cross_origin(headers, "http") {
            return forbidden("cross-origin requests to the dashboard are not allowed");
        }
        if !browser::is_session_request(method, path, headers) {
            return forbidden("the dashboard does not forward this request: use the command line");
        }
        // The daemon checks the ticket.
        let has_ticket = browser::download_ticket(method, path).is_some();
        if !has_ticket && browser::page_secret(headers) != Some(self.page_secret.as_str()) {
            return forbidden(NO_SESSION);
        }
        RequestDecision::Forward
    }

    /// Starts the session, if the token is correct and unused.
    fn start(&self, token: &str) -> Option<RequestDecision> {
        let is_valid = token == self.token && !self.is_token_used.swap(true, Ordering::Relaxed);
        is_valid.then(|| RequestDecision::Redirect {
            location: format!("/ui/#login={}", self.page_secret),
            cookie: Some(format!("{}=1; HttpOnly; SameSite=Strict; Path=/", self.cookie_name)),
        })
    }
}

/// Whether the request's `Host` header names the loopback interface. Any other name means that a foreign domain resolves
/// to this machine (DNS rebinding).
fn is_loopback_host(headers: &HeaderMap) -> bool {
    let host = headers.get(header::HOST).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    matches!(name, "127.0.0.1" | "localhost")
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: (&str, &str) = ("host", "127.0.0.1:8080");

    /// Returns the status for a request such as `GET /`, with 200 for one that is forwarded.
    fn status(session: &DashboardSession, line: &str, headers: &[(&str, &str)]) -> u16 {
        let (method, uri) = line.split_once(' ').unwrap();
        let request = http::Request::builder().method(method).uri(uri);
        let request = headers.iter().fold(request, |it, (name, value)| it.header(*name, *value));
        match session.decide(&request.body(()).unwrap().into_parts().0) {
            RequestDecision::Forward => 200,
            RequestDecision::Redirect { .. } => 303,
            RequestDecision::Refuse(status, _) => status.as_u16(),
        }
    }

    #[test]
    fn token_starts_one_session_and_only_at_a_loopback_host() {
        let session = DashboardSession::new().unwrap();
        let open = format!("GET /?token={}", session.token);
        for host in ["example.org:8080", "127.0.0.1.example.org", ""] {
            assert_eq!(status(&session, &open, &[("host", host)]), 421, "{host}");
        }
        assert_eq!(status(&session, "GET /?token=other", &[HOST]), 403);
        assert_eq!(status(&session, &open, &[("host", "localhost")]), 303);
        assert_eq!(status(&session, &open, &[HOST]), 403);
        assert_eq!(status(&session, "GET /ui/", &[HOST, ("cookie", "swarm-another=1")]), 403);
    }

    #[test]
    fn api_requests_need_the_cookie_the_page_secret_and_the_own_origin() {
        let session = DashboardSession::new().unwrap();
        let cookies = format!("swarm-another=1; {}=1", session.cookie_name);
        let cookie = ("cookie", cookies.as_str());
        let secret = ("x-swarm-page", session.page_secret.as_str());
        let origin = ("origin", "http://127.0.0.1:8080");
        assert_eq!(status(&session, "GET /ui/main.js", &[HOST, cookie]), 200);
        assert_eq!(status(&session, "GET /x/v1/me", &[HOST, cookie, secret]), 200);
        assert_eq!(status(&session, "GET /x/v1/me", &[HOST, cookie]), 403);
        assert_eq!(status(&session, "GET /x/v1/me", &[HOST, secret]), 403);
        let download = "GET /x/v1/volumes/db/download/ticket";
        assert_eq!(status(&session, download, &[HOST, cookie]), 200);
        assert_eq!(status(&session, download, &[HOST]), 403);
        assert_eq!(
            status(&session, "POST /x/v1/volumes/db/download", &[HOST, cookie, origin]),
            403
        );
        let change = "POST /api/containers/web/stop";
        assert_eq!(status(&session, change, &[HOST, cookie, secret, origin]), 200);
        assert_eq!(status(&session, change, &[HOST, cookie, secret]), 403);
        let other_port = ("origin", "http://127.0.0.1:3000");
        assert_eq!(status(&session, change, &[HOST, cookie, secret, other_port]), 403);
        for closed in ["POST /x/v1/recover", "POST /x/v1/backup", "GET /containers/json"] {
            assert_eq!(status(&session, closed, &[HOST, cookie, secret, origin]), 403, "{closed}");
        }
        let offered = format!("swarm, swarm-page.{}", session.page_secret);
        let handshake =
            [HOST, cookie, origin, ("upgrade", "websocket"), ("sec-websocket-protocol", &offered)];
        assert_eq!(status(&session, "GET /x/v1/map", &handshake), 200);
        assert_eq!(status(&session, "GET /x/v1/map", &handshake[..4]), 403);
    }
}
