//! The route table in the form that requests are matched against: compiled patterns and an index by host. This module
//! does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use http::request::Parts;
use ipnet::IpNet;
use regex_automata::meta::Regex;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::route::{
    Middleware, Route, RouteBackendPool, RouteRule, RouteTable, candidate_names,
};
use swarm_domain::text::url;

use super::metrics::{MetricsRegistry, RouteMetrics};
use super::middleware::CompiledMiddleware;
use super::normalize;

/// All compiled routes, indexed by host.
#[derive(Debug, Default)]
pub(super) struct RouteIndex {
    routes: Vec<Arc<CompiledRoute>>,
    /// The indexes of the candidate routes for each host, by descending priority. A host that no rule names exactly is
    /// looked up under its wildcard, `*.parent`.
    by_host: BTreeMap<String, Vec<usize>>,
    /// The routes that can match any host.
    any_host: Vec<usize>,
    /// The backend pools that requests are forwarded to, by name.
    pub(super) pools: BTreeMap<String, RouteBackendPool>,
}

/// A route with its rule and middleware compiled.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub(super) struct CompiledRoute {
    pub(super) name: String,
    /// Whether the route serves plain HTTP requests instead of only redirecting them to HTTPS.
    pub(super) http: bool,
    https: bool,
    rule: RuleMatcher,
    /// The middleware chain for requests and responses.
    pub(super) middlewares: Vec<CompiledMiddleware>,
    /// The name of the backend pool that serves the route.
    pub(super) pool: String,
    pub(super) metrics: Arc<RouteMetrics>,
    /// The names of the configs that may hold the route's error page, in order of precedence.
    pub(super) pages: Vec<String>,
    /// Whether a middleware restricts who can use the route.
    pub(super) has_access_control: bool,
    /// Whether tasks receive paths as clients sent them.
    pub(super) raw_path: bool,
    /// The paused host names and wildcards, each with the clients that are still served.
    paused: Vec<(String, Vec<IpNet>)>,
}

/// The properties of a request that a rule is matched against.
#[derive(Clone, Copy, Debug)]
pub(super) struct MatchInput<'a> {
    pub(super) head: &'a Parts,
    /// The request's host, as [`normalize::normalize_host`] returns it.
    pub(super) host: &'a str,
    pub(super) client: IpAddr,
    /// Whether the request arrived over TLS.
    pub(super) secure: bool,
}

/// A routing rule with its patterns compiled.
#[derive(Debug)]
enum RuleMatcher {
    Host(String),
    HostRegexp(Regex),
    Path(String),
    PathPrefix(String),
    PathBelow(String),
    PathRegexp(Regex),
    Header(String, String),
    HeaderRegexp(String, Regex),
    Query(String, String),
    QueryRegexp(String, Regex),
    Method(String),
    ClientIp(IpNet),
    All(Vec<Self>),
    Any(Vec<Self>),
    Not(Box<Self>),
}

impl RouteIndex {
    /// Compiles a route table. Invalid routes are skipped, and an error message is returned for each.
    pub(super) fn new(
        table: &RouteTable,
        metrics_registry: &mut MetricsRegistry,
    ) -> (Self, Vec<String>) {
        let mut errors = Vec::new();
        let mut routes = Vec::new();
        let mut hosts = Vec::new();
        for route in &table.routes {
            match CompiledRoute::new(route, metrics_registry) {
                Ok(compiled) => {
                    routes.push(Arc::new(compiled));
                    hosts.push(hosts_of(&route.rule));
                }
                Err(problem) => errors.push(format!("route {}: {problem}", route.name)),
            }
        }
        let named: BTreeSet<&String> = hosts.iter().flatten().flatten().collect();
        let fits = |host: &str, at: &usize| match &hosts[*at] {
            Some(hosts) => hosts.iter().any(|it| it == host || wildcard_matches(it, host)),
            None => true,
        };
        let all = || 0..routes.len();
        let by_host =
            named.iter().map(|host| ((*host).clone(), all().filter(|at| fits(host, at)).collect()));
        let by_host = by_host.collect_map();
        let any_host = all().filter(|at| hosts[*at].is_none()).collect();
        (Self { routes, by_host, any_host, pools: table.pools.clone() }, errors)
    }

    /// Returns the route that matches a request. For plain HTTP, routes that serve port 80 take precedence over those
    /// that would only redirect.
    pub(super) fn find(&self, input: MatchInput<'_>) -> Option<&Arc<CompiledRoute>> {
        self.find_with_path(input, input.head.uri.path())
    }

    /// Returns the route that would match a request if it had another path.
    pub(super) fn find_with_path(
        &self,
        input: MatchInput<'_>,
        path: &str,
    ) -> Option<&Arc<CompiledRoute>> {
        let parent = || {
            input
                .host
                .split_once('.')
                .and_then(|(_, parent)| self.by_host.get(&format!("*.{parent}")))
        };
        let routes = self.by_host.get(input.host).or_else(parent).unwrap_or(&self.any_host);
        let path = normalize::decode_for_matching(path);
        let mut candidates =
            routes.iter().map(|at| &self.routes[*at]).filter(|it| it.rule.matches(input, &path));
        if input.secure {
            return candidates.find(|it| it.https);
        }
        let first = candidates.next()?;
        if first.http { Some(first) } else { candidates.find(|it| it.http).or(Some(first)) }
    }
}

impl CompiledRoute {
    fn new(route: &Route, metrics_registry: &mut MetricsRegistry) -> Result<Self, String> {
        let paused = route.paused.iter().map(|(host, pause)| {
            (host.clone(), pause.allow.iter().filter_map(|it| parse_ip_range(it).ok()).collect())
        });
        Ok(Self {
            name: route.name.clone(),
            http: route.http,
            https: route.https,
            rule: RuleMatcher::new(&route.rule)?,
            middlewares: route
                .middlewares
                .iter()
                .map(CompiledMiddleware::new)
                .collect::<Result<_, _>>()?,
            pool: route.pool.clone(),
            metrics: metrics_registry.for_route(&route.name),
            pages: route.page.iter().flat_map(|it| candidate_names(&route.service, it)).collect(),
            has_access_control: route.middlewares.iter().any(Middleware::restricts_access),
            raw_path: route.raw_path,
            paused: paused.collect(),
        })
    }

    /// Whether a pause keeps a client from a host. Where several apply, each must allow the client.
    pub(super) fn is_paused_for(&self, host: &str, client: IpAddr) -> bool {
        self.paused.iter().any(|(paused, allowed)| {
            (paused == host || wildcard_matches(paused, host))
                && !allowed.iter().any(|it| it.contains(&client))
        })
    }
}

impl RuleMatcher {
    fn new(rule: &RouteRule) -> Result<Self, String> {
        let all = |rules: &[RouteRule]| rules.iter().map(Self::new).collect::<Result<_, _>>();
        Ok(match rule {
            RouteRule::Host(host) => Self::Host(host.clone()),
            RouteRule::HostRegexp(pattern) => Self::HostRegexp(compile(pattern)?),
            RouteRule::Path(path) => Self::Path(path.clone()),
            RouteRule::PathPrefix(path) => Self::PathPrefix(path.clone()),
            RouteRule::PathBelow(path) => Self::PathBelow(path.trim_end_matches('/').to_owned()),
            RouteRule::PathRegexp(pattern) => Self::PathRegexp(compile(pattern)?),
            RouteRule::Header(name, value) => Self::Header(name.clone(), value.clone()),
            RouteRule::HeaderRegexp(name, pattern) => {
                Self::HeaderRegexp(name.clone(), compile(pattern)?)
            }
            RouteRule::Query(name, value) => Self::Query(name.clone(), value.clone()),
            RouteRule::QueryRegexp(name, pattern) => {
                Self::QueryRegexp(name.clone(), compile(pattern)?)
            }
            RouteRule::Method(method) => Self::Method(method.clone()),
            RouteRule::ClientIp(range) => Self::ClientIp(parse_ip_range(range)?),
            RouteRule::All(rules) => Self::All(all(rules)?),
            RouteRule::Any(rules) => Self::Any(all(rules)?),
            RouteRule::Not(rule) => Self::Not(Box::new(Self::new(rule)?)),
            RouteRule::Restricted(rule, hosts) => {
                Self::All(vec![Self::new(rule)?, Self::Any(all(hosts)?)])
            }
        })
    }

    fn matches(&self, input: MatchInput<'_>, path: &str) -> bool {
        let field = |name: &str, is_it: &dyn Fn(&str) -> bool| {
            input.head.headers.get_all(name).iter().any(|it| it.to_str().is_ok_and(is_it))
        };
        match self {
            Self::Host(host) => host == input.host || wildcard_matches(host, input.host),
            Self::HostRegexp(pattern) => pattern.is_match(input.host),
            Self::Path(wanted) => path == wanted,
            Self::PathPrefix(prefix) => path.starts_with(prefix.as_str()),
            Self::PathBelow(prefix) => path
                .strip_prefix(prefix.as_str())
                .is_some_and(|it| it.is_empty() || it.starts_with('/')),
            Self::PathRegexp(pattern) => pattern.is_match(path),
            Self::Header(name, value) => field(name, &|it| it == value),
            Self::HeaderRegexp(name, pattern) => field(name, &|it| pattern.is_match(it)),
            Self::Query(name, value) => parameters(input.head, name).any(|it| it == *value),
            Self::QueryRegexp(name, pattern) => {
                parameters(input.head, name).any(|it| pattern.is_match(&it))
            }
            Self::Method(method) => input.head.method.as_str() == method,
            Self::ClientIp(range) => range.contains(&input.client),
            Self::All(tests) => tests.iter().all(|it| it.matches(input, path)),
            Self::Any(tests) => tests.iter().any(|it| it.matches(input, path)),
            Self::Not(test) => !test.matches(input, path),
        }
    }
}

fn parameters<'a>(head: &'a Parts, name: &'a str) -> impl Iterator<Item = String> + 'a {
    let pairs = head.uri.query().unwrap_or_default().split('&');
    pairs.filter_map(move |pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        (url::unescape(key) == name).then(|| url::unescape(value))
    })
}

/// Whether a wildcard pattern (`*.example.com`, `*`) matches a host.
fn wildcard_matches(pattern: &str, host: &str) -> bool {
    let below = |parent: &str| {
        host.split_once('.').is_some_and(|(label, rest)| !label.is_empty() && rest == parent)
    };
    pattern == "*" || pattern.strip_prefix("*.").is_some_and(below)
}

/// Returns all hosts that a rule can match, by name or as `*.parent`; `None` if they cannot be enumerated.
fn hosts_of(rule: &RouteRule) -> Option<Vec<String>> {
    match rule {
        RouteRule::Host(host) if host != "*" => Some(vec![host.clone()]),
        RouteRule::Restricted(rule, _) => hosts_of(rule),
        RouteRule::All(rules) => rules.iter().filter_map(hosts_of).min_by_key(Vec::len),
        RouteRule::Any(rules) => {
            rules.iter().map(hosts_of).collect::<Option<Vec<_>>>().map(|hosts| hosts.concat())
        }
        _ => None,
    }
}

/// Compiles a regular expression in Go's syntax.
pub(super) fn compile(pattern: &str) -> Result<Regex, String> {
    Regex::new(pattern).map_err(|error| format!("invalid regular expression {pattern:?}: {error}"))
}

/// Parses an IP address or a CIDR range.
pub(super) fn parse_ip_range(text: &str) -> Result<IpNet, String> {
    let text = text.trim();
    let range = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    range.map_err(|_| format!("{text:?} is neither an address nor a range like 10.0.0.0/8"))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn route(name: &str, rule: RouteRule) -> Route {
        let (names, middlewares, http) = (Vec::new(), Vec::new(), name != "api");
        let (name, service, pool) = (name.to_owned(), "web".to_owned(), "web".to_owned());
        let (priority, https, page) = (1, true, None);
        Route {
            name,
            service,
            rule,
            priority,
            http,
            https,
            names,
            middlewares,
            pool,
            page,
            raw_path: false,
            paused: [].into(),
        }
    }

    fn found(index: &RouteIndex, uri: &str) -> String {
        let (head, ()) =
            http::Request::get(uri).header("x-team", "red").body(()).unwrap().into_parts();
        let host = head.uri.host().unwrap().to_owned();
        let client = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let secure = uri.starts_with("https");
        let compiled = index.find(MatchInput { head: &head, host: &host, client, secure });
        compiled.map(|it| it.name.clone()).unwrap_or_default()
    }

    #[test]
    fn first_matching_route_wins() {
        let host = |it: &str| RouteRule::Host(it.to_owned());
        let path = |it: &str| RouteRule::PathBelow(it.to_owned());
        let red = RouteRule::HeaderRegexp("X-Team".to_owned(), "^r".to_owned());
        let query = RouteRule::Query("a b".to_owned(), "ü".to_owned());
        let restricted = RouteRule::Restricted(Box::new(path("/own")), vec![host("*.b.test")]);
        let routes = vec![
            route("restricted", restricted),
            route("query", query),
            route("api", RouteRule::All(vec![host("a.test"), path("/api/")])),
            route("a", host("a.test")),
            route("wild", RouteRule::Any(vec![host("*.a.test"), host("b.test")])),
            route("rest", RouteRule::All(vec![red, RouteRule::Not(Box::new(path("/no")))])),
            route("broken", RouteRule::PathRegexp("(".to_owned())),
        ];
        let table = RouteTable { routes, ..RouteTable::default() };
        let (index, errors) = RouteIndex::new(&table, &mut MetricsRegistry::new(1));
        assert_eq!(errors.len(), 1);
        let cases = [
            ("https://a.test/api", "api"),
            ("https://a.test/apis", "a"),
            ("https://a.test/own", "a"),
            ("https://x.b.test/own", "restricted"),
            ("https://x.a.test/", "wild"),
            ("https://x.y.a.test/", "rest"),
            ("https://b.test/no", "wild"),
            ("https://c.test/no", ""),
            ("https://c.test/no?a+b=%C3%BC", "query"),
            ("https://b.test/no?a+b=%C3%BC", "query"),
        ];
        for (uri, name) in cases {
            assert_eq!(found(&index, uri), name, "{uri}");
        }
        assert_eq!(found(&index, "http://a.test/api"), "a", "a route for port 80 goes first there");
    }
}
