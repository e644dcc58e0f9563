//! Converts Ingress, `HTTPRoute` and Traefik's `IngressRoute` to labels for the reverse proxy.
//!
//! ```text
//! ingress (annotations) ┐
//! http_route (filters)  ├─▶ model ─▶ labels ─▶ labels of the workloads' services
//! ingress_route         ┘     └ middleware
//! ```

mod access;
mod annotations;
mod filters;
mod gateway;
mod http_route;
mod ingress;
mod ingress_path;
mod ingress_route;
mod labels;
mod limits;
mod middleware;
mod model;
#[cfg(test)]
mod tests;

use swarm_domain::route::has_routing_labels;
use swarm_domain::service::{PortConfig, Protocol};

use super::object::{KubeObject, ObjectStore};
use super::service::KubeService;
use super::workload::Workload;

/// The port on which the reverse proxy serves plain HTTP.
const HTTP_PORT: u16 = 80;

/// The objects and Services that are needed to resolve the references of a route.
#[derive(Clone, Copy)]
struct RouteContext<'a> {
    objects: &'a [KubeObject<'a>],
    services: &'a [KubeService],
    store: &'a ObjectStore<'a>,
}

/// Adds the routes of all Ingress, `HTTPRoute` and `IngressRoute` objects to their backend workloads.
pub(super) fn apply_all(
    objects: &[KubeObject<'_>],
    services: &[KubeService],
    workloads: &mut [Workload<'_>],
    store: &ObjectStore<'_>,
) {
    let scope = RouteContext { objects, services, store };
    access::check_all_tls_options(scope);
    let regex_hosts = ingress_path::regex_hosts(objects);
    let mut timeouts = limits::ResponseTimeouts::default();
    for object in objects {
        let routes = match object.kind {
            "Ingress" => ingress::read(object, &regex_hosts, workloads, scope),
            "HTTPRoute" => http_route::read(object, workloads, scope),
            "IngressRoute" => ingress_route::read(object, workloads, scope),
            _ => continue,
        };
        super::unused_fields::reject_unknown(&object.fields);
        for (at, route) in routes.iter().enumerate() {
            // The reverse proxy orders routes of equal priority by name.
            let is_before = |(other, it): &(usize, &model::HttpRoute)| {
                it.specificity() > route.specificity()
                    || it.specificity() == route.specificity() && *other < at
            };
            let number = routes.iter().enumerate().filter(is_before).count() + 1;
            let backends = labels::write_route(route, object, number, workloads, scope);
            timeouts.add(&backends, &route.limits);
        }
    }
    reserve_http_port(workloads, scope);
    timeouts.write(workloads, store.log);
}

/// Reserves port 80 for the reverse proxy if there are any routes. A Service that publishes port 80 gets a catch-all
/// route instead.
fn reserve_http_port(workloads: &mut [Workload<'_>], scope: RouteContext<'_>) {
    if !workloads.iter().any(|it| has_routing_labels(&it.service.spec.labels)) {
        return;
    }
    let is_service = |it: &&KubeObject<'_>| it.kind == "Service";
    for object in scope.objects.iter().filter(is_service) {
        let is_match = |it: &&KubeService| {
            it.name == object.name && it.namespace == object.namespace && it.publishes(HTTP_PORT)
        };
        let Some(service) = scope.services.iter().find(is_match) else { continue };
        let port = HTTP_PORT.to_string();
        for (at, _) in service.backends(workloads, &port) {
            let endpoint = workloads[at].service.spec.endpoint_spec.get_or_insert_default();
            let is_it = |port: &PortConfig| {
                port.published_port == HTTP_PORT && port.protocol == Protocol::Tcp
            };
            endpoint.ports.retain(|port| !is_it(port));
        }
        let (service, namespace) = (object.name.clone(), object.namespace.clone());
        let route = model::HttpRoute {
            entry_points: model::EntryPoints { http: true, https: false },
            backends: vec![model::RouteBackend { service, namespace, port, weight: None }],
            ..model::HttpRoute::default()
        };
        labels::write_route(&route, object, 1, workloads, scope);
    }
}
