//! The version of the engine's API that requests use.

use bollard::Docker;
use http::Uri;
use http::uri::PathAndQuery;

/// The path prefix of requests, which makes the engine respond in the negotiated API version instead of its newest.
pub(super) fn prefix(docker: &Docker) -> String {
    format!("/v{}", docker.client_version())
}

/// Adds the version prefix to the client's requests, which bollard 0.21 leaves out.
pub(super) fn versioned(docker: Docker) -> Docker {
    let prefix = prefix(&docker);
    docker.with_request_modifier(move |mut request| {
        let path = request.uri().path_and_query().map_or("/", PathAndQuery::as_str);
        if !path.starts_with("/v1.") {
            let mut parts = request.uri().clone().into_parts();
            parts.path_and_query = format!("{prefix}{path}").parse().ok();
            if let Ok(uri) = Uri::from_parts(parts) {
                *request.uri_mut() = uri;
            }
        }
        request
    })
}
