//! Refuses schedules in unknown time zones. Validation of a spec checks only the form of a zone's name, because it must have
//! the same result on every host.

use swarm_domain::backup::plan::BackupPlan;
use swarm_domain::service::job::LABEL_TIMEZONE;
use swarm_domain::service::time_zone::{TimeZoneDatabase, is_built_in};
use swarm_domain::{Service, ServiceSpec};
use swarm_state::{Change, Object, State};

use crate::Error;

/// Checks that this manager's time zone database has every time zone that the proposed state changes introduce. A zone
/// that is already in use is accepted, so that a manager with an older database can still update the services that use
/// it.
pub(crate) fn check_time_zones(
    state: &State,
    changes: &[Change],
    zones: &TimeZoneDatabase,
) -> Result<(), Error> {
    let named = changes.iter().flat_map(|change| match change {
        Change::Put { object: Object::SpecVersion(version), .. } => zones_of_spec(&version.spec),
        Change::Put { object: Object::Service(service), .. } => zones_of_autoscaling(service),
        _ => Vec::new(),
    });
    for name in named.filter(|name| !is_built_in(name) && !is_in_use(state, name)) {
        if !zones.contains(&name) {
            return Err(Error::invalid(format!(
                "{name:?} is not a time zone that this manager knows: use a name such as \
                 Europe/Berlin or UTC, or update the package tzdata on all nodes"
            )));
        }
    }
    Ok(())
}

fn is_in_use(state: &State, name: &str) -> bool {
    let of_specs = state.specs.values().flat_map(|version| zones_of_spec(&version.spec));
    let of_services = state.services.values().flat_map(|service| zones_of_autoscaling(service));
    of_specs.chain(of_services).any(|zone| zone == name)
}

fn zones_of_spec(spec: &ServiceSpec) -> Vec<String> {
    let of_backups = BackupPlan::all(spec).map(|(_, plan)| plan.timezone);
    let of_job = spec.labels.get(LABEL_TIMEZONE).cloned();
    of_backups.filter(|zone| !zone.is_empty()).chain(of_job).collect()
}

fn zones_of_autoscaling(service: &Service) -> Vec<String> {
    let schedules = service.autoscale.iter().flat_map(|policy| &policy.schedules);
    schedules.map(|schedule| schedule.timezone.clone()).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use swarm_domain::ServiceId;
    use swarm_domain::service::time_zone::UtcOffsets;
    use swarm_state::fixtures::{commit, create, small};

    use super::*;

    fn job_in(zone: &str) -> Vec<Change> {
        let labels = [(LABEL_TIMEZONE.to_owned(), zone.to_owned())].into();
        let spec = ServiceSpec { name: "report".to_owned(), labels, ..ServiceSpec::default() };
        let (service, version) = Service::create(ServiceId::from_bytes([9; 16]), spec);
        vec![create(version), create(service)]
    }

    #[test]
    fn new_zone_needs_rules_on_this_manager_and_a_zone_in_use_does_not() {
        let offsets = Arc::new(UtcOffsets { initial: 0, transitions: Vec::new() });
        let newer = TimeZoneDatabase::new([("Europe/Nowhere".to_owned(), offsets)].into());
        let older = TimeZoneDatabase::default();
        let (mut state, job) = (small(), job_in("Europe/Nowhere"));
        assert!(check_time_zones(&state, &job_in("Europe/Berlin"), &older).is_ok());
        assert!(check_time_zones(&state, &job, &newer).is_ok());
        assert!(check_time_zones(&state, &job, &older).is_err());
        commit(&mut state, job.clone()).0.unwrap();
        assert!(check_time_zones(&state, &job, &older).is_ok());
    }
}
