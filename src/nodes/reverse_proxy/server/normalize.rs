//! Normalizes a request's host and path into the canonical form that is used for routing and forwarding. This module does
//! no I/O.

use std::borrow::Cow;
use std::net::Ipv6Addr;

use http::header::HOST;
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderValue, Uri};

/// The reason why a request is rejected before routing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MalformedRequest {
    /// The host is missing, repeated or invalid.
    Host,
    /// The request is rejected because its path cannot be forwarded to a backend.
    Path,
}

/// Determines a request's host and makes it the only `Host` header, also for HTTP/2 and absolute-form targets (`GET
/// http://host/`). Returns the host in the form that routes use.
pub(super) fn normalize_host(head: &mut Parts) -> Result<String, MalformedRequest> {
    let mut host_headers = head.headers.get_all(HOST).iter();
    let (field, others) = (host_headers.next(), host_headers.next());
    if others.is_some() {
        return Err(MalformedRequest::Host);
    }
    if let Some(authority) = head.uri.authority() {
        let host = host_name(authority.as_str()).ok_or(MalformedRequest::Host)?;
        if field.is_none_or(|field| field.as_bytes() != authority.as_str().as_bytes()) {
            let field =
                HeaderValue::from_str(authority.as_str()).map_err(|_| MalformedRequest::Host)?;
            head.headers.insert(HOST, field);
        }
        return Ok(host);
    }
    field.and_then(|field| field.to_str().ok()).and_then(host_name).ok_or(MalformedRequest::Host)
}

/// Returns a host in the form that routes use: lower case, without port, brackets and trailing dot. `None` if it is
/// invalid.
fn host_name(text: &str) -> Option<String> {
    let is_port = |port: &str| port.is_empty() || port.parse::<u16>().is_ok();
    if let Some(rest) = text.strip_prefix('[') {
        let (address, port) = rest.split_once(']')?;
        let is_valid = port.is_empty() || port.strip_prefix(':').is_some_and(is_port);
        return address.parse::<Ipv6Addr>().ok().filter(|_| is_valid).map(|it| it.to_string());
    }
    let (name, port) = text.split_once(':').unwrap_or((text, ""));
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let is_host = (1..=253).contains(&name.len()) && name.bytes().all(is_valid) && is_port(port);
    is_host.then(|| name.to_ascii_lowercase())
}

/// Returns a normalized host as it is written in a URL: an IPv6 address has brackets.
pub(super) fn url_host(host: &str) -> Cow<'_, str> {
    if host.contains(':') { format!("[{host}]").into() } else { host.into() }
}

/// Normalizes the request target for forwarding: path and query only, no unnecessary percent-encoding, no repeated
/// slashes, no `.` and `..` segments. A route that protects a path relies on this. Returns the former path if it differs.
pub(super) fn normalize_path(head: &mut Parts) -> Result<Option<String>, MalformedRequest> {
    let uri = &head.uri;
    let path = match normalized_path(uri.path()) {
        Some(path) => path,
        None if uri.authority().is_none() => return Ok(None),
        // HTTP/2 requests always have an authority.
        None if uri.path_and_query().is_some_and(|it| it.as_str().starts_with('/')) => {
            head.uri = uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
            return Ok(None);
        }
        None => uri.path().to_owned(),
    };
    let former = (path != uri.path()).then(|| uri.path().to_owned());
    set_path(head, &path).map_err(|_| MalformedRequest::Path)?;
    Ok(former)
}

/// Replaces a request's path and keeps its query.
pub(super) fn set_path(head: &mut Parts, path: &str) -> Result<(), http::Error> {
    let target = match head.uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    head.uri = Uri::from(PathAndQuery::try_from(target)?);
    Ok(())
}

/// Whether a path has a `.` or `..` segment.
pub(super) fn has_dot_segment(path: &str) -> bool {
    path.split('/').any(|segment| segment == "." || segment == "..")
}

/// Returns a path without unnecessary percent-encoding, repeated slashes and dot segments; `None` if there is nothing to
/// change.
fn normalized_path(path: &str) -> Option<String> {
    let may_change = |pair: &[u8]| matches!(pair, [b'/', b'/' | b'.'] | [_, b'%']);
    if !path.starts_with('/') || !path.as_bytes().windows(2).any(may_change) {
        return None;
    }
    Some(remove_dot_segments(&merge_slashes(&decode_unreserved(path))))
}

/// Decodes the characters that need no percent-encoding, among them the dot.
pub(super) fn decode_unreserved(path: &str) -> String {
    decode(path, |byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
}

/// Replaces repeated slashes with one.
pub(super) fn merge_slashes(path: &str) -> String {
    let mut merged = String::with_capacity(path.len());
    for character in path.chars() {
        if character != '/' || !merged.ends_with('/') {
            merged.push(character);
        }
    }
    merged
}

/// Resolves the `.` and `..` segments of an absolute path (RFC 3986, 5.2.4).
pub(super) fn remove_dot_segments(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    let mut rest = path.split('/').skip(1).peekable();
    while let Some(part) = rest.next() {
        if part == ".." {
            parts.pop();
        }
        if !matches!(part, "." | "..") {
            parts.push(part);
        } else if rest.peek().is_none() {
            parts.push("");
        }
    }
    format!("/{}", parts.join("/"))
}

/// Decodes a path for matching against rules. Reserved and control characters stay percent-encoded.
pub(super) fn decode_for_matching(path: &str) -> Cow<'_, str> {
    if !path.contains('%') {
        return Cow::Borrowed(path);
    }
    Cow::Owned(decode(path, |byte| {
        !byte.is_ascii_control() && !b":/?#[]@!$&'()*+,;=%".contains(&byte)
    }))
}

/// Percent-decodes the selected bytes. Returns the path unchanged if the result is not valid UTF-8.
fn decode(path: &str, wanted: impl Fn(u8) -> bool) -> String {
    let bytes = path.as_bytes();
    let digit = |at: usize| bytes.get(at).and_then(|it| char::from(*it).to_digit(16));
    let mut decoded = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while let Some(byte) = bytes.get(at) {
        let escaped = (*byte == b'%').then(|| Some(digit(at + 1)? * 16 + digit(at + 2)?)).flatten();
        match escaped.and_then(|it| u8::try_from(it).ok()).filter(|it| wanted(*it)) {
            Some(escaped) => (decoded.push(escaped), at += 3).1,
            None => (decoded.push(*byte), at += 1).1,
        }
    }
    String::from_utf8(decoded).unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_normalized() {
        assert_eq!(host_name("Shop.Example.:8080").as_deref(), Some("shop.example"));
        assert_eq!(host_name("[::1]:80").as_deref(), Some("::1"));
        for bad in ["", ":80", "a b", "a/b", "a:b", "a@b", "[::1", "[::1]x", "a:99999"] {
            assert_eq!(host_name(bad), None, "{bad}");
        }
    }

    #[test]
    fn dot_segments_slashes_and_escapes_cannot_bypass_a_protected_path() {
        let forms = [
            ("/a/../admin", "/admin"),
            ("/a/%2e%2E/admin", "/admin"),
            ("/%61dmin/.", "/admin/"),
            ("/../../x", "/x"),
            ("//admin", "/admin"),
            ("/a///b//", "/a/b/"),
            ("/a//../admin", "/admin"),
            ("//", "/"),
            ("/a/..", "/"),
            ("/a%2F..%2Fb", "/a%2F..%2Fb"),
            ("/caf%C3%A9/100%", "/caf%C3%A9/100%"),
        ];
        for (path, normal) in forms {
            assert_eq!(normalized_path(path).as_deref().unwrap_or(path), normal);
        }
        assert_eq!(decode_for_matching("/caf%C3%A9%20%2F"), "/café %2F");
        assert_eq!(decode_for_matching("/%ff"), "/%ff");
    }
}
