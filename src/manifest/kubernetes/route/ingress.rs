//! Converts an Ingress to routes from hosts and paths to Services.

use std::collections::BTreeSet;

use super::super::object::KubeObject;
use super::super::unused_fields;
use super::super::workload::Workload;
use super::annotations::{self, IngressOptions};
use super::model::{EntryPoints, HttpRoute, PathMatch, RouteBackend, RouteMiddleware};
use super::{RouteContext, access};
use crate::manifest::fields::Fields;
use crate::manifest::tree::TreeNode;

/// Reads all routes of an Ingress.
pub(super) fn read(
    object: &KubeObject<'_>,
    workloads: &[Workload<'_>],
    scope: RouteContext<'_>,
) -> Vec<HttpRoute> {
    let Some(spec) = object.fields.nested("spec") else { return Vec::new() };
    let options = annotations::read(object, workloads, scope);
    let mut tls_hosts = BTreeSet::new();
    for item in spec.list("tls") {
        let tls = Fields::new(item, spec.path_of("tls"), spec.log);
        let hosts = tls.texts("hosts");
        // A TLS entry without hosts applies to all hosts.
        tls_hosts.extend(if hosts.is_empty() { vec!["*".to_owned()] } else { hosts });
        if let Some(secret) = tls.text("secretName") {
            scope.store.add_certificate(&object.namespace, &secret, tls.position);
        }
        unused_fields::reject_unknown(&tls);
    }
    let builder = RouteBuilder { options, tls_hosts, namespace: &object.namespace };
    let mut routes = Vec::new();
    for item in spec.list("rules") {
        let rule = Fields::new(item, spec.path_of("rules"), spec.log);
        let host = rule.text("host").unwrap_or_default();
        if host.contains('$') {
            let hint = "envsubst < FILE | swarm stack deploy -c - NAME";
            rule.error(
                "host",
                format_args!("{host} contains a variable, which manifests do not support: {hint}"),
            );
        }
        if let Some(http) = rule.nested("http") {
            for (number, item) in http.list("paths").iter().enumerate() {
                let key_path = format!("{}.{number}", http.path_of("paths"));
                let path = Fields::new(item, key_path, http.log);
                let is_exact = path.text("pathType").as_deref() == Some("Exact");
                let start = path.text("path").unwrap_or_default();
                match backend(&path, "backend") {
                    Some(to) => routes.push(builder.route(&host, (&start, is_exact), to)),
                    None => path.error("backend", "expected a service and its port"),
                }
                unused_fields::reject_unknown(&path);
            }
            unused_fields::reject_unknown(&http);
        }
        unused_fields::reject_unknown(&rule);
    }
    let rest = backend(&spec, "defaultBackend").or_else(|| backend(&spec, "backend"));
    routes.extend(rest.map(|to| builder.route("", ("", false), to)));
    routes.extend(builder.app_root_redirects(&routes));
    if let Some(class) = spec.text("ingressClassName") {
        access::check_is_public("ingressClassName", &class, object);
    }
    unused_fields::reject_unknown(&spec);
    routes
}

/// The Service and port of a backend.
fn backend(fields: &Fields<'_>, member: &'static str) -> Option<(String, String)> {
    let backend = fields.nested(member)?;
    let part = |node: Option<&TreeNode>, name| node?.get(name)?.text().map(str::to_owned);
    let service = backend.get("service");
    let port = service.and_then(|service| service.get("port"));
    // The beta API versions have `serviceName` and `servicePort` instead.
    let name = part(service, "name").or_else(|| backend.text("serviceName"))?;
    let port = part(port, "number").or_else(|| part(port, "name"));
    let port = port.or_else(|| backend.text("servicePort")).unwrap_or_default();
    unused_fields::report_ignored(&backend, &["resource"]);
    unused_fields::reject_unknown(&backend);
    Some((name, port))
}

/// Builds the routes of an Ingress from the settings that they share.
struct RouteBuilder<'a> {
    options: IngressOptions,
    /// The hosts with certificates.
    tls_hosts: BTreeSet<String>,
    namespace: &'a str,
}

impl RouteBuilder<'_> {
    fn route(
        &self,
        host: &str,
        (ingress_path, is_exact): (&str, bool),
        to: (String, String),
    ) -> HttpRoute {
        let path = if is_exact {
            PathMatch::Exact(ingress_path.to_owned())
        } else {
            PathMatch::Prefix(literal_prefix(ingress_path).to_owned())
        };
        let mut settings = self.options.settings.clone();
        let (strip, step) = self.options.rewritten(ingress_path, &path);
        settings.strip = strip;
        if self.options.redirects_www && !host.is_empty() {
            let other =
                host.strip_prefix("www.").map_or_else(|| format!("www.{host}"), str::to_owned);
            settings.redirect = Some(other);
        }
        let parent = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
        let https = self.tls_hosts.contains(host)
            || self.tls_hosts.contains("*")
            || parent.is_some_and(|it| self.tls_hosts.contains(&it));
        let (service, port) = to;
        let namespace = self.namespace.to_owned();
        HttpRoute {
            host: host.to_owned(),
            path,
            entry_points: match self.options.entry_points {
                Some(entry_points) if !https => entry_points,
                _ => EntryPoints { http: !https, https },
            },
            backends: vec![RouteBackend { service, namespace, port, weight: None }],
            settings,
            middlewares: self.options.middlewares.iter().cloned().chain(step).collect(),
            router: self.options.router.clone(),
            ..HttpRoute::default()
        }
    }

    /// Returns, for each host, a route that redirects `/` to the `app-root` path.
    fn app_root_redirects(&self, routes: &[HttpRoute]) -> Vec<HttpRoute> {
        let Some(target) = &self.options.app_root else { return Vec::new() };
        let mut seen = BTreeSet::new();
        let first = routes.iter().filter(|route| seen.insert(route.host.clone()));
        let redirect = RouteMiddleware::Inline(vec![
            ("redirectregex.regex".to_owned(), "^([a-z]+://[^/]+)/?$".to_owned()),
            (
                "redirectregex.replacement".to_owned(),
                format!("${{1}}{}", target.replace('$', "$$")),
            ),
        ]);
        let route = |route: &HttpRoute| HttpRoute {
            host: route.host.clone(),
            path: PathMatch::Exact("/".to_owned()),
            entry_points: route.entry_points,
            middlewares: vec![redirect.clone()],
            ..HttpRoute::default()
        };
        first.map(route).collect()
    }
}

/// Strips a trailing wildcard pattern, such as `(/|$)(.*)`, from a path.
fn literal_prefix(path: &str) -> &str {
    let end = path.find(['(', '*', '?', '[']).unwrap_or(path.len());
    path[..end].trim_end_matches('/')
}
