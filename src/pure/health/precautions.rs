//! The precautions that a cluster lacks: notifications and backups. Their absence is no problem of the report.

use std::collections::BTreeMap;

use swarm_domain::ServiceId;
use swarm_domain::cluster::alert::Alert;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::volume::claim::VolumeClaimRole;
use swarm_state::State;

use super::volumes::backup_schedules;

/// Returns the services of whose failure no alert would send a message.
pub fn services_without_alert(state: &State) -> Vec<ServiceId> {
    let alerts =
        state.cluster.as_ref().and_then(|it| it.spec.alerts.as_deref()).unwrap_or_default();
    let uncovered = state.user_services().filter(|service| {
        let covers = |alert: &Alert| match alert.has_condition() {
            true => {
                alert.unhealthy
                    && alert.has_services()
                    && (alert.service.is_empty() || alert.service == service.name)
            }
            false => alert.stack.is_empty() || alert.stack == state.stack_of_service(service.id),
        };
        !alerts.iter().filter(|it| !it.webhook.is_empty()).any(covers)
    });
    uncovered.map(|it| it.id).collect()
}

/// Returns the volumes that have no backup schedule, each with a service that keeps irreplaceable data in it.
pub fn volumes_without_backup(state: &State) -> BTreeMap<&str, ServiceId> {
    let schedules = backup_schedules(state);
    let claims = state.claims.values().filter(|claim| {
        !claim.detached
            && !schedules.contains_key(&claim.volume)
            && state.data().role(claim) == VolumeClaimRole::Writer
    });
    let mounted = claims.filter_map(|claim| {
        let service = state.service_named(&claim.service).filter(|it| !it.removing)?;
        let spec = state.current_spec(service).filter(|it| !it.is_internal())?;
        let is_mounted = spec.tied_volumes(claim.slot).iter().any(|it| it.name == claim.volume);
        is_mounted.then_some((claim.volume.as_str(), service.id))
    });
    mounted.collect_map()
}
