//! Middleware: the processing that a route applies to requests and responses, besides forwarding them.

mod basic_auth;
pub(super) mod compress;
mod cors;
pub(super) mod forward_auth;
mod limits;
mod rewrite;

use std::net::IpAddr;

use http::header::{HOST, ORIGIN, VARY};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use ipnet::IpNet;
use regex_automata::meta::Regex;

use self::basic_auth::BasicAuthenticator;
use self::cors::CorsHandler;
use self::forward_auth::ForwardAuthClient;
pub(super) use self::limits::ConcurrencyPermit;
use swarm_domain::route::Middleware;
use swarm_domain::text::url;

use self::limits::{ConcurrencyLimiter, RateLimiter};
use self::rewrite::RegexRewrite;
use super::context::RequestContext;
use super::headers::{FORWARDED_PREFIX, port_of};
use super::matcher::{compile, parse_ip_range};
use super::normalize;
use super::pages::{self, ErrorPageFormat, LocalResponse, ProxyError, RedirectKind};
use super::raw_path::{RawPath, redirect_target};

/// One middleware of a route, compiled and ready to run.
#[derive(Debug)]
pub(super) enum CompiledMiddleware {
    BasicAuth(BasicAuthenticator),
    /// Redirects to another scheme and port, permanently or temporarily.
    RedirectScheme(String, Option<u16>, RedirectKind),
    /// Redirects to a rewritten URL, permanently or temporarily.
    RedirectRegex(RegexRewrite, RedirectKind),
    Headers(HeaderChanges),
    StripPrefix(Vec<String>),
    StripPrefixRegex(Regex),
    AddPrefix(String),
    ReplacePath(String),
    ReplacePathRegex(RegexRewrite),
    Compress,
    RateLimit(RateLimiter),
    IpAllowList(Vec<IpNet>),
    InFlight(ConcurrencyLimiter),
    /// Limits the size of the request body, in bytes.
    RequestBodyLimit(u64),
    ForwardAuth(Box<ForwardAuthClient>),
    Cors(CorsHandler),
    ErrorPages(ErrorPages),
}

/// The middleware that replaces responses with certain status codes by error pages that it fetches from another backend
/// pool.
#[derive(Debug)]
pub(super) struct ErrorPages {
    statuses: Vec<(u16, u16)>,
    pub(super) pool: String,
    path: String,
}

/// The properties of a request, besides its head, that middleware can use.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestInfo<'a> {
    pub(super) client: IpAddr,
    /// Whether the client used TLS, to this proxy or to a trusted proxy in front of it.
    pub(super) secure: bool,
    pub(super) host: &'a str,
    pub(super) page_format: ErrorPageFormat,
    /// The path that the client sent, if it is not normalized and the route asks for it.
    pub(super) raw_path: Option<&'a RawPath>,
}

/// A list of headers to set; a header without a value is removed.
type HeaderList = Vec<(HeaderName, Option<HeaderValue>)>;

/// The header changes for requests, for responses, and for responses over TLS.
#[derive(Debug)]
pub(super) struct HeaderChanges {
    request: HeaderList,
    response: HeaderList,
    secure: HeaderList,
}

impl CompiledMiddleware {
    /// Compiles a middleware. `Err` describes why it is invalid.
    pub(super) fn new(middleware: &Middleware) -> Result<Self, String> {
        let redirect_kind =
            |it: bool| if it { RedirectKind::Permanent } else { RedirectKind::Temporary };
        Ok(match middleware {
            Middleware::BasicAuth { users, realm, remove_header } => {
                let mut basic_auth = BasicAuthenticator::new(users, realm)?;
                basic_auth.remove_header = *remove_header;
                Self::BasicAuth(basic_auth)
            }
            Middleware::RedirectScheme { scheme, port, permanent } => {
                Self::RedirectScheme(scheme.clone(), *port, redirect_kind(*permanent))
            }
            Middleware::RedirectRegex { regex, replacement, permanent } => Self::RedirectRegex(
                RegexRewrite::new(regex, replacement)?,
                redirect_kind(*permanent),
            ),
            Middleware::Headers { request, response, secure } => {
                let [request, response, secure] =
                    [request, response, secure].map(parse_header_list);
                Self::Headers(HeaderChanges {
                    request: request?,
                    response: response?,
                    secure: secure?,
                })
            }
            Middleware::StripPrefix(prefixes) => Self::StripPrefix(prefixes.clone()),
            Middleware::StripPrefixRegex(regex) => Self::StripPrefixRegex(compile(regex)?),
            Middleware::AddPrefix(prefix) => Self::AddPrefix(prefix.clone()),
            Middleware::ReplacePath(path) => Self::ReplacePath(path.clone()),
            Middleware::ReplacePathRegex { regex, replacement } => {
                Self::ReplacePathRegex(RegexRewrite::new(regex, replacement)?)
            }
            Middleware::Compress => Self::Compress,
            Middleware::RateLimit { average, period_ms, burst } => {
                Self::RateLimit(RateLimiter::new(*average, *period_ms, *burst))
            }
            Middleware::IpAllowList(ranges) => Self::IpAllowList(
                ranges.iter().map(|it| parse_ip_range(it)).collect::<Result<_, _>>()?,
            ),
            Middleware::InFlight(most) => Self::InFlight(ConcurrencyLimiter::new(*most)),
            Middleware::RequestBodyLimit(bytes) => Self::RequestBodyLimit(*bytes),
            Middleware::ForwardAuth(spec) => {
                Self::ForwardAuth(Box::new(ForwardAuthClient::new(spec)?))
            }
            Middleware::Cors(policy) => Self::Cors(CorsHandler::new(policy)?),
            Middleware::ErrorPages { statuses, pool, path } => Self::ErrorPages(ErrorPages {
                statuses: statuses.clone(),
                pool: pool.clone(),
                path: path.clone(),
            }),
        })
    }

    /// Runs the middleware on a request, which it may modify. If the middleware responds itself instead of letting the
    /// request be forwarded, that response is returned as `Err`.
    ///
    /// The futures of middleware that has to wait are boxed, because they would otherwise enlarge the future of every
    /// request, and few requests need them.
    pub(super) async fn on_request(
        &self,
        context: &mut RequestContext,
        request: RequestInfo<'_>,
        head: &mut Parts,
    ) -> Result<(), LocalResponse> {
        match self {
            Self::BasicAuth(basic_auth) => {
                return Box::pin(basic_auth.authenticate(&context.worker, request, head)).await;
            }
            Self::RedirectScheme(scheme, port, redirect_kind) => {
                if let Some(location) = other_scheme(request, head, scheme, *port) {
                    return Err(pages::redirect(head, &location, *redirect_kind));
                }
            }
            Self::RedirectRegex(rewrite, redirect_kind) => {
                let address = request_url(request, head);
                if let Some(location) = rewrite.apply(&address).filter(|it| *it != address) {
                    return Err(pages::redirect(head, &location, *redirect_kind));
                }
            }
            Self::Headers(changes) => set_all(&mut head.headers, &changes.request),
            Self::StripPrefix(prefixes) => {
                let prefix = prefixes.iter().find(|it| head.uri.path().starts_with(it.as_str()));
                strip_prefix(head, prefix.map_or(0, String::len), request)?;
            }
            Self::StripPrefixRegex(regex) => {
                let prefix = regex.find(head.uri.path()).filter(|it| it.start() == 0);
                strip_prefix(head, prefix.map_or(0, |it| it.end()), request)?;
            }
            Self::AddPrefix(prefix) => {
                let path = format!("{prefix}{}", head.uri.path());
                normalize::set_path(head, &path).map_err(|_| bad_path(request))?;
            }
            Self::ReplacePath(path) => {
                let former = head.uri.path().to_owned();
                change_path(head, path, rewrite::REPLACED_PATH, &former, request)?;
            }
            Self::ReplacePathRegex(rewrite) => {
                let former = head.uri.path().to_owned();
                if let Some(path) = rewrite.apply(&former) {
                    change_path(head, &path, rewrite::REPLACED_PATH, &former, request)?;
                }
            }
            Self::Compress | Self::ErrorPages(_) => {}
            Self::ForwardAuth(forward_auth) => {
                return Box::pin(forward_auth.authorize(context, request, head)).await;
            }
            Self::Cors(cors) => {
                if let Some(response) = cors.preflight_response(head) {
                    return Err(response);
                }
                context.origin = head.headers.get(ORIGIN).cloned();
            }
            Self::RateLimit(limiter) => limiter.admit(request, context.started_at)?,
            Self::IpAllowList(ranges) => {
                if !ranges.iter().any(|it| it.contains(&request.client)) {
                    let proxy_error = ProxyError::Denied(
                        StatusCode::FORBIDDEN,
                        "Your IP address is not allowed to access this site.",
                        None,
                    );
                    return Err(proxy_error.page(request.page_format));
                }
            }
            Self::InFlight(limiter) => context.permits.push(limiter.admit(request)?),
            Self::RequestBodyLimit(bytes) => {
                context.max_body_bytes = context.max_body_bytes.min(*bytes);
            }
        }
        Ok(())
    }

    pub(super) fn on_response(
        &self,
        context: &RequestContext,
        request_info: RequestInfo<'_>,
        headers: &mut HeaderMap,
    ) {
        match self {
            Self::Headers(changes) => {
                set_all(headers, &changes.response);
                if request_info.secure {
                    set_all(headers, &changes.secure);
                }
            }
            Self::Cors(cors) => cors.add_cors_headers(headers, context.origin.as_ref()),
            Self::Compress => {
                headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
            }
            _ => {}
        }
    }
}

impl ErrorPages {
    /// Returns the path of the error page for a status; `None` if the response is not replaced.
    pub(super) fn path(&self, status: StatusCode, address: &str) -> Option<String> {
        let status = status.as_u16();
        let is_meant = self.statuses.iter().any(|(first, last)| (*first..=*last).contains(&status));
        let path = || self.path.replace("{status}", &status.to_string());
        is_meant.then(|| path().replace("{url}", &url::escape(address)))
    }
}

fn parse_header_list(
    headers: &std::collections::BTreeMap<String, String>,
) -> Result<HeaderList, String> {
    let parse = |(name, value): (&String, &String)| {
        let parsed = (!value.is_empty()).then(|| HeaderValue::from_str(value)).transpose();
        let value =
            parsed.map_err(|_| format!("header {name}: {value:?} is not a valid header value"))?;
        let name = HeaderName::from_bytes(name.as_bytes())
            .map_err(|_| format!("{name:?} is not a valid header name"))?;
        Ok((name, value))
    };
    headers.iter().map(parse).collect()
}

fn set_all(headers: &mut HeaderMap, changes: &HeaderList) {
    for (name, value) in changes {
        match value {
            Some(value) => drop(headers.insert(name, value.clone())),
            None => drop(headers.remove(name)),
        }
    }
}

fn bad_path(request_info: RequestInfo<'_>) -> LocalResponse {
    ProxyError::Malformed("The request path is not valid.").page(request_info.page_format)
}

/// Removes a prefix of `length` bytes from a request's path, and passes that prefix to the backend task in
/// `X-Forwarded-Prefix`.
fn strip_prefix(
    head: &mut Parts,
    length: usize,
    request_info: RequestInfo<'_>,
) -> Result<(), LocalResponse> {
    if length == 0 {
        return Ok(());
    }
    let path = head.uri.path().to_owned();
    // Without `/api`, the path `/api./admin` would be `/./admin`, although no route for `/api/admin` has matched it.
    let parts = path.split_at_checked(length).filter(|(_, rest)| !normalize::has_dot_segment(rest));
    let (prefix, rest) = parts.ok_or_else(|| bad_path(request_info))?;
    change_path(head, rest, FORWARDED_PREFIX, prefix, request_info)
}

/// Replaces a request's path, and passes the original path or prefix to the task in a header.
fn change_path(
    head: &mut Parts,
    path: &str,
    field: HeaderName,
    original: &str,
    request_info: RequestInfo<'_>,
) -> Result<(), LocalResponse> {
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    normalize::set_path(head, &path).map_err(|_| bad_path(request_info))?;
    if let Ok(original) = HeaderValue::from_str(original) {
        // Earlier prefixes come from a trusted proxy or from other middleware.
        if field == FORWARDED_PREFIX {
            head.headers.append(field, original);
        } else {
            head.headers.insert(field, original);
        }
    }
    Ok(())
}

fn path_and_query(head: &Parts) -> &str {
    head.uri.path_and_query().map_or("/", |it| it.as_str())
}

/// Returns the URL of a request as the client's browser shows it.
pub(super) fn request_url(request_info: RequestInfo<'_>, head: &Parts) -> String {
    let scheme = if request_info.secure { "https" } else { "http" };
    let port = head.headers.get(HOST).and_then(port_of);
    build_url(scheme, request_info.host, port, path_and_query(head))
}

/// Builds a URL, without the scheme's default port.
fn build_url(scheme: &str, host: &str, port: Option<u16>, target: &str) -> String {
    let port = port.filter(|port| *port != if scheme == "https" { 443 } else { 80 });
    let port = port.map(|it| format!(":{it}")).unwrap_or_default();
    format!("{scheme}://{}{port}{target}", normalize::url_host(host))
}

/// Returns the request's URL with another scheme and port; `None` if the request already uses that scheme.
fn other_scheme(
    request_info: RequestInfo<'_>,
    head: &Parts,
    scheme: &str,
    port: Option<u16>,
) -> Option<String> {
    if request_info.secure == (scheme == "https") {
        return None;
    }
    Some(build_url(scheme, request_info.host, port, &redirect_target(head, request_info.raw_path)))
}
