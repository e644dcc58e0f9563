//! The status of the reverse proxy's routes: their backends, certificates and ports.

pub mod backends;
mod dashboard_route;
pub(crate) mod ingress;
pub(crate) mod route_conflicts;
pub(crate) mod route_findings;
pub(crate) mod web_ports;

use swarm_domain::Timestamp;
use swarm_domain::certificate::{CertificateProgress, CertificateState, StoredAcmeRecordKind};
use swarm_domain::node::Reachability;
use swarm_domain::route::canary::{Canary, missing_primary};
use swarm_domain::route::dashboard::DASHBOARD_SERVICE;
use swarm_domain::route::{ROUTE_PAGE, Route, RouteDiagnostic, candidate_names};
use swarm_state::State;

use super::{Alarm, AlarmName};

/// A reverse proxy route with the status of its backends and its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteStatus {
    /// The reverse proxy route whose status is reported.
    pub route: Route,
    /// The services that receive the route's requests.
    pub members: Vec<RouteBackend>,
    /// The state of the route's certificate; `None` if the route needs no certificate.
    pub certificate: Option<CertificateState>,
}

/// A service that receives requests of a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteBackend {
    /// The name of the service that is a backend of the route.
    pub service: String,
    /// The number of the service's tasks that are ready; for the dashboard, the number of managers that are up.
    pub tasks: usize,
    /// If the backend service is a canary, the percentage of the route's clients that are sent to it.
    pub share: Option<u32>,
}

/// Returns the status of all routes, and notes about route labels that have no effect.
pub fn routes(state: &State, now: Timestamp) -> (Vec<RouteStatus>, Vec<RouteDiagnostic>) {
    let (table, certificates) = (state.routes(), state.certificates());
    let members = |route: &Route| {
        let members = table.pools.get(&route.pool).into_iter().flat_map(|pool| &pool.members);
        members.filter_map(|it| member(state, &it.service)).collect()
    };
    let rows = table.routes.iter().map(|route| RouteStatus {
        route: route.clone(),
        members: members(route),
        certificate: (!route.names.is_empty()).then(|| certificates.state(&route.names, now)),
    });
    let absent = table.routes.iter().filter_map(|route| {
        let page = route.page.as_ref()?;
        let is_there =
            candidate_names(&route.service, page).any(|it| state.configs_named(&it).is_some());
        let text = || format!("there is no config {page}: clients get the default error pages");
        (!is_there).then(|| RouteDiagnostic {
            service: route.service.clone(),
            label: ROUTE_PAGE.to_owned(),
            text: text(),
            drops_route: false,
        })
    });
    let mut notes: Vec<RouteDiagnostic> = table.notes.iter().cloned().chain(absent).collect();
    notes.dedup();
    notes.extend(table.conflicts.iter().map(|it| RouteDiagnostic {
        service: it.service.clone(),
        label: it.label.clone(),
        text: it.text.clone(),
        drops_route: true,
    }));
    notes.extend(canaries_without_primary(state));
    notes.extend(self::web_ports::notes(state));
    notes.extend(self::dashboard_route::notes(state));
    (rows.collect(), notes)
}

/// Returns a note for each canary whose label names no service.
pub(super) fn canaries_without_primary(state: &State) -> impl Iterator<Item = RouteDiagnostic> {
    let specs = state.user_services().filter_map(|service| state.current_spec(service));
    specs.filter_map(|spec| missing_primary(spec, |name| state.service_named(name).is_some()))
}

fn member(state: &State, name: &str) -> Option<RouteBackend> {
    if name == DASHBOARD_SERVICE {
        let managers = state.managers().map(|(node, _)| node.status.reachability);
        let tasks = managers.filter(|it| *it != Reachability::Unreachable).count();
        return Some(RouteBackend { service: name.to_owned(), tasks, share: None });
    }
    let service = state.service_named(name)?;
    let labels = &state.current_spec(service)?.labels;
    let canary = Canary::from_labels(labels);
    Some(RouteBackend {
        service: name.to_owned(),
        tasks: state.tasks_of(service.id).filter(|task| task.status.serves()).count(),
        share: canary.map(|it| it.percent),
    })
}

/// Returns alarms for certificates that the CA has failed to issue.
pub(super) fn alarms(state: &State, now: Timestamp) -> Vec<Alarm> {
    // Only an ACME order can fail. Without one, this frequent check can skip parsing the certificates.
    if !state
        .secrets
        .values()
        .any(|it| StoredAcmeRecordKind::of(it) == Some(StoredAcmeRecordKind::Order))
    {
        return Vec::new();
    }
    let (table, certificates) = (state.routes(), state.certificates());
    let wanted = table.routes.iter().filter(|route| !route.names.is_empty());
    let failed = wanted.filter_map(|route| {
        let CertificateProgress::Failed { error, again } =
            certificates.state(&route.names, now).progress
        else {
            return None;
        };
        let minutes = again.since(now).as_secs().div_ceil(60);
        let names = route.names.join(", ");
        let text = format!("{error}; the next attempt is in {minutes} minutes");
        Some(Alarm { name: AlarmName::CertificateMissing, subject: names, text })
    });
    failed.collect()
}
