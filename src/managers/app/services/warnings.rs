//! The warnings about a service. A change and its dry run get them here, so that a plan has those of its deployment.

use swarm_domain::{Service, ServiceSpec};
use swarm_health::{RouteConflictWarnings, mount_change_warnings};
use swarm_state::State;

use super::image_volumes;
use crate::networks::name_warnings;
use crate::{App, Caller, volumes};

/// Returns the warnings about a spec that was stored between two states.
pub(crate) async fn of_change(
    app: &App,
    before: &State,
    after: &State,
    caller: &Caller,
    spec: &ServiceSpec,
) -> Vec<String> {
    let mut warnings = image_volumes::warnings(app, before, spec).await;
    warnings.extend(swarm_health::web_port_conflicts(after, spec));
    warnings.extend(RouteConflictWarnings::new(after).of(spec));
    warnings.extend(volumes::admission::warnings(after, spec));
    warnings.extend(mount_change_warnings(before, after, &spec.name));
    warnings.extend(volumes::data_warnings::of_change(before, caller, spec));
    warnings.extend(name_warnings::of_change(before, after, caller, spec));
    warnings
}

/// Returns the warnings that a service has for as long as their cause lasts.
pub fn lasting(
    state: &State,
    service: &Service,
    route_conflicts: &RouteConflictWarnings<'_>,
) -> Vec<String> {
    let Some(spec) = state.current_spec(service) else { return Vec::new() };
    let mut warnings = swarm_health::image_volume_warnings(state, spec);
    warnings.extend(spec.label_warnings());
    warnings.extend(state.retention_warnings(spec));
    warnings.extend(swarm_health::unmounted_data_warning(state, service));
    warnings.extend(swarm_health::routes::backends::primary_listener_warning(state, service));
    warnings.extend(route_conflicts.of(spec));
    warnings
}
