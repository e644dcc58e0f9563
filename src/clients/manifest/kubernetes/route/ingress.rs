//! Converts an Ingress to routes from hosts and paths to Services.

use std::collections::BTreeSet;

use swarm_domain::collections::CollectMap as _;

use super::super::object::KubeObject;
use super::super::unused_fields;
use super::super::workload::Workload;
use super::annotations::{self, IngressOptions, nginx_annotation};
use super::ingress_path::IngressPath;
use super::model::{EntryPoints, HttpRoute, PathMatch, RouteBackend, RouteMiddleware};
use super::{RouteContext, access};
use crate::fields::YamlMappingReader;
use crate::unconverted::routes as unconverted;

/// Reads all routes of an Ingress. All paths of the hosts in `regex_hosts` are regular expressions.
pub(super) fn read(
    object: &KubeObject<'_>,
    regex_hosts: &BTreeSet<String>,
    workloads: &[Workload<'_>],
    scope: RouteContext<'_>,
) -> Vec<HttpRoute> {
    let Some(spec) = object.fields.nested("spec") else { return Vec::new() };
    let options = annotations::read(object, workloads, scope);
    let mut tls_hosts = BTreeSet::new();
    for item in spec.list("tls") {
        let tls = YamlMappingReader::new(item, spec.path_of("tls"), spec.log);
        let hosts = tls.texts("hosts");
        // A TLS entry without hosts applies to all hosts.
        tls_hosts.extend(if hosts.is_empty() { vec!["*".to_owned()] } else { hosts });
        if let Some(secret) = tls.text("secretName") {
            scope.store.add_certificate(&object.namespace, &secret, tls.position);
        }
        unused_fields::reject_unknown(&tls);
    }
    let builder = RouteBuilder { options, tls_hosts, ingress: object };
    let mut routes = Vec::new();
    for item in spec.list("rules") {
        let rule = YamlMappingReader::new(item, spec.path_of("rules"), spec.log);
        let host = rule.text("host").unwrap_or_default();
        if host.contains('$') {
            let hint = "envsubst < FILE | swarm stack deploy -c - NAME";
            rule.error(
                "host",
                format_args!("{host} contains a variable, which manifests do not support: {hint}"),
            );
        }
        if let Some(http) = rule.nested("http") {
            for path in http.items("paths") {
                let converted = IngressPath::read(&path, &host, object, regex_hosts);
                match backend(&path, "backend") {
                    Some(to) => routes.push(builder.route(&host, converted, to)),
                    None => path.error("backend", "expected a service and its port"),
                }
                unused_fields::reject_unknown(&path);
            }
            unused_fields::reject_unknown(&http);
        }
        unused_fields::reject_unknown(&rule);
    }
    let rest = backend(&spec, "defaultBackend").or_else(|| backend(&spec, "backend"));
    routes.extend(rest.map(|to| builder.route("", IngressPath::default(), to)));
    routes.extend(builder.app_root_redirects(&routes));
    if let Some(class) = spec.text("ingressClassName") {
        access::check_is_public("ingressClassName", &class, object);
    }
    unused_fields::reject_unknown(&spec);
    routes
}

fn backend(fields: &YamlMappingReader<'_>, member: &'static str) -> Option<(String, String)> {
    let backend = fields.nested(member)?;
    // The beta API versions have `serviceName` and `servicePort` instead of `service`.
    let (mut name, mut port) = (backend.text("serviceName"), backend.text("servicePort"));
    if let Some(service) = backend.nested("service") {
        name = service.text("name");
        if let Some(inner) = service.nested("port") {
            let (number, port_name) = (inner.text("number"), inner.text("name"));
            port = number.or(port_name);
            unused_fields::reject_unknown(&inner);
        }
        unused_fields::reject_unknown(&service);
    }
    backend.report_unconverted(unconverted::INGRESS_BACKEND);
    unused_fields::reject_unknown(&backend);
    Some((name?, port.unwrap_or_default()))
}

/// Builds the routes of an Ingress from the settings that they share.
struct RouteBuilder<'a> {
    options: IngressOptions,
    /// The host names for which the Ingress has TLS certificates.
    tls_hosts: BTreeSet<String>,
    ingress: &'a KubeObject<'a>,
}

impl RouteBuilder<'_> {
    fn route(&self, host: &str, path: IngressPath, to: (String, String)) -> HttpRoute {
        let mut settings = self.options.settings.clone();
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
        let namespace = self.ingress.namespace.clone();
        let mut entry_points = match self.options.entry_points {
            Some(entry_points) if !https => entry_points,
            _ => EntryPoints { http: !https, https },
        };
        let is_forced = nginx_annotation(self.ingress, "force-ssl-redirect") == Some("true");
        if is_forced && !entry_points.https {
            let fields = &self.ingress.fields;
            fields.log.ignored(fields.position_of("metadata"), "force-ssl-redirect without tls");
        }
        let is_disabled = nginx_annotation(self.ingress, "ssl-redirect") == Some("false");
        let skips_https_redirect = entry_points.https && is_disabled && !is_forced;
        entry_points.http |= skips_https_redirect;
        HttpRoute {
            host: host.to_owned(),
            path: path.matcher,
            entry_points,
            skips_https_redirect,
            limits: self.options.limits.clone(),
            backends: vec![RouteBackend { service, namespace, port, weight: None }],
            settings,
            middlewares: self.options.middlewares.iter().cloned().chain(path.rewrite).collect(),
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
        // A regular expression may match `/` too, and has a higher priority because it is longer.
        let is_regex =
            |it: &&HttpRoute| matches!(it.path, PathMatch::CaseInsensitiveRegexPrefix(_));
        let priority = |host: &str| {
            let rivals = routes.iter().filter(is_regex).filter(|it| it.host == host);
            let highest = rivals.map(HttpRoute::priority).max();
            highest.map(|highest| ("priority".to_owned(), (highest + 1).to_string()))
        };
        let route = |route: &HttpRoute| HttpRoute {
            router: priority(&route.host).into_iter().collect_map(),
            host: route.host.clone(),
            path: PathMatch::Exact("/".to_owned()),
            entry_points: route.entry_points,
            middlewares: vec![redirect.clone()],
            ..HttpRoute::default()
        };
        first.map(route).collect()
    }
}
