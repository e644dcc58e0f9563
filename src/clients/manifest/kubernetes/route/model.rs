//! The common model of a route from clients to Services, to which Ingress, `HTTPRoute` and `IngressRoute` are converted.

use swarm_domain::Labels;
use swarm_domain::route::writer::RouteSettings;
use swarm_domain::text::pattern::regex_escape;

use super::limits::RouteLimits;

/// The forward auth response headers that are passed to tasks by default, to identify the authenticated user.
pub(super) const DEFAULT_AUTH_RESPONSE_HEADERS: &str = "Remote-User,Remote-Groups,Remote-Name,Remote-Email,X-Forwarded-User,X-Auth-Request-User,\
                    X-Auth-Request-Email";

/// An HTTP route: the requests that it matches, its middlewares and its backends.
#[derive(Clone, Debug, Default)]
pub(super) struct HttpRoute {
    /// The host to match; empty for all hosts.
    pub(super) host: String,
    pub(super) path: PathMatch,
    /// Additional matchers, such as method or headers, each in Traefik's rule syntax.
    pub(super) matchers: Vec<String>,
    /// A complete Traefik rule, which replaces `host`, `path` and `matchers`.
    pub(super) rule: Option<String>,
    pub(super) entry_points: EntryPoints,
    /// Whether plain HTTP requests are served although the route also has HTTPS, instead of being redirected.
    pub(super) skips_https_redirect: bool,
    pub(super) backends: Vec<RouteBackend>,
    pub(super) limits: RouteLimits,
    /// Settings for the `swarm.route.*` labels.
    pub(super) settings: RouteSettings,
    /// Traefik middlewares that have no `swarm.route.*` equivalent, in order.
    pub(super) middlewares: Vec<RouteMiddleware>,
    /// The settings of the Traefik router for this route, such as its priority.
    pub(super) router: Labels,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PathMatch {
    /// Matches this path and all paths below it; empty for all paths.
    Prefix(String),
    Exact(String),
    /// Matches the request path against a regular expression.
    Regex(String),
    /// Matches the beginning of the request path against a case-insensitive regular expression, as ingress-nginx does.
    CaseInsensitiveRegexPrefix(String),
}

impl Default for PathMatch {
    fn default() -> Self {
        Self::Prefix(String::new())
    }
}

impl PathMatch {
    /// Returns the path or the regular expression against which request paths are matched.
    fn text(&self) -> &str {
        let (Self::Prefix(text)
        | Self::Exact(text)
        | Self::Regex(text)
        | Self::CaseInsensitiveRegexPrefix(text)) = self;
        text
    }
}

/// The entry points on which a route is served: HTTP on port 80 and HTTPS on port 443.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct EntryPoints {
    pub(super) http: bool,
    pub(super) https: bool,
}

/// A backend Service of a route, with its port by number or name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RouteBackend {
    pub(super) service: String,
    pub(super) namespace: String,
    pub(super) port: String,
    /// The backend's relative share of requests, if the route has several backends.
    pub(super) weight: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RouteMiddleware {
    /// An inline middleware with its settings, such as `stripprefix.prefixes`, which are all of one middleware type.
    Inline(Vec<(String, String)>),
    /// A reference to a middleware by name, with the labels that define it if it is in the manifests.
    Named(String, Labels),
}

impl RouteMiddleware {
    pub(super) fn with_setting(setting: &str, value: impl Into<String>) -> Self {
        Self::Inline(vec![(setting.to_owned(), value.into())])
    }
}

impl HttpRoute {
    /// Whether the route can be expressed with `swarm.route` labels instead of Traefik labels. The number of its backends
    /// is not considered.
    pub(super) fn is_simple(&self) -> bool {
        let is_bare =
            self.matchers.is_empty() && self.rule.is_none() && self.middlewares.is_empty();
        let is_bare = is_bare && self.limits.middlewares.is_empty() && !self.skips_https_redirect;
        is_bare && matches!(self.path, PathMatch::Prefix(_)) && self.router.is_empty()
    }

    /// The sort key for routes that match the same request, in the Gateway API's order of precedence.
    pub(super) fn specificity(&self) -> (bool, usize, bool, usize) {
        let is_exact = matches!(self.path, PathMatch::Exact(_));
        let has_method = self.matchers.iter().any(|part| part.starts_with("Method"));
        (is_exact, self.path.text().len(), has_method, self.matchers.len())
    }

    /// Returns the route's rule in Traefik's syntax.
    pub(super) fn rule(&self) -> String {
        if let Some(rule) = &self.rule {
            return rule.clone();
        }
        let host = match self.host.strip_prefix("*.") {
            _ if self.host.is_empty() => None,
            // The wildcard matches one or more DNS labels, as in the Gateway API.
            Some(parent) => {
                Some(format!("HostRegexp({})", quoted(&format!("^.+\\.{}$", regex_escape(parent)))))
            }
            None => Some(format!("Host({})", quoted(&self.host))),
        };
        let path = match &self.path {
            PathMatch::Prefix(path) if path.is_empty() => None,
            PathMatch::Prefix(path) => {
                let below = format!("{path}/");
                Some(format!("(Path({}) || PathPrefix({}))", quoted(path), quoted(&below)))
            }
            PathMatch::Exact(path) => Some(format!("Path({})", quoted(path))),
            PathMatch::Regex(pattern) => Some(format!("PathRegexp({})", quoted(pattern))),
            PathMatch::CaseInsensitiveRegexPrefix(pattern) => {
                Some(format!("PathRegexp({})", quoted(&format!("(?i)^(?:{pattern})"))))
            }
        };
        let parts: Vec<String> =
            host.into_iter().chain(path).chain(self.matchers.iter().cloned()).collect();
        if parts.is_empty() { "PathPrefix(`/`)".to_owned() } else { parts.join(" && ") }
    }

    /// Returns the route's Traefik router priority; more specific routes get a higher priority. The value is comparable
    /// with the priority of routes from `swarm.route` labels, which is the length of the Traefik rule for their host and
    /// path.
    pub(super) fn priority(&self) -> usize {
        let path = self.path.text().len();
        let host = self.host.strip_prefix('*').unwrap_or(&self.host).len();
        let length = match (host, path) {
            (0, 0) => 1,
            (host, 0) => "Host(``)".len() + host,
            (host, path) if self.host.starts_with('*') || host == 0 => {
                "Host(``)".len() + host + path
            }
            (host, path) => "Host(``) && PathPrefix(``)".len() + host + path,
        };
        let is_exact = matches!(self.path, PathMatch::Exact(_));
        length + usize::from(is_exact || !self.matchers.is_empty())
    }
}

/// Quotes a value for use in a Traefik rule.
pub(super) fn quoted(text: &str) -> String {
    if !text.contains('`') {
        return format!("`{text}`");
    }
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_convert_to_equivalent_traefik_rules() {
        let route = |host: &str, path, matchers: &[&str]| HttpRoute {
            host: host.to_owned(),
            path,
            matchers: matchers.iter().map(|part| (*part).to_owned()).collect(),
            ..HttpRoute::default()
        };
        let below = |path: &str| PathMatch::Prefix(path.to_owned());
        let all = route("", below(""), &[]);
        assert_eq!((all.rule().as_str(), all.priority()), ("PathPrefix(`/`)", 1));
        let exact = route("a.test", PathMatch::Exact("/x".to_owned()), &[]);
        assert_eq!(exact.rule(), "Host(`a.test`) && Path(`/x`)");
        assert!(exact.priority() > route("a.test", below("/x"), &[]).priority());
        let header = route("*.a.test", below("/x"), &["Header(`X-A`, `b`)"]);
        assert_eq!(
            header.rule(),
            r"HostRegexp(`^.+\.a\.test$`) && (Path(`/x`) || PathPrefix(`/x/`)) && Header(`X-A`, `b`)"
        );
        assert!(exact.specificity() > header.specificity());
        assert_eq!(quoted("a`\"b"), "\"a`\\\"b\"");
    }
}
