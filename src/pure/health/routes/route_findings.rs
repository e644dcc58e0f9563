//! The routes that clients cannot use because of their labels or certificates. Finding them parses all routing labels
//! and certificates, so only the status report does it, and no periodic check.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::Timestamp;
use swarm_domain::certificate::{CertificateProgress, is_private_host_name};
use swarm_domain::route::has_routing_labels;
use swarm_state::State;

/// What is wrong with the routes of one service.
#[derive(Debug, Default)]
pub(crate) struct RouteDiagnostics {
    /// The problems that make requests fail on a route that has worked before.
    pub(crate) problems: BTreeSet<String>,
    /// Route problems that may be intentional, such as leftover labels or TLS that another proxy terminates.
    pub(crate) hints: BTreeSet<String>,
    /// The descriptions of paused host names. Each is listed with one service of its stack.
    pub(crate) pauses: Vec<String>,
}

impl RouteDiagnostics {
    /// Returns the problems with the routes of each service, by service name.
    pub(crate) fn of(state: &State, now: Timestamp) -> BTreeMap<String, Self> {
        let mut found: BTreeMap<String, Self> = BTreeMap::new();
        let traefik = state.traefik_labels();
        for service in state.user_services() {
            let Some(spec) = state.current_spec(service) else { continue };
            if has_routing_labels(&spec.labels)
                && !traefik.routing_labels(&spec.labels).is_empty()
                && state.proxy_network(spec, traefik).is_none()
                && !state.is_canary_without_routes(spec)
            {
                let text = "its routes are not served, because the reverse proxy reaches none of its \
                            networks: attach it to an overlay network that is not internal";
                found.entry(service.name.clone()).or_default().hints.insert(text.to_owned());
            }
        }
        let (table, certificates) = (state.routes(), state.certificates());
        let notes = table.notes.iter().filter(|note| note.drops_route).cloned();
        for note in notes.chain(super::canaries_without_primary(state)) {
            let text = format!("{} disables its route: {}", note.label, note.text);
            found.entry(note.service).or_default().hints.insert(text);
        }
        let mut listed = BTreeSet::new();
        for route in table.routes.iter().rev().filter(|it| !it.paused.is_empty()) {
            let stack = state.service_named(&route.service).map(|it| state.stack_of_service(it.id));
            let new = route.paused.iter().filter(|(host, _)| listed.insert((stack, *host)));
            let texts = new.map(|(host, pause)| pause.describe(host));
            found.entry(route.service.clone()).or_default().pauses.extend(texts);
        }
        let names = table.routes.iter().flat_map(|it| it.names.iter().map(move |name| (it, name)));
        for (route, name) in names {
            let certificate = certificates.state(std::slice::from_ref(name), now);
            let CertificateProgress::Declined(reason) = certificate.progress else { continue };
            let findings = found.entry(route.service.clone()).or_default();
            match certificates.last_expiry(name) {
                Some(at) if at <= now => {
                    let at = at.brief();
                    findings
                        .problems
                        .insert(format!("the certificate for {name} expired at {at}: {reason}"));
                }
                None if !is_private_host_name(name) => {
                    findings.hints.insert(format!("{name} has no certificate: {reason}"));
                }
                Some(_) | None => {}
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::ServiceSpec;
    use swarm_domain::route::ROUTE;
    use swarm_state::Precondition;
    use swarm_state::fixtures::{commit, put, service, small, version};

    use super::*;

    fn hints(labels: &[(&str, &str)]) -> Vec<String> {
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let spec = ServiceSpec { labels: labels.collect(), ..ServiceSpec::default() };
        let mut state = small();
        let changes = vec![
            put(version(1, 2, spec), Precondition::Any),
            put(service(1, 2), Precondition::Any),
        ];
        commit(&mut state, changes).0.unwrap();
        RouteDiagnostics::of(&state, state.clock).into_values().flat_map(|it| it.hints).collect()
    }

    #[test]
    fn disabled_routes_and_public_names_without_a_certificate_are_named() {
        assert_eq!(hints(&[(ROUTE, "shop.test")]), [""; 0]);
        let wildcard = hints(&[(ROUTE, "*.my-shop.de")]);
        assert!(wildcard[0].starts_with("*.my-shop.de has no certificate"), "{wildcard:?}");
        let disabled = hints(&[
            ("traefik.http.routers.a.rule", "Host(`a.test`)"),
            ("traefik.http.routers.a.middlewares", "absent"),
            ("traefik.http.services.a.loadbalancer.server.port", "80"),
        ]);
        assert!(disabled[0].contains("disables its route"), "{disabled:?}");
    }

    #[test]
    fn a_canary_of_an_unknown_service_is_named() {
        let found = hints(&[("swarm.route.canary", "stable 10%")]);
        assert!(found.iter().any(|it| it.contains("there is no service stable")), "{found:?}");
    }
}
