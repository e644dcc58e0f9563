//! Converts the Gateway API's `HTTPRoute` to routes.
//!
//! If a rule divides its traffic among several `backendRefs`, each client stays with one backend.

use swarm_domain::route::writer::{RouteSettingValue, RouteSettings};

use super::super::object::KubeObject;
use super::super::unused_fields;
use super::super::workload::Workload;
use super::model::{HttpRoute, PathMatch, RouteBackend, quoted};
use super::{RouteContext, filters, gateway};
use crate::fields::YamlMappingReader;
use crate::unconverted::routes as unconverted;

pub(super) fn read(
    object: &KubeObject<'_>,
    workloads: &[Workload<'_>],
    scope: RouteContext<'_>,
) -> Vec<HttpRoute> {
    let Some(spec) = object.fields.nested("spec") else { return Vec::new() };
    let listeners = gateway::listeners(&spec, object, scope);
    let mut hosts = spec.texts("hostnames");
    if hosts.is_empty() {
        hosts.extend(listeners.hosts);
    }
    if hosts.is_empty() {
        hosts.push(String::new());
    }
    let mut routes = Vec::new();
    for (number, item) in spec.list("rules").iter().enumerate() {
        let rule =
            YamlMappingReader::new(item, format!("{}.{number}", spec.path_of("rules")), spec.log);
        let to = backends(&rule, object);
        let sticky = rule.nested("sessionPersistence").map(|persistence| {
            persistence.report_unread(unconverted::SESSION_PERSISTENCE);
            RouteSettingValue::Typed(true)
        });
        let settings = RouteSettings { sticky, ..RouteSettings::default() };
        for (path, matchers) in matches(&rule) {
            let filtered = filters::read(&rule, &path, object, workloads, scope);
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
        rule.report_unconverted(unconverted::HTTP_ROUTE_RULE);
        unused_fields::reject_unknown(&rule);
    }
    spec.report_unconverted(unconverted::HTTP_ROUTE);
    unused_fields::reject_unknown(&spec);
    routes
}

/// Reads the backend Services of a rule, with their weights.
fn backends(rule: &YamlMappingReader<'_>, object: &KubeObject<'_>) -> Vec<RouteBackend> {
    let mut all = Vec::new();
    for (number, item) in rule.list("backendRefs").iter().enumerate() {
        let key_path = format!("{}.{number}", rule.path_of("backendRefs"));
        let backend = YamlMappingReader::new(item, key_path, rule.log);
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
        backend.report_unconverted(unconverted::BACKEND_REF);
        unused_fields::reject_unknown(&backend);
        all.extend((weight > 0).then_some(to));
    }
    all
}

/// Reads the `path` of an item in the `matches` of an `HTTPRoute` rule.
fn path_match(path: &YamlMappingReader<'_>) -> PathMatch {
    let value = path.text("value").unwrap_or_default();
    let converted = path.parsed("type", |kind| match kind {
        "Exact" => Ok(Some(PathMatch::Exact(value.clone()))),
        "RegularExpression" => Ok(Some(PathMatch::Regex(format!("^(?:{value})$")))),
        "PathPrefix" => Ok(None),
        _ => Err(format!("{kind:?} is not one of Exact, PathPrefix or RegularExpression")),
    });
    unused_fields::reject_unknown(path);
    converted.flatten().unwrap_or_else(|| PathMatch::Prefix(value.trim_end_matches('/').to_owned()))
}

/// Reads the path matches of a rule, each with its method, header and query matchers.
fn matches(rule: &YamlMappingReader<'_>) -> Vec<(PathMatch, Vec<String>)> {
    let mut all = Vec::new();
    for (number, item) in rule.list("matches").iter().enumerate() {
        let route_match =
            YamlMappingReader::new(item, format!("{}.{number}", rule.path_of("matches")), rule.log);
        let path = route_match.nested("path").map(|it| path_match(&it)).unwrap_or_default();
        let mut matchers = Vec::new();
        matchers.extend(
            route_match.text("method").map(|method| format!("Method({})", quoted(&method))),
        );
        for (member, matcher) in [("headers", "Header"), ("queryParams", "Query")] {
            for item in route_match.items(member) {
                let name = item.text("name").unwrap_or_default();
                let value = item.text("value").unwrap_or_default();
                let (kind, value) = if item.text("type").as_deref() == Some("RegularExpression") {
                    ("Regexp", format!("^(?:{value})$"))
                } else {
                    ("", value)
                };
                unused_fields::reject_unknown(&item);
                matchers.push(format!("{matcher}{kind}({}, {})", quoted(&name), quoted(&value)));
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
