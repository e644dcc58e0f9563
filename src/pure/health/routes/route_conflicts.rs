//! Reports routes that are not served because their host name belongs to another stack, or is outside the stack's domains.

use std::cell::OnceCell;

use swarm_domain::ServiceSpec;
use swarm_domain::route::{RouteConflict, RouteConflictKind, has_routing_labels};
use swarm_state::State;

use crate::{Alarm, AlarmName};

/// Produces warnings about routes that are not served because their host name belongs to another stack or is outside the
/// stack's domains. It computes the route table at most once.
#[derive(Debug)]
pub struct RouteConflictWarnings<'a> {
    state: &'a State,
    conflicts: OnceCell<Vec<RouteConflict>>,
}

impl<'a> RouteConflictWarnings<'a> {
    /// Creates the generator of route conflict warnings for a snapshot of the cluster state.
    pub const fn new(state: &'a State) -> Self {
        Self { state, conflicts: OnceCell::new() }
    }

    /// Returns warnings about a service's reverse proxy routes that are not served because of a host name conflict.
    /// `spec` is the service's current spec.
    pub fn of(&self, spec: &ServiceSpec) -> Vec<String> {
        if !has_routing_labels(&spec.labels) {
            return Vec::new();
        }
        let conflicts = self.conflicts.get_or_init(|| self.state.routes().conflicts);
        conflicts.iter().filter(|it| it.service == spec.name).map(sentence).collect()
    }
}

fn sentence(conflict: &RouteConflict) -> String {
    format!("a route of service {} waits: {}", conflict.service, conflict.text)
}

/// Returns an alarm for each service with a route that is not served because of a host name conflict. No alarm is raised
/// if the host name is shared between stacks and another stack still serves the same URL, because the host name's owner
/// has agreed to hand that URL over.
pub(crate) fn alarms(state: &State) -> impl Iterator<Item = Alarm> + use<> {
    let conflicts = state.routes().conflicts.into_iter();
    conflicts.filter(|it| it.kind != RouteConflictKind::AddressServed).map(|it| Alarm {
        name: AlarmName::RouteConflict,
        text: sentence(&it),
        subject: it.service,
    })
}
