//! Services that publish port 80 or 443, and so take the visitors of routes.

use super::{Alarm, Name};
use crate::domain::ServiceSpec;
use crate::domain::route::{ROUTE, Route, RouteNote};
use crate::state::State;

const WEB: [u16; 2] = [80, 443];

/// A port of the front door that a service has instead.
#[derive(Debug)]
struct LostPort {
    port: u16,
    holder: String,
    /// The routes of other services that would be reached there.
    routes: Vec<Route>,
}

impl LostPort {
    fn text(&self) -> String {
        let count = self.routes.len();
        let routes = if count == 1 { "a route".to_owned() } else { format!("{count} routes") };
        format!(
            "it takes this port's visitors from {routes}; give it a route (--route-add) instead of the port (--publish-rm)"
        )
    }

    fn sentence(&self) -> String {
        format!("service {} publishes port {}: {}", self.holder, self.port, self.text())
    }
}

/// Traefik's labels do not count: beside a proxy of another kind they are mere leftovers.
fn lost(state: &State) -> Vec<LostPort> {
    let held = WEB.into_iter().filter_map(|port| Some((port, &state.service_at_port(port)?.name)));
    let held: Vec<_> = held.collect();
    if held.is_empty() {
        return Vec::new();
    }
    let mut all = state.routes().routes;
    all.retain(|route| {
        let spec = state.service_named(&route.service).and_then(|it| state.current_spec(it));
        spec.is_some_and(|spec| spec.labels.contains_key(ROUTE))
    });
    let lost = held.into_iter().map(|(port, holder)| {
        let routes = all.iter().filter(|it| it.service != *holder && (port == 80 || it.https));
        LostPort { port, holder: holder.clone(), routes: routes.cloned().collect() }
    });
    lost.filter(|it| !it.routes.is_empty()).collect()
}

/// For the list of routes.
pub(super) fn notes(state: &State) -> impl Iterator<Item = RouteNote> + use<> {
    lost(state).into_iter().map(|it| RouteNote {
        label: format!("port {}", it.port),
        text: it.text(),
        service: it.holder,
        drops_route: false,
    })
}

/// For routes without their own port. One for https can do without port 80, where it only redirects.
pub(super) fn alarms(state: &State) -> impl Iterator<Item = Alarm> + use<> {
    let is_grave = |it: &LostPort| it.port == 443 || it.routes.iter().any(|route| !route.https);
    lost(state).into_iter().filter(is_grave).map(|it| Alarm {
        name: Name::PortTaken,
        subject: format!("port {}", it.port),
        text: it.sentence(),
    })
}

/// What the user of a service should know who has just stored this spec.
#[must_use]
pub fn lost_web_ports(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let mut ports = spec.endpoint_spec.iter().flat_map(|it| &it.ports);
    if !spec.labels.contains_key(ROUTE) && !ports.any(|it| WEB.contains(&it.published_port)) {
        return Vec::new();
    }
    let concerns = |it: &&LostPort| {
        it.holder == spec.name || it.routes.iter().any(|route| route.service == spec.name)
    };
    lost(state).iter().filter(concerns).map(LostPort::sentence).collect()
}
