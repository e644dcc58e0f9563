//! Gives the tasks of a route with `swarm.route.raw-path` the path that the client sent. This module does no I/O.
//!
//! Rules and middlewares have judged the normalized path, but a server may merge slashes, resolve dot segments, do both or do
//! neither. A raw path is therefore forwarded only if the same route matches it in each of these forms.

use std::sync::Arc;

use http::request::Parts;

use super::matcher::{CompiledRoute, MatchInput, RouteIndex};
use super::middleware::CompiledMiddleware;
use super::normalize::{
    self, decode_unreserved, has_dot_segment, merge_slashes, remove_dot_segments,
};
use super::pages::ProxyError;

const AMBIGUOUS: ProxyError = ProxyError::Malformed(
    "The request path is ambiguous: remove its dot segments and repeated slashes.",
);

/// A request's path as the client sent it, where it differs from the normalized one.
#[derive(Debug)]
pub(super) struct RawPath {
    path: String,
    normalized: String,
    has_dot_segment: bool,
    is_ambiguous: bool,
}

impl RawPath {
    /// Checks the raw path of a request whose normalized path has matched `route`.
    pub(super) fn new(
        path: String,
        input: MatchInput<'_>,
        routes: &RouteIndex,
        route: &Arc<CompiledRoute>,
    ) -> Self {
        let decoded = decode_unreserved(&path);
        let has_dot_segment = has_dot_segment(&decoded);
        let forms = [merge_slashes(&decoded), remove_dot_segments(&decoded), decoded];
        let matches_route = |form: &String| {
            routes.find_with_path(input, form).is_some_and(|it| Arc::ptr_eq(it, route))
        };
        // These middlewares may have rules for paths that the route table does not show.
        let judges_paths = route.middlewares.iter().any(|it| {
            matches!(it, CompiledMiddleware::ForwardAuth(_) | CompiledMiddleware::RedirectRegex(..))
        });
        let is_ambiguous = !forms.iter().all(matches_route) || has_dot_segment && judges_paths;
        Self { path, normalized: input.head.uri.path().to_owned(), has_dot_segment, is_ambiguous }
    }

    /// Puts the raw path back after the middlewares have run, without a prefix that they have stripped. A path that they have
    /// rewritten otherwise stays as it is.
    pub(super) fn restore(&self, head: &mut Parts) -> Result<(), ProxyError> {
        let Some(stripped) = self.normalized.strip_suffix(head.uri.path()) else { return Ok(()) };
        if self.is_ambiguous || self.has_dot_segment && !stripped.is_empty() {
            return Err(AMBIGUOUS);
        }
        let rest = self.path.strip_prefix(stripped).filter(|it| it.starts_with('/'));
        normalize::set_path(head, rest.ok_or(AMBIGUOUS)?).map_err(|_| AMBIGUOUS)
    }
}

/// Returns the path and query for a redirect of a request to another scheme.
pub(super) fn redirect_target(head: &Parts, raw_path: Option<&RawPath>) -> String {
    let path = head.uri.path();
    let path = raw_path.filter(|it| it.normalized == path).map_or(path, |it| &it.path);
    head.uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"))
}
