//! Converts the Gateway API's `HTTPRoute` to routes.

use super::super::object::KubeObject;
use super::super::unused_fields;
use super::super::workload::Workload;
use super::model::{EntryPoints, HttpRoute, PathMatch, RouteBackend, quoted};
use super::{RouteContext, filters};
use crate::domain::route::writer::{RouteSettingValue, RouteSettings};
use crate::manifest::fields::Fields;
use crate::manifest::tree::{TreeNode, Value};

/// Reads all routes of an `HTTPRoute`.
pub(super) fn read(
    object: &KubeObject<'_>,
    workloads: &[Workload<'_>],
    scope: RouteContext<'_>,
) -> Vec<HttpRoute> {
    let Some(spec) = object.fields.nested("spec") else { return Vec::new() };
    let listeners = listeners(&spec, object, scope);
    let mut hosts = spec.texts("hostnames");
    if hosts.is_empty() {
        hosts.extend(listeners.hosts);
    }
    if hosts.is_empty() {
        hosts.push(String::new());
    }
    let mut routes = Vec::new();
    for (number, item) in spec.list("rules").iter().enumerate() {
        let rule = Fields::new(item, format!("{}.{number}", spec.path_of("rules")), spec.log);
        let to = backends(&rule, object);
        let is_sticky = rule.get("sessionPersistence").is_some();
        let sticky = is_sticky.then_some(RouteSettingValue::Typed(true));
        let settings = RouteSettings { sticky, ..RouteSettings::default() };
        for (path, matchers) in matches(&rule) {
            let filtered = filters::read(&rule, &path, object, (workloads, scope));
            if filtered.is_https_redirect {
                continue;
            }
            if to.is_empty() && !filtered.is_redirect {
                let message =
                    format!("{}: a rule without backendRefs is ignored", object.display_name());
                rule.log.warn(rule.position, message);
                continue;
            }
            routes.extend(hosts.iter().map(|host| HttpRoute {
                host: host.clone(),
                path: path.clone(),
                matchers: matchers.clone(),
                entry_points: listeners.entry_points,
                backends: if filtered.is_redirect { Vec::new() } else { to.clone() },
                settings: settings.clone(),
                middlewares: filtered.middlewares.clone(),
                ..HttpRoute::default()
            }));
        }
        unused_fields::skip(&rule, &["name", "retry"]);
        unused_fields::report_ignored(&rule, &["timeouts"]);
        unused_fields::reject_unknown(&rule);
    }
    unused_fields::skip(&spec, &["useDefaultGateways"]);
    unused_fields::reject_unknown(&spec);
    routes
}

/// The Gateway listeners that a route is attached to.
struct RouteListeners {
    entry_points: EntryPoints,
    /// The hostnames of the listeners that specify one.
    hosts: Vec<String>,
}

/// Resolves `parentRefs` to listeners. For a Gateway that is not in the manifests, HTTPS is the default: an HTTPS route
/// also serves HTTP until it has a certificate.
fn listeners(
    spec: &Fields<'_>,
    object: &KubeObject<'_>,
    scope: RouteContext<'_>,
) -> RouteListeners {
    let (mut entry_points, mut hosts, mut is_known) = (EntryPoints::default(), Vec::new(), false);
    for parent in spec.list("parentRefs") {
        let part = |name| parent.get(name).and_then(TreeNode::text);
        let namespace = part("namespace").unwrap_or(&object.namespace);
        let is_parent = |it: &&KubeObject<'_>| {
            it.kind == "Gateway"
                && Some(it.name.as_str()) == part("name")
                && it.namespace == namespace
        };
        let gateway = scope.objects.iter().find(is_parent).and_then(|it| it.fields.get("spec"));
        let all = gateway.and_then(|gateway| gateway.get("listeners")).map(|all| &all.value);
        let Some(Value::List(all)) = all else {
            let section = part("sectionName").unwrap_or_default().to_lowercase();
            // Guess the protocol from the section name.
            let is_plain =
                section.contains("http") && !section.contains("https") || section == "web";
            entry_points.http |= is_plain;
            entry_points.https |= !is_plain;
            continue;
        };
        for listener in all {
            let listener_field = |name| listener.get(name).and_then(TreeNode::text);
            let is_wanted =
                |member, of| part(member).is_none_or(|wanted| listener_field(of) == Some(wanted));
            if !is_wanted("sectionName", "name") || !is_wanted("port", "port") {
                continue;
            }
            is_known = true;
            let is_secure = matches!(listener_field("protocol"), Some("HTTPS" | "TLS"));
            entry_points.https |= is_secure;
            entry_points.http |= !is_secure;
            hosts.extend(listener_field("hostname").map(str::to_owned));
            let certificates = listener.get("tls").and_then(|tls| tls.get("certificateRefs"));
            if let Some(Value::List(names)) = certificates.map(|all| &all.value) {
                for name in names.iter().filter_map(|it| it.get("name")?.text()) {
                    scope.store.add_certificate(namespace, name, listener.position);
                }
            }
        }
    }
    if !is_known && entry_points == EntryPoints::default() {
        entry_points.https = true;
    }
    hosts.sort();
    hosts.dedup();
    RouteListeners { entry_points, hosts }
}

/// Reads the backend Services of a rule, with their weights.
fn backends(rule: &Fields<'_>, object: &KubeObject<'_>) -> Vec<RouteBackend> {
    let mut all = Vec::new();
    for (number, item) in rule.list("backendRefs").iter().enumerate() {
        let key_path = format!("{}.{number}", rule.path_of("backendRefs"));
        let backend = Fields::new(item, key_path, rule.log);
        let weight = backend.number::<u32>("weight").unwrap_or(1);
        let to = RouteBackend {
            service: backend.text("name").unwrap_or_default(),
            namespace: backend.text("namespace").unwrap_or_else(|| object.namespace.clone()),
            port: backend.text("port").unwrap_or_default(),
            weight: Some(weight),
        };
        if backend.text("kind").is_some_and(|kind| kind != "Service") {
            backend.error("kind", "only Service backends are supported");
        }
        unused_fields::skip(&backend, &["group"]);
        unused_fields::report_ignored(&backend, &["filters"]);
        unused_fields::reject_unknown(&backend);
        all.extend(Some(to).filter(|_| weight > 0));
    }
    all
}

/// Reads the path matches of a rule, each with its method, header and query matchers.
fn matches(rule: &Fields<'_>) -> Vec<(PathMatch, Vec<String>)> {
    let mut all = Vec::new();
    for (number, item) in rule.list("matches").iter().enumerate() {
        let route_match =
            Fields::new(item, format!("{}.{number}", rule.path_of("matches")), rule.log);
        let part = |name| route_match.get("path")?.get(name)?.text().map(str::to_owned);
        let value = part("value").unwrap_or_default();
        let path = match part("type").as_deref() {
            Some("Exact") => PathMatch::Exact(value),
            Some("RegularExpression") => PathMatch::Regex(format!("^(?:{value})$")),
            _ => PathMatch::Prefix(value.trim_end_matches('/').to_owned()),
        };
        let mut matchers = Vec::new();
        matchers.extend(
            route_match.text("method").map(|method| format!("Method({})", quoted(&method))),
        );
        for (member, matcher) in [("headers", "Header"), ("queryParams", "Query")] {
            for item in route_match.list(member) {
                let text = |name| item.get(name).and_then(TreeNode::text).unwrap_or_default();
                let is_pattern = text("type") == "RegularExpression";
                let (kind, value) = if is_pattern {
                    ("Regexp", format!("^(?:{})$", text("value")))
                } else {
                    ("", text("value").to_owned())
                };
                matchers.push(format!(
                    "{matcher}{kind}({}, {})",
                    quoted(text("name")),
                    quoted(&value)
                ));
            }
        }
        unused_fields::reject_unknown(&route_match);
        all.push((path, matchers));
    }
    if all.is_empty() {
        all.push((PathMatch::default(), Vec::new()));
    }
    all
}
