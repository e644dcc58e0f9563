//! Serves the dashboard's files. They are public; the page calls the API with the permissions of its user.

use axum::extract::Path;
use axum::response::{IntoResponse, Redirect, Response};
use http::{HeaderMap, StatusCode, header};
use swarm_domain::text::base64;
use swarm_env::crypto;

use crate::error::Error;

const INDEX_PAGE: &str = "index.html";
/// The page of the terminal emulator, which the main page embeds in a frame because the emulator needs inline styles.
const TERMINAL_PAGE: &str = "terminal.html";

/// `GET /`: redirects the browser to the dashboard.
pub(crate) async fn redirect_to_ui() -> Redirect {
    Redirect::to("/ui/")
}

/// `GET /ui/`: serves the dashboard's HTML page.
pub(crate) async fn page(headers: HeaderMap) -> Result<Response, Error> {
    embedded_file(INDEX_PAGE, &headers)
}

/// `GET /ui/{*path}`: serves a static file of the dashboard.
pub(crate) async fn file(Path(path): Path<String>, headers: HeaderMap) -> Result<Response, Error> {
    embedded_file(&path, &headers)
}

/// Returns a file of the dashboard, or 304 if the browser's cached copy is current.
fn embedded_file(path: &str, request: &HeaderMap) -> Result<Response, Error> {
    let content = swarm_ui::file(path).ok_or_else(Error::no_route)?;
    let tag = format!("\"{}\"", base64::encode_url(&crypto::digest(content)));
    let cached = request.get(header::IF_NONE_MATCH).and_then(|it| it.to_str().ok());
    // A proxy that compresses the response marks the tag as weak.
    let is_cached = cached
        .is_some_and(|tags| tags.split(',').any(|it| it.trim().trim_start_matches("W/") == tag));
    let caching = [(header::ETAG, tag.as_str()), (header::CACHE_CONTROL, "no-cache")];
    Ok(if is_cached {
        (StatusCode::NOT_MODIFIED, file_headers(path), caching).into_response()
    } else {
        (file_headers(path), caching, content).into_response()
    })
}

fn file_headers(path: &str) -> [(header::HeaderName, String); 4] {
    let media_type = match path.rsplit('.').next() {
        Some("html") => "text/html",
        Some("js") => "text/javascript",
        Some("css") => "text/css",
        Some("svg") => "image/svg+xml",
        _ => "text/plain",
    };
    [
        (header::CONTENT_TYPE, format!("{media_type}; charset=utf-8")),
        (header::CONTENT_SECURITY_POLICY, content_security_policy(path)),
        (header::REFERRER_POLICY, "no-referrer".to_owned()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
    ]
}

/// Returns the Content Security Policy of a file: nothing from other origins and no inline scripts. Only the terminal's
/// page may have inline styles and be embedded in a frame.
fn content_security_policy(path: &str) -> String {
    let (styles, ancestors) = match path {
        TERMINAL_PAGE => ("'self' 'unsafe-inline'", "'self'"),
        _ => ("'self'", "'none'"),
    };
    format!(
        "default-src 'none'; script-src 'self'; style-src {styles}; connect-src 'self'; \
         img-src 'self' data:; frame-src 'self'; base-uri 'none'; form-action 'none'; \
         frame-ancestors {ancestors}"
    )
}

/// Returns an HTML page with a message, for browsers that are redirected here from another site.
pub(crate) fn message(status: StatusCode, title: &str, text: &str) -> Response {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let page = format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>swarm: {title}</title>\n<link rel=\"stylesheet\" href=\"/ui/styles/base.css\">\n\
         <body class=\"standalone\">\n<main>\n<h1>{title}</h1>\n<p>{text}</p>\n\
         <p><a href=\"/ui/\">Back to the dashboard</a></p>\n</main>\n</body>\n</html>\n"
    );
    (status, file_headers(INDEX_PAGE), [(header::CACHE_CONTROL, "no-store")], page).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_terminal_may_have_inline_styles_and_be_framed() {
        let terminal = content_security_policy(TERMINAL_PAGE);
        assert!(terminal.contains("script-src 'self'; style-src 'self' 'unsafe-inline';"));
        assert!(terminal.ends_with("frame-ancestors 'self'"));
        let index = content_security_policy(INDEX_PAGE);
        assert!(!index.contains("unsafe-inline") && index.ends_with("frame-ancestors 'none'"));
    }
}
