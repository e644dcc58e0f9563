//! Writes routes as labels: `swarm.route` labels where they suffice, otherwise Traefik labels.

use swarm_domain::Labels;
use swarm_domain::route::RouteAddress;
use swarm_domain::route::writer::{append_route, write_route_port};

use super::super::object::KubeObject;
use super::super::workload::Workload;
use super::RouteContext;
use super::model::{HttpRoute, PathMatch, RouteBackend, RouteMiddleware};

struct BackendWorkload {
    index: usize,
    port: u16,
    share: Option<u32>,
}

/// Adds the labels for a route to its backend workloads, and returns the indexes of those workloads.
pub(super) fn write_route(
    route: &HttpRoute,
    object: &KubeObject<'_>,
    number: usize,
    workloads: &mut [Workload<'_>],
    scope: RouteContext<'_>,
) -> Vec<usize> {
    let members = backend_workloads(route, object, workloads, scope);
    match members.as_slice() {
        [] if !route.backends.is_empty() => {}
        [only] if route.is_simple() && fits_swarm_labels(route, only, &workloads[only.index]) => {
            write_swarm_labels(route, only.port, &mut workloads[only.index]);
        }
        members => {
            let own = scope.store.label_name(&object.namespace, &object.name);
            let kind = object.kind.to_lowercase();
            let name = format!("{own}-{kind}-{number:02}");
            write_traefik_labels(route, &name, members, workloads);
            if let Some(redirect) = host_redirect(route) {
                write_traefik_labels(&redirect, &format!("{name}-redirect"), &[], workloads);
            }
        }
    }
    members.iter().map(|member| member.index).collect()
}

/// Returns the route that redirects another host to a route's host, as `swarm.route.redirect` does.
fn host_redirect(route: &HttpRoute) -> Option<HttpRoute> {
    let redirect = RouteMiddleware::Inline(vec![
        ("redirectregex.regex".to_owned(), "^([a-z]+)://[^/]+(.*)$".to_owned()),
        ("redirectregex.replacement".to_owned(), format!("${{1}}://{}${{2}}", route.host)),
        ("redirectregex.permanent".to_owned(), "true".to_owned()),
    ]);
    Some(HttpRoute {
        host: route.settings.redirect.clone()?,
        entry_points: route.entry_points,
        middlewares: vec![redirect],
        ..HttpRoute::default()
    })
}

fn backend_workloads(
    route: &HttpRoute,
    object: &KubeObject<'_>,
    workloads: &[Workload<'_>],
    scope: RouteContext<'_>,
) -> Vec<BackendWorkload> {
    let mut members: Vec<BackendWorkload> = Vec::new();
    for RouteBackend { service, namespace, port, weight } in &route.backends {
        let is_match = |it: &&super::KubeService| it.name == *service && it.namespace == *namespace;
        let found = scope.services.iter().find(is_match);
        let found = found.map(|it| it.backends(workloads, port)).unwrap_or_default();
        if found.is_empty() {
            let shown = object.display_name();
            let message =
                format!("{shown}: the Service {service} selects no workload in these files");
            object.fields.log.warn(object.fields.position, message);
        }
        let share = weight.filter(|_| route.backends.len() > 1);
        for (index, port) in found {
            if members.iter().all(|known| known.index != index) {
                members.push(BackendWorkload { index, port, share });
            }
        }
    }
    members
}

/// Whether a route can be added to a workload's `swarm.route` labels. Those labels allow only one backend port and one
/// set of settings, which all of the workload's routes share.
fn fits_swarm_labels(route: &HttpRoute, member: &BackendWorkload, workload: &Workload<'_>) -> bool {
    route.settings.fits(&workload.service.spec.labels, member.port)
}

fn write_swarm_labels(route: &HttpRoute, port: u16, workload: &mut Workload<'_>) {
    let PathMatch::Prefix(path) = &route.path else { return };
    let host = if route.host.is_empty() { "*" } else { &route.host };
    let address =
        RouteAddress { host: host.to_owned(), path: path.clone(), https: route.entry_points.https };
    let labels = &mut workload.service.spec.labels;
    append_route(labels, &address);
    write_route_port(labels, port);
    route.settings.write_missing(labels);
}

fn write_traefik_labels(
    route: &HttpRoute,
    name: &str,
    members: &[BackendWorkload],
    workloads: &mut [Workload<'_>],
) {
    let router = format!("traefik.http.routers.{name}");
    let pool = format!("traefik.http.services.{name}.loadbalancer");
    let entry_points = [(route.entry_points.http, "web"), (route.entry_points.https, "websecure")];
    let entry_points = entry_points.iter().filter(|(is_open, _)| *is_open).map(|(_, name)| *name);
    let mut all = Labels::from([
        (format!("{router}.rule"), route.rule()),
        (format!("{router}.entrypoints"), entry_points.collect::<Vec<_>>().join(",")),
    ]);
    if route.rule.is_none() {
        all.insert(format!("{router}.priority"), route.priority().to_string());
    }
    if route.entry_points.https {
        all.insert(format!("{router}.tls.certresolver"), "default".to_owned());
    }
    all.extend(route.router.iter().map(|(key, value)| (format!("{router}.{key}"), value.clone())));
    let mut middlewares = Vec::new();
    for step in settings_as_middlewares(route).iter().chain(&route.middlewares) {
        match step {
            RouteMiddleware::Named(name, labels) => {
                middlewares.push(name.clone());
                all.extend(labels.clone());
            }
            RouteMiddleware::Inline(settings) => {
                let name = format!("{name}-{}", middlewares.len() + 1);
                let label = |setting: &str| format!("traefik.http.middlewares.{name}.{setting}");
                all.extend(settings.iter().map(|(key, value)| (label(key), value.clone())));
                middlewares.push(name);
            }
        }
    }
    if !middlewares.is_empty() {
        all.insert(format!("{router}.middlewares"), middlewares.join(","));
    }
    if members.is_empty() {
        // The route has no backend, as for a redirect, so any service can carry its labels.
        all.insert(format!("{router}.service"), "noop@internal".to_owned());
        if let Some(bearer) = workloads.first_mut() {
            bearer.service.spec.labels.extend(all);
        }
        return;
    }
    all.insert(format!("{router}.service"), name.to_owned());
    if let Some(scheme) = &route.settings.scheme {
        all.insert(format!("{pool}.server.scheme"), scheme.text().to_owned());
    }
    if route.settings.sticky.is_some() {
        all.insert(format!("{pool}.sticky.cookie"), "true".to_owned());
    }
    // Every backend gets all labels, so that none is treated as a separate site.
    for member in members {
        let labels = &mut workloads[member.index].service.spec.labels;
        labels.extend(all.clone());
        labels.insert(format!("{pool}.server.port"), member.port.to_string());
        if let Some(share) = member.share {
            labels.insert(format!("{pool}.share"), share.to_string());
        }
    }
}

/// Converts the `swarm.route.*` settings of a route to Traefik middlewares.
fn settings_as_middlewares(route: &HttpRoute) -> Vec<RouteMiddleware> {
    let (settings, mut middlewares) = (&route.settings, Vec::new());
    if let Some(ranges) = &settings.allow {
        let ranges: Vec<&str> = ranges.iter().flat_map(|it| it.split_whitespace()).collect();
        middlewares
            .push(RouteMiddleware::with_setting("ipallowlist.sourcerange", ranges.join(",")));
    }
    middlewares.extend(route.limits.middlewares.iter().cloned());
    if let Some(users) = &settings.password {
        middlewares.push(RouteMiddleware::with_setting("basicauth.users", users.clone()));
    }
    if !settings.request_headers.is_empty() {
        let headers = settings
            .request_headers
            .iter()
            .map(|(name, value)| (format!("headers.customrequestheaders.{name}"), value.clone()));
        middlewares.push(RouteMiddleware::Inline(headers.collect()));
    }
    middlewares
}
