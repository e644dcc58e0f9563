//! The headers that the proxy removes from and adds to requests and responses. This module does no I/O.
//!
//! Hop-by-hop headers are removed in both directions: `Connection` and those that it names, `Keep-Alive`, `Proxy-Connection`,
//! `TE` other than `trailers`, and `Upgrade` outside of an upgrade. `Proxy-Authorization` reaches only the service for forward
//! authentication, and a task's `Proxy-Authenticate` is removed. Over HTTP/1, names are capitalized, as in `Content-Type`.
//!
//! `X-Forwarded-Port` is the port in `Host`, or else 80 or 443 by `X-Forwarded-Proto`. A trusted proxy's `X-Real-Ip` is kept, or
//! else set to its own address. Its `X-Forwarded-Prefix` values come first, and its `X-Forwarded-Server` is replaced. A route
//! that sets `X-Replaced-Path` drops the client's.
//!
//! The differences from Traefik have these reasons. Frameworks check `X-Forwarded-Proto` for `https`, not `wss`. CGI programs
//! take `Proxy` for `HTTP_PROXY`, so it is removed from all requests, as are forwarding headers spelled with `_`. An added
//! `Accept-Encoding` would make tasks compress in vain. Many servers would join `Cookie` headers with a comma. `redirectscheme`
//! must let a forwarded port such as 8443 work. A WebSocket handshake may renew a session cookie. A weak `ETag` and `Vary` let
//! caches keep compressed variants apart. `tests/proxy/differences.mjs` has the exact differences.

use std::net::IpAddr;

use http::header::{CONNECTION, CONTENT_LENGTH, COOKIE, HOST, TE, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use swarm_env::Instant;

use super::service_index::ServiceCall;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
pub(super) const FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const FORWARDED_SERVER: HeaderName = HeaderName::from_static("x-forwarded-server");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
const PROXY_CONNECTION: HeaderName = HeaderName::from_static("proxy-connection");
/// The hop-by-hop headers, in addition to those that `Connection` lists.
const HOP_BY_HOP_HEADERS: [&str; 6] =
    ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"];

/// The values of the `X-Forwarded-*` headers for a client's connection.
#[derive(Clone, Debug)]
pub(super) struct ForwardedHeaders {
    address: HeaderValue,
    /// Whether the connection uses TLS.
    secure: bool,
    trusted: bool,
}

impl ForwardedHeaders {
    /// Prepares the values of the `X-Forwarded-*` headers for a client's connection.
    pub(super) fn new(connection_info: ConnectionInfo) -> Self {
        let ConnectionInfo { client, secure, trusted, .. } = connection_info;
        let address = HeaderValue::from_str(&client.to_string());
        Self {
            address: address.unwrap_or_else(|_| HeaderValue::from_static("unknown")),
            secure,
            trusted,
        }
    }

    /// Sets the forwarding headers on a request, replacing any that an untrusted client sent. `server` is the node's host name.
    /// Returns whether the client used TLS, to this proxy or to a trusted proxy in front of it.
    pub(super) fn apply(&self, headers: &mut HeaderMap, server: Option<&HeaderValue>) -> bool {
        let spoofable: Vec<HeaderName> =
            headers.keys().filter(|name| self.must_strip(name.as_str())).cloned().collect();
        for header_name in spoofable {
            headers.remove(header_name);
        }
        let (mut secure, mut chain) = (self.secure, None);
        if self.trusted {
            let before = headers.get_all(FORWARDED_FOR).iter().map(HeaderValue::as_bytes);
            let senders: Vec<&[u8]> = before.chain([self.address.as_bytes()]).collect();
            chain = HeaderValue::from_bytes(&senders.join(&b", "[..])).ok();
            // For WebSockets, Traefik reports the protocol as `ws` or `wss`.
            let proto = headers.get(FORWARDED_PROTO).filter(|it| !it.is_empty());
            secure = proto.map_or(secure, |it| it == "https" || it == "wss");
        }
        let (proto, default_port) = if secure {
            (const { HeaderValue::from_static("https") }, const { HeaderValue::from_static("443") })
        } else {
            (const { HeaderValue::from_static("http") }, const { HeaderValue::from_static("80") })
        };
        let host = headers.get(HOST).cloned();
        let port = host.as_ref().and_then(port_of).map_or(default_port, HeaderValue::from);
        headers.insert(FORWARDED_FOR, chain.unwrap_or_else(|| self.address.clone()));
        let mut fill = |name: HeaderName, value: HeaderValue| {
            if !self.trusted || headers.get(&name).is_none_or(HeaderValue::is_empty) {
                headers.insert(name, value);
            }
        };
        fill(FORWARDED_PROTO, proto);
        fill(FORWARDED_PORT, port);
        fill(REAL_IP, self.address.clone());
        if let Some(host) = host {
            fill(FORWARDED_HOST, host);
        }
        if let Some(server) = server {
            headers.insert(FORWARDED_SERVER, server.clone());
        }
        secure
    }

    /// Names the caller of a call between services in `X-Forwarded-For`, unless the caller forwards for someone else.
    pub(super) fn name_caller(&self, headers: &mut HeaderMap) {
        headers.entry(FORWARDED_FOR).or_insert_with(|| self.address.clone());
    }

    /// Whether a header must be removed because only a proxy may set it. CGI-style programs treat `X_Real_Ip` like
    /// `X-Real-Ip`, so names with underscores are removed even from trusted proxies.
    fn must_strip(&self, name: &str) -> bool {
        if !matches!(name.as_bytes().first(), Some(b'x' | b'f' | b'p')) {
            return false;
        }
        let mut plain = name;
        let replaced;
        if name.contains('_') {
            replaced = name.replace('_', "-");
            plain = &replaced;
        } else if self.trusted && name != "proxy" {
            return false;
        }
        plain.starts_with("x-forwarded-")
            || ["x-real-ip", "x-scheme", "forwarded", "proxy"].contains(&plain)
    }
}

/// Makes a header value that lives as long as the process, so that threads copy it without a shared reference count.
pub(super) fn static_value(text: String) -> Option<HeaderValue> {
    text.bytes().all(|it| it.is_ascii_graphic()).then(|| HeaderValue::from_static(text.leak()))
}

/// Returns the port in a `Host` header.
pub(super) fn port_of(host: &HeaderValue) -> Option<u16> {
    host.as_bytes().last().filter(|it| it.is_ascii_digit())?;
    host.to_str().ok()?.rsplit_once(':')?.1.parse().ok()
}

/// Declares a request body's framing where hyper does not: it would drop a `GET` body of unknown length, and send an empty
/// `POST` without the `Content-Length` that some servers require.
pub(super) fn set_framing(head: &mut Parts, length: Option<u64>) {
    match (&head.method, length) {
        (&Method::GET, None) => {
            head.headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        (&Method::POST | &Method::PUT | &Method::PATCH, Some(0)) => {
            head.headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        _ => {}
    }
}

/// Returns the client behind trusted proxies: the last address in `X-Forwarded-For` that is not a trusted proxy.
pub(super) fn forwarded_client_ip(
    headers: &HeaderMap,
    trusts: impl Fn(IpAddr) -> bool,
) -> Option<IpAddr> {
    let chain = headers.get(FORWARDED_FOR)?.to_str().ok()?;
    let senders = chain.rsplit(',').map_while(|it| it.trim().parse().ok());
    senders.into_iter().find(|it| !trusts(*it))
}

/// Removes the hop-by-hop headers. Returns the protocol that the request or response upgrades to, if any.
pub(super) fn remove_hop_by_hop(headers: &mut HeaderMap) -> Option<HeaderValue> {
    // Fast path: most messages have none of these, or only `Connection: keep-alive`.
    let mut found = headers.iter().filter(|(name, _)| HOP_BY_HOP_HEADERS.contains(&name.as_str()));
    let (name, value) = found.next()?;
    if name == CONNECTION && value == "keep-alive" && found.next().is_none() {
        headers.remove(CONNECTION);
        return None;
    }
    let upgrade = headers.remove(UPGRADE);
    let takes_trailers = headers.get_all(TE).iter().any(|it| contains(it, "trailers"));
    let mut upgrades = false;
    if headers.contains_key(CONNECTION) {
        let options: Vec<HeaderValue> = headers.get_all(CONNECTION).iter().cloned().collect();
        headers.remove(CONNECTION);
        for option in options.iter().filter_map(|it| it.to_str().ok()).flat_map(|it| it.split(','))
        {
            let option = option.trim();
            upgrades |= option.eq_ignore_ascii_case("upgrade");
            if !is_end_to_end(&option.to_ascii_lowercase()) {
                headers.remove(option);
            }
        }
    }
    for name in [KEEP_ALIVE, PROXY_CONNECTION, TE, TRANSFER_ENCODING] {
        headers.remove(name);
    }
    if takes_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    // Requests after an upgrade to HTTP/2 would bypass routing.
    upgrade.filter(|it| upgrades && !contains(it, "h2c"))
}

/// Whether a header is kept even if `Connection` lists it: framing headers and forwarding headers.
fn is_end_to_end(name: &str) -> bool {
    ["host", "content-length", "x-real-ip"].contains(&name) || name.starts_with("x-forwarded-")
}

/// Sets the headers that request or accept a protocol upgrade.
pub(super) fn set_upgrade(headers: &mut HeaderMap, protocol: HeaderValue) {
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, protocol);
}

/// Joins several `Cookie` headers into one, as HTTP/1.1 requires; HTTP/2 may split them.
pub(super) fn join_cookies(headers: &mut HeaderMap) {
    let cookies = headers.get_all(COOKIE);
    if cookies.iter().nth(1).is_none() {
        return;
    }
    let cookies: Vec<&[u8]> = cookies.iter().map(HeaderValue::as_bytes).collect();
    if let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..])) {
        headers.insert(COOKIE, joined);
    }
}

/// Whether a comma-separated header value contains a token, ignoring its parameters.
pub(super) fn contains(value: &HeaderValue, word: &str) -> bool {
    let words = value.to_str().unwrap_or_default().split(',');
    words
        .map(|it| it.split(';').next().unwrap_or_default())
        .any(|it| it.trim().eq_ignore_ascii_case(word))
}

/// The properties of a client's connection, as determined when it is accepted.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConnectionInfo {
    pub(super) client: IpAddr,
    /// The client's port; 0 if the address came from a PROXY protocol header.
    pub(super) port: u16,
    /// The address of this node that the client connected to.
    pub(super) local_ip: IpAddr,
    pub(super) trusted: bool,
    /// Whether the connection uses TLS.
    pub(super) secure: bool,
    pub(super) http_version: HttpVersion,
    /// The ends of the connection if the client is a task that calls a service; `None` for a client of routes.
    pub(super) service_call: Option<ServiceCall>,
    pub(super) at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HttpVersion {
    /// HTTP/1.x: one request at a time.
    Http1,
    /// HTTP/2: many concurrent requests.
    Http2,
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use swarm_env::Instant;

    use super::*;

    fn header_map(pairs: &[(&str, &str)]) -> HeaderMap {
        let parse = |(name, value): &(&str, &str)| {
            (
                HeaderName::from_bytes(name.as_bytes()).unwrap(),
                HeaderValue::from_str(value).unwrap(),
            )
        };
        pairs.iter().map(parse).collect()
    }

    #[test]
    fn forwarded_headers_are_accepted_only_from_trusted_proxies() {
        let spoofable = header_map(&[
            ("host", "a.test"),
            ("x-forwarded-for", "1.1.1.1"),
            ("x_forwarded_for", "2.2.2.2"),
            ("x-real-ip", "3.3.3.3"),
            ("X_Real-Ip", "3.3.3.3"),
            ("x-forwarded-prefix", "/x"),
            ("forwarded", "for=4.4.4.4"),
            ("proxy", "http://evil.test"),
            ("x-other", "stays"),
        ]);
        let client = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 9));
        let (http_version, at, port) = (HttpVersion::Http1, Instant::default(), 1);
        let (trusted, secure, local_ip) = (false, true, client);
        let service_call = None;
        let stranger = ConnectionInfo {
            client,
            port,
            local_ip,
            trusted,
            secure,
            http_version,
            service_call,
            at,
        };
        let mut told = spoofable.clone();
        ForwardedHeaders::new(stranger).apply(&mut told, None);
        let expected = header_map(&[
            ("host", "a.test"),
            ("x-other", "stays"),
            ("x-forwarded-for", "10.0.0.9"),
            ("x-forwarded-proto", "https"),
            ("x-forwarded-port", "443"),
            ("x-real-ip", "10.0.0.9"),
            ("x-forwarded-host", "a.test"),
        ]);
        assert_eq!(told, expected);
        let mut told = spoofable;
        ForwardedHeaders::new(ConnectionInfo { trusted: true, secure: false, ..stranger })
            .apply(&mut told, None);
        assert_eq!(told["x-forwarded-for"], "1.1.1.1, 10.0.0.9");
        assert_eq!(told["x-real-ip"], "3.3.3.3");
        // The client behind the proxy, and behind two of them.
        let client_address = |proxies: &[&str]| {
            forwarded_client_ip(&told, |it| proxies.contains(&&*it.to_string()))
                .map(|it| it.to_string())
        };
        assert_eq!(client_address(&["10.0.0.9"]).unwrap(), "1.1.1.1");
        assert_eq!(client_address(&["10.0.0.9", "1.1.1.1"]), None);
        assert_eq!(client_address(&[]).unwrap(), "10.0.0.9");
        assert!(!told.contains_key("x_forwarded_for") && !told.contains_key("proxy"));
    }

    #[test]
    fn forwarded_port_is_the_one_that_the_client_used() {
        for (trusted, host, sent, port) in [
            (false, "a.test:8080", ("x-forwarded-port", "1"), "8080"),
            (false, "[::1]", ("x-forwarded-proto", "https"), "80"),
            (true, "10.0.0.1", ("x-forwarded-proto", "https"), "443"),
            (true, "[::1]:8080", ("x-forwarded-port", ""), "8080"),
            (true, "a.test:8080", ("x-forwarded-port", "1"), "1"),
        ] {
            let mut headers = header_map(&[("host", host), sent]);
            let address = HeaderValue::from_static("10.0.0.9");
            ForwardedHeaders { address, secure: false, trusted }.apply(&mut headers, None);
            assert_eq!(headers[FORWARDED_PORT], port, "{host} {sent:?}");
        }
    }

    #[test]
    fn hop_by_hop_headers_are_removed() {
        let mut sent = header_map(&[
            ("connection", "keep-alive, X-Secret, Upgrade, Host"),
            ("x-secret", "1"),
            ("host", "a.test"),
            ("upgrade", "websocket"),
            ("keep-alive", "timeout=5"),
            ("te", "gzip, trailers"),
            ("transfer-encoding", "chunked"),
        ]);
        assert_eq!(remove_hop_by_hop(&mut sent).unwrap(), "websocket");
        assert_eq!(sent, header_map(&[("host", "a.test"), ("te", "trailers")]));
        assert_eq!(remove_hop_by_hop(&mut header_map(&[("upgrade", "h2c")])), None);
        for more in [None, Some(("keep-alive", "timeout=5")), Some(("connection", "close"))] {
            let all: Vec<_> = [("connection", "keep-alive"), ("host", "a.test")]
                .into_iter()
                .chain(more)
                .collect();
            let mut sent = header_map(&all);
            assert_eq!(remove_hop_by_hop(&mut sent), None);
            assert_eq!(sent, header_map(&[("host", "a.test")]));
        }
    }
}
