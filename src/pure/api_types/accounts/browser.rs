//! The requests that a browser's session may make. A manager's login and the proxy of `swarm dashboard` both apply these
//! rules.
//!
//! Browsers send a cookie to every port of a host. A session therefore also needs a page secret, a CSRF token that only
//! pages of the dashboard's origin can read.

use http::{HeaderMap, Method, header};
use swarm_domain::text::url;

pub const WEBSOCKET_SUBPROTOCOL: &str = "swarm";
pub const PAGE_SECRET_HEADER: &str = "x-swarm-page";
/// The prefix of the subprotocol that carries the page secret, because a page cannot set the headers of a WebSocket.
const PAGE_SECRET_SUBPROTOCOL_PREFIX: &str = "swarm-page.";

pub fn is_file_request(method: &Method, path: &str) -> bool {
    let is_file = || segments(path).is_some_and(|it| it.len() > 1 && it[0] == "ui");
    is_read(method) && (path == "/ui/" || is_file())
}

/// Whether a browser's session may make an API request. `path` is a request's path or a route's pattern. Changes and
/// WebSockets must name their origin, which [`is_cross_origin`] checks; other upgrades are never allowed.
pub fn is_session_request(method: &Method, path: &str, headers: &HeaderMap) -> bool {
    let has_origin = headers.contains_key(header::ORIGIN);
    let is_allowed = if headers.contains_key(header::UPGRADE) {
        *method == Method::GET && is_websocket_request(headers) && has_origin
    } else {
        is_read(method)
            || (matches!(*method, Method::POST | Method::PUT | Method::DELETE) && has_origin)
    };
    is_allowed && is_session_path(path)
}

/// Whether a route's pattern is served at the dashboard's host name: the dashboard's files, and the API that it may call.
pub fn is_dashboard_route(route: &str) -> bool {
    route == "/" || route.starts_with("/ui/") || is_session_path(route)
}

fn is_session_path(path: &str) -> bool {
    let Some(segments) = segments(path) else { return false };
    match segments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        // These routes give access to an engine, to the cluster's keys, to this node's membership, or to a raw connection.
        ["x", "v1", "nodes", _, "engine", ..]
        | ["x", "v1", "backup" | "restore" | "recover" | "meet" | "local" | "ports", ..] => false,
        ["x", "v1", _, ..] | ["api", _, ..] => true,
        _ => false,
    }
}

/// Splits a path into its decoded segments. Returns `None` if a server could resolve the path to another one, because a
/// segment is empty, is `.` or `..`, or contains an encoded separator.
fn segments(path: &str) -> Option<Vec<String>> {
    let is_plain =
        |it: &String| !matches!(it.as_str(), "" | "." | "..") && !it.contains(['/', '\\']);
    let segments: Vec<_> = path.strip_prefix('/')?.split('/').map(url::unescape).collect();
    segments.iter().all(is_plain).then_some(segments)
}

fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
}

/// Whether the `Origin` or `Sec-Fetch-Site` header shows that a web page of another origin made the request. `scheme` is
/// the server's own. Clients other than browsers send neither header.
pub fn is_cross_origin(headers: &HeaderMap, scheme: &str) -> bool {
    let text = |name| headers.get(name).and_then(|it| it.to_str().ok());
    let own = format!("{scheme}://{}", text(header::HOST.as_str()).unwrap_or_default());
    headers.get(header::ORIGIN).is_some_and(|origin| origin.as_bytes() != own.as_bytes())
        || matches!(text("sec-fetch-site"), Some("cross-site" | "same-site"))
}

/// Whether a request asks for an upgrade to a WebSocket.
pub fn is_websocket_request(headers: &HeaderMap) -> bool {
    headers.get(header::UPGRADE).is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Returns the subprotocols that a WebSocket handshake offers.
pub fn subprotocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lists = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).into_iter();
    lists.filter_map(|it| it.to_str().ok()).flat_map(|it| it.split(',')).map(str::trim)
}

pub fn page_secret(headers: &HeaderMap) -> Option<&str> {
    if is_websocket_request(headers) {
        return subprotocols(headers)
            .find_map(|it| it.strip_prefix(PAGE_SECRET_SUBPROTOCOL_PREFIX));
    }
    headers.get(PAGE_SECRET_HEADER)?.to_str().ok()
}

/// Returns the ticket of a request that downloads a backup. A link cannot have headers, so the ticket stands for the page secret
/// of the request that has obtained it.
pub fn download_ticket(method: &Method, path: &str) -> Option<String> {
    match segments(path)?.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["x", "v1", "volumes", _, "download", ticket] if *method == Method::GET => {
            Some(ticket.to_owned())
        }
        _ => None,
    }
}

pub fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let all = headers.get_all(header::COOKIE).iter().filter_map(|it| it.to_str().ok());
    let mut pairs = all.flat_map(|it| it.split(';')).filter_map(|it| it.trim().split_once('='));
    pairs.find(|(key, _)| *key == name).map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let of = |(name, value): &(&'static str, &str)| {
            (header::HeaderName::from_static(name), value.parse().unwrap())
        };
        pairs.iter().map(of).collect()
    }

    #[test]
    fn sessions_reach_only_the_dashboards_routes() {
        let is_open = |path| is_session_request(&Method::GET, path, &HeaderMap::new());
        for path in ["/x/v1/status", "/x/v1/backups", "/api/services/engine", "/x/v1/stacks/a%20b"]
        {
            assert!(is_open(path), "{path}");
        }
        for path in [
            "",
            "/services",
            "/v1.41/x/v1/status",
            "/x/v1",
            "/x/v1/nodes/{id}/engine/{*path}",
            "/x/v1/nodes/a/%65ngine/info",
            "/x/v1/backup",
            "/x/v1/recover",
            "/x/v1//recover",
            "/x/v1/./recover",
            "/api/../containers/json",
            "/api/%2e%2E/containers/json",
            "/api/..%2Fcontainers/json",
            "/api/..%5Ccontainers/json",
            "//api/services",
        ] {
            assert!(!is_open(path), "{path}");
        }
        assert!(
            is_file_request(&Method::GET, "/ui/") && is_file_request(&Method::GET, "/ui/a/b.js")
        );
        assert!(
            !is_file_request(&Method::GET, "/ui/../info") && !is_file_request(&Method::GET, "/ui")
        );
        assert!(!is_file_request(&Method::POST, "/ui/"));
    }

    #[test]
    fn changes_and_websockets_need_an_origin_and_other_upgrades_are_refused() {
        let is_open = |method, pairs: &[(&'static str, &str)]| {
            is_session_request(&method, "/x/v1/map", &headers(pairs))
        };
        let origin = ("origin", "https://a.test");
        assert!(is_open(Method::POST, &[origin]) && !is_open(Method::POST, &[]));
        assert!(is_open(Method::GET, &[origin, ("upgrade", "websocket")]));
        assert!(!is_open(Method::GET, &[("upgrade", "websocket")]));
        assert!(!is_open(Method::POST, &[origin, ("upgrade", "websocket")]));
        assert!(!is_open(Method::GET, &[origin, ("upgrade", "tcp")]));
        assert!(!is_open(Method::CONNECT, &[origin]));
    }

    #[test]
    fn another_port_or_scheme_is_another_origin() {
        let is_other = |origin| {
            is_cross_origin(&headers(&[("origin", origin), ("host", "a.test:2376")]), "https")
        };
        assert!(!is_other("https://a.test:2376"));
        assert!(
            is_other("https://a.test:30000") && is_other("http://a.test:2376") && is_other("null")
        );
        assert!(!is_cross_origin(&headers(&[("host", "a")]), "https"));
        assert!(is_cross_origin(&headers(&[("sec-fetch-site", "same-site")]), "https"));
    }
}
