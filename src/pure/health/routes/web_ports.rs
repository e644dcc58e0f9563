//! Detects services that publish port 80 or 443 and so receive the traffic meant for reverse proxy routes.

use swarm_domain::ServiceSpec;
use swarm_domain::route::dashboard::DASHBOARD_SERVICE;
use swarm_domain::route::{ROUTE, Route, RouteDiagnostic};
use swarm_state::State;

use crate::{Alarm, AlarmName};

const WEB_PORTS: [u16; 2] = [80, 443];

/// A port conflict: a service publishes a port on which the reverse proxy would otherwise listen.
#[derive(Debug)]
struct ProxyPortConflict {
    port: u16,
    holder: String,
    /// The reverse proxy routes of other services that cannot be served because a service publishes the proxy's port.
    routes: Vec<Route>,
}

impl ProxyPortConflict {
    fn text(&self) -> String {
        let count = self.routes.len();
        let routes = if count == 1 { "a route".to_owned() } else { format!("{count} routes") };
        format!(
            "it receives this port's traffic instead of {routes}; give it a route (--route-add) \
             instead of the port (--publish-rm)"
        )
    }

    fn sentence(&self) -> String {
        format!("service {} publishes port {}: {}", self.holder, self.port, self.text())
    }
}

/// Finds the services that publish a port which the built-in reverse proxy needs. Routes defined by Traefik labels are
/// ignored, because the built-in proxy need not serve them if another proxy holds the port.
fn conflicts(state: &State) -> Vec<ProxyPortConflict> {
    let held =
        WEB_PORTS.into_iter().filter_map(|port| Some((port, &state.service_at_port(port)?.name)));
    let held: Vec<_> = held.collect();
    if held.is_empty() {
        return Vec::new();
    }
    let mut all = state.routes().routes;
    all.retain(|route| {
        let spec = state.service_named(&route.service).and_then(|it| state.current_spec(it));
        route.service == DASHBOARD_SERVICE || spec.is_some_and(|it| it.labels.contains_key(ROUTE))
    });
    let conflicts = held.into_iter().map(|(port, holder)| {
        let routes = all.iter().filter(|it| it.service != *holder && (port == 80 || it.https));
        ProxyPortConflict { port, holder: holder.clone(), routes: routes.cloned().collect() }
    });
    conflicts.filter(|it| !it.routes.is_empty()).collect()
}

/// Returns a note, shown with the list of routes, for each service that publishes a port which the reverse proxy needs.
pub(crate) fn notes(state: &State) -> impl Iterator<Item = RouteDiagnostic> + use<> {
    conflicts(state).into_iter().map(|it| RouteDiagnostic {
        label: format!("port {}", it.port),
        text: it.text(),
        service: it.holder,
        drops_route: false,
    })
}

/// Returns alarms for routes that are not served because a service publishes their HTTP or HTTPS port. An HTTPS route can
/// do without port 80, where it only redirects.
pub(crate) fn alarms(state: &State) -> impl Iterator<Item = Alarm> + use<> {
    let is_serious =
        |it: &ProxyPortConflict| it.port == 443 || it.routes.iter().any(|route| !route.https);
    conflicts(state).into_iter().filter(is_serious).map(|it| Alarm {
        name: AlarmName::PortTaken,
        subject: format!("port {}", it.port),
        text: it.sentence(),
    })
}

/// Returns warnings about port conflicts that involve a service whose spec has just been stored.
pub fn web_port_conflicts(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let mut ports = spec.endpoint_spec.iter().flat_map(|it| &it.ports);
    if !spec.labels.contains_key(ROUTE) && !ports.any(|it| WEB_PORTS.contains(&it.published_port)) {
        return Vec::new();
    }
    let concerns = |it: &&ProxyPortConflict| {
        it.holder == spec.name || it.routes.iter().any(|route| route.service == spec.name)
    };
    conflicts(state).iter().filter(concerns).map(ProxyPortConflict::sentence).collect()
}
