//! Serves the dashboard on a manager's API port. The page calls the API with the permissions of the logged-in user.

use axum::extract::Path;
use axum::response::{IntoResponse, Redirect, Response};
use http::{StatusCode, header};

use super::error::Error;

/// The Content Security Policy: nothing from other hosts, no inline scripts or styles, no embedding in frames.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// `GET /`: redirects the browser to the dashboard.
pub(super) async fn redirect_to_ui() -> Redirect {
    Redirect::to("/ui/")
}

/// `GET /ui/`: serves the dashboard's HTML page.
pub(super) async fn page() -> Response {
    asset("text/html", include_str!("../ui/index.html"))
}

/// `GET /ui/{file}`: serves a static file of the dashboard.
pub(super) async fn file(Path(name): Path<String>) -> Result<Response, Error> {
    Ok(match name.as_str() {
        "app.js" => asset("text/javascript", include_str!("../ui/app.js")),
        "routes.js" => asset("text/javascript", include_str!("../ui/routes.js")),
        "source.js" => asset("text/javascript", include_str!("../ui/team.js")),
        "style.css" => asset("text/css", include_str!("../ui/style.css")),
        _ => return Err(Error::no_route()),
    })
}

fn asset(kind: &str, content: impl IntoResponse) -> Response {
    let kind = format!("{kind}; charset=utf-8");
    let headers = [
        (header::CONTENT_TYPE, kind.as_str()),
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::CACHE_CONTROL, "no-store"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, content).into_response()
}

/// Returns an HTML page with a message, for browsers that are redirected here from another site.
pub(super) fn message(status: StatusCode, title: &str, text: &str) -> Response {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let page = format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n<title>swarm: {title}</title>\n\
         <link rel=\"stylesheet\" href=\"/ui/style.css\">\n<body>\n<h1>{title}</h1>\n<p>{text}</p>\n\
         <p><a href=\"/ui/\">Back to the dashboard</a></p>\n</body>\n</html>\n"
    );
    (status, asset("text/html", page)).into_response()
}
