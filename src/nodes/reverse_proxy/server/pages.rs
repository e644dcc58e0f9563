//! The responses that the proxy itself generates: redirects and short error pages. This module does no I/O.

use bytes::Bytes;
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, LOCATION, RETRY_AFTER};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};

/// The title and text of an error page, kept for filling in a custom page.
#[derive(Clone, Debug)]
struct ErrorPageText {
    title: &'static str,
    text: String,
}

/// A response that the proxy generates instead of forwarding one from a task.
pub(super) type LocalResponse = Box<Response<Bytes>>;

/// The size in bytes of a rendered custom error page above which no further placeholders are replaced. The page's
/// template is a Docker config, which is at most 1 MB.
const MAX_RENDERED_PAGE_BYTES: usize = 2 << 20;

/// The format of an error page: HTML for browsers, plain text for other clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorPageFormat {
    Html,
    PlainText,
}

/// Whether a redirect is permanent or temporary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RedirectKind {
    /// Browsers cache the redirect.
    Permanent,
    Temporary,
}

/// The reason why a request gets an error page instead of a task's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ProxyError {
    /// The request is invalid.
    Malformed(&'static str),
    NoRoute(String),
    /// The service is scaled to zero or was removed.
    ScaledToZero,
    /// The host name is paused for maintenance.
    Paused,
    /// No task became available in time.
    QueueTimeout,
    /// Too many requests are queued or in flight.
    Overloaded,
    /// No task accepts connections.
    Unreachable,
    /// The task closed the connection without a response.
    ConnectionClosed,
    /// The task's response is not valid HTTP, or its head is too large.
    InvalidResponse,
    /// The task did not send the response head in time.
    ResponseTimeout,
    /// The request was denied because of the client's address, credentials or request rate, or because of its size.
    /// The number is `Retry-After` in seconds.
    Denied(StatusCode, &'static str, Option<u64>),
}

impl ProxyError {
    /// The error for a request whose body exceeds the limit of its route.
    pub(super) const BODY_TOO_LARGE: Self = Self::Denied(
        StatusCode::PAYLOAD_TOO_LARGE,
        "The request body exceeds the size limit of this site.",
        None,
    );

    /// The error for a request with the method `CONNECT`.
    pub(super) const CONNECT_NOT_SUPPORTED: Self =
        Self::Denied(StatusCode::METHOD_NOT_ALLOWED, "The CONNECT method is not supported.", None);
    /// The error for a request whose host is missing, repeated or invalid.
    pub(super) const INVALID_HOST: Self =
        Self::Malformed("The request must have exactly one valid host.");

    fn text(&self) -> (StatusCode, &'static str, String) {
        let (status, title, text) = match self {
            Self::Malformed(text) => (StatusCode::BAD_REQUEST, "This request is not valid", *text),
            Self::NoRoute(host) => {
                let text = format!("No route for {host} matches this request.");
                return (StatusCode::NOT_FOUND, "Nothing is here", text);
            }
            Self::ScaledToZero => (
                StatusCode::SERVICE_UNAVAILABLE,
                "This site is switched off",
                "Its service has no tasks.",
            ),
            Self::Paused => (
                StatusCode::SERVICE_UNAVAILABLE,
                "This site is under maintenance",
                "Please try again later.",
            ),
            Self::QueueTimeout => (
                StatusCode::SERVICE_UNAVAILABLE,
                "This site is starting",
                "Please try again in a moment.",
            ),
            Self::Overloaded => (
                StatusCode::SERVICE_UNAVAILABLE,
                "This site is overloaded",
                "Please try again in a moment.",
            ),
            Self::Unreachable => (
                StatusCode::BAD_GATEWAY,
                "This site is not responding",
                "Its service accepts no connections.",
            ),
            Self::ConnectionClosed => (
                StatusCode::BAD_GATEWAY,
                "This site is not responding",
                "Its service closed the connection without a response.",
            ),
            Self::InvalidResponse => (
                StatusCode::BAD_GATEWAY,
                "This site is not responding",
                "Its service sent a response that is not valid HTTP or has too many headers.",
            ),
            Self::ResponseTimeout => (
                StatusCode::GATEWAY_TIMEOUT,
                "This site is not responding",
                "Its service took too long.",
            ),
            Self::Denied(status, text, _) => (*status, "This request is refused", *text),
        };
        (status, title, text.to_owned())
    }

    /// Builds the error page: HTML for browsers, one line of text for other clients.
    pub(super) fn page(&self, page_format: ErrorPageFormat) -> LocalResponse {
        let (status, title, text) = self.text();
        let (kind, page) = if page_format == ErrorPageFormat::Html {
            ("text/html; charset=utf-8", html(status, title, &text))
        } else {
            ("text/plain; charset=utf-8", format!("{title}: {text}\n"))
        };
        let page_text =
            (page_format == ErrorPageFormat::Html).then_some(ErrorPageText { title, text });
        let mut response = Box::new(Response::new(Bytes::from(page)));
        *response.status_mut() = status;
        page_text
            .into_iter()
            .for_each(|page_text| drop(response.extensions_mut().insert(page_text)));
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        let retry = match self {
            Self::QueueTimeout | Self::Overloaded => Some(5),
            Self::ScaledToZero | Self::Paused => Some(60),
            Self::Denied(_, _, seconds) => *seconds,
            _ => None,
        };
        if let Some(seconds) = retry {
            headers.insert(RETRY_AFTER, HeaderValue::from(seconds));
        }
        response
    }
}

/// Chooses the format of error pages for a request: browsers list HTML first in `Accept`.
pub(super) fn page_format(request_headers: &HeaderMap) -> ErrorPageFormat {
    let is_browser =
        request_headers.get(ACCEPT).is_some_and(|it| it.as_bytes().starts_with(b"text/html"));
    if is_browser { ErrorPageFormat::Html } else { ErrorPageFormat::PlainText }
}

/// Replaces a built-in error page with a custom one, filling in `{status}`, `{title}`, `{text}` and `{host}`.
pub(super) fn apply_custom_page(response: &mut LocalResponse, page: &str, host: &str) {
    let Some(ErrorPageText { title, text }) = response.extensions_mut().remove() else { return };
    let status = response.status().as_u16().to_string();
    let placeholders =
        [("{status}", &*status), ("{title}", title), ("{text}", &text), ("{host}", host)];
    let mut rendered = String::with_capacity(page.len() + 256);
    let mut rest = page;
    // Inserted values are never scanned for placeholders.
    while let Some(at) = rest.find('{') {
        rendered.push_str(&rest[..at]);
        rest = &rest[at..];
        match placeholders.iter().find(|(name, _)| rest.starts_with(name)) {
            Some((name, value)) if rendered.len() < MAX_RENDERED_PAGE_BYTES => {
                rendered.push_str(&escape_html(value));
                rest = &rest[name.len()..];
            }
            _ => {
                rendered.push('{');
                rest = &rest[1..];
            }
        }
    }
    rendered.push_str(rest);
    *response.body_mut() = Bytes::from(rendered);
}

/// Escapes text for HTML, including attribute values.
fn escape_html(text: &str) -> String {
    let signs = [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&quot;"), ('\'', "&#39;")];
    signs.into_iter().fold(text.to_owned(), |text, (sign, code)| text.replace(sign, code))
}

fn html(status: StatusCode, title: &str, text: &str) -> String {
    let text = escape_html(text);
    format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\
         <title>{title}</title><style>body{{font:18px/1.5 system-ui,sans-serif;max-width:32em;margin:20vh auto;padding:0 1em;\
         color-scheme:light dark}}h1{{font-size:1.4em}}small{{opacity:.6}}</style><h1>{title}</h1><p>{text}</p>\
         <small>{}</small></html>\n",
        status.as_u16()
    )
}

/// Builds a redirect. Methods other than GET and HEAD get a status that preserves the method.
pub(super) fn redirect(head: &Parts, location: &str, kind: RedirectKind) -> LocalResponse {
    let is_simple = head.method == Method::GET || head.method == Method::HEAD;
    let mut response = Box::new(Response::new(Bytes::new()));
    *response.status_mut() = match (is_simple, kind) {
        (true, RedirectKind::Permanent) => StatusCode::MOVED_PERMANENTLY,
        (true, RedirectKind::Temporary) => StatusCode::FOUND,
        (false, RedirectKind::Permanent) => StatusCode::PERMANENT_REDIRECT,
        (false, RedirectKind::Temporary) => StatusCode::TEMPORARY_REDIRECT,
    };
    if let Ok(location) = HeaderValue::from_str(location) {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

/// Builds the response to an ACME HTTP-01 challenge.
pub(super) fn challenge(text: &str) -> LocalResponse {
    let mut response = Box::new(Response::new(Bytes::copy_from_slice(text.as_bytes())));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn custom_page_placeholders_are_filled_in() {
        let refusal = ProxyError::NoRoute("a.test".to_owned());
        let mut response = refusal.page(ErrorPageFormat::Html);
        apply_custom_page(&mut response, "{{status}} {title} \"{host}\" {x} {", "<{status}>'");
        assert_eq!(response.body(), "{404} Nothing is here \"&lt;{status}&gt;&#39;\" {x} {");
        let mut response = refusal.page(ErrorPageFormat::PlainText);
        apply_custom_page(&mut response, "{status}", "a.test");
        assert!(response.body().starts_with(b"Nothing is here: "), "programs get a line of text");
    }
}
