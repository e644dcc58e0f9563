//! Parses the `swarm.route.*` labels for middlewares: access control, rate limits and headers.

use std::collections::BTreeMap;

use super::labels::{LabelDiagnostics, RoutingLabelGroup, list};
use super::middleware::{check_user, is_valid_header};
use super::native::addresses;
use super::rule::is_range;
use super::services::RoutedServices;
use super::{Middleware, ProxyProtocolVersion, RouteAddress, forward_auth};
use crate::collections::CollectMap as _;

/// The identity headers that are copied from a forward auth response by default.
const DEFAULT_AUTH_RESPONSE_HEADERS: &str = "Remote-User,Remote-Groups,Remote-Name,Remote-Email,X-Forwarded-User,X-Auth-Request-User,\
                    X-Auth-Request-Email";
/// The header that is only sent over TLS.
const HSTS_HEADER: &str = "strict-transport-security";

/// Builds the route's middlewares; `None` if a setting that may restrict access is invalid.
pub(super) fn middlewares(
    settings: &mut RoutingLabelGroup,
    all: &RoutedServices<'_>,
    notes: &mut LabelDiagnostics<'_>,
) -> Option<Vec<Middleware>> {
    type Reader = fn(&str) -> Result<Middleware, String>;
    let (mut made, mut is_understood) = (Vec::new(), true);
    let readers: [(&str, Reader); 3] = [("allow", allow), ("limit", limit), ("password", password)];
    for (setting, read) in readers {
        let Some(text) = settings.take(setting) else { continue };
        match read(&text) {
            Ok(middleware) => made.push(middleware),
            Err(error) => {
                notes.reject(setting, error);
                is_understood = false;
            }
        }
    }
    let response_headers = settings.take("auth.headers");
    if let Some(address) = settings.take("auth") {
        let service = notes.service;
        let mut asked = RoutingLabelGroup::default();
        asked.0.insert("address".to_owned(), address);
        asked.0.insert(
            "authresponseheaders".to_owned(),
            response_headers.unwrap_or_else(|| DEFAULT_AUTH_RESPONSE_HEADERS.to_owned()),
        );
        let read = forward_auth::read(&mut asked);
        let read = read.and_then(|mut auth| auth.resolve_service(all, service).map(|()| auth));
        match read {
            Ok(auth) => made.push(Middleware::ForwardAuth(Box::new(auth))),
            Err(error) => {
                notes.reject("auth", error);
                is_understood = false;
            }
        }
    }
    made.extend(headers(settings, notes));
    is_understood.then_some(made)
}

fn allow(text: &str) -> Result<Middleware, String> {
    let ranges: Vec<String> = addresses(text).map(str::to_owned).collect();
    let bad = ranges.iter().find(|range| !is_range(range));
    match bad.cloned().or_else(|| ranges.is_empty().then(String::new)) {
        Some(bad) => Err(format!("{bad:?} is not an IP address or a range such as 10.0.0.0/8")),
        None => Ok(Middleware::IpAllowList(ranges)),
    }
}

fn password(text: &str) -> Result<Middleware, String> {
    let users = list(text);
    users.iter().try_for_each(|user| check_user(user))?;
    if users.is_empty() {
        return Err("the label must list at least one user, as name:hash".to_owned());
    }
    Ok(Middleware::BasicAuth { users, realm: "restricted".to_owned(), remove_header: false })
}

/// Parses a per-client rate limit: `100/s`, `20/m` or `500/h`.
fn limit(text: &str) -> Result<Middleware, String> {
    let parts = text.trim().split_once('/');
    let number = parts.and_then(|(number, _)| number.trim().parse().ok());
    let period_ms = parts.and_then(|(_, unit)| match unit.trim() {
        "s" => Some(1_000),
        "m" | "min" => Some(60_000),
        "h" => Some(3_600_000),
        _ => None,
    });
    match (number, period_ms) {
        (Some(average @ 1..=1_000_000), Some(period_ms)) => {
            Ok(Middleware::RateLimit { average, period_ms, burst: average })
        }
        _ => Err(format!("{text:?} is not a request rate per client, such as 100/s or 20/m")),
    }
}

/// Parses response headers (`header.NAME`) and request headers (`request-header.NAME`); an empty value removes the
/// header.
fn headers(
    settings: &mut RoutingLabelGroup,
    notes: &mut LabelDiagnostics<'_>,
) -> Option<Middleware> {
    let mut fields = |prefix: &str| {
        let mut fields = BTreeMap::new();
        for (name, value) in settings.take_prefixed(prefix) {
            if is_valid_header(&name, &value) {
                fields.insert(name.to_ascii_lowercase(), value);
            } else {
                notes.ignore(&format!("{prefix}{name}"), "the header name or value is invalid");
            }
        }
        fields
    };
    let (mut response, request) = (fields("header."), fields("request-header."));
    let secure = response.remove_entry(HSTS_HEADER).into_iter().collect_map();
    let is_any = !(request.is_empty() && response.is_empty() && secure.is_empty());
    is_any.then_some(Middleware::Headers { request, response, secure })
}

/// Parses the PROXY protocol version that the tasks expect.
pub(super) fn proxy_protocol(
    settings: &mut RoutingLabelGroup,
) -> Result<Option<ProxyProtocolVersion>, String> {
    match settings.take("proxy-protocol").as_deref().map(str::trim) {
        None => Ok(None),
        Some("1") => Ok(Some(ProxyProtocolVersion::V1)),
        Some("2") => Ok(Some(ProxyProtocolVersion::V2)),
        Some(other) => Err(format!("{other:?} is not a PROXY protocol version: use 1 or 2")),
    }
}

/// Redirects clients to the same path at another address. The scheme is kept, since the target may have no certificate
/// yet.
pub(super) fn redirect(target: &RouteAddress) -> Middleware {
    let scheme = if target.https { "${1}" } else { "http" };
    Middleware::RedirectRegex {
        regex: "^([a-z]+)://[^/]+(.*)$".to_owned(),
        replacement: format!("{scheme}://{}{}${{2}}", target.host, target.path),
        permanent: true,
    }
}
