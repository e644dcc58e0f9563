//! The warning and the alarm for a service that no longer mounts its data (`state/volumes/unmounted`).

use swarm_domain::labels::DATA_UNMOUNTED;
use swarm_domain::text::shell;
use swarm_domain::volume::unmounted::UnmountedData;
use swarm_domain::{Service, ServiceSpec};
use swarm_state::State;

use crate::alarm::{Alarm, AlarmName};

/// Returns the warning that a service has for as long as it does not mount its data.
pub fn unmounted_data_warning(state: &State, service: &Service) -> Option<String> {
    describe(state, service, &state.unmounted_data(service))
}

/// Returns the warnings about the mounts of a service that was created or updated between two states.
pub fn mount_change_warnings(before: &State, after: &State, name: &str) -> Vec<String> {
    let Some(service) = after.service_named(name).filter(|it| !it.removing) else {
        return Vec::new();
    };
    let Some(spec) = after.current_spec(service) else { return Vec::new() };
    // The stored entries would not do: an older data format has none.
    let change = before.mount_change(service.id, spec);
    let replaced = change.replaced.iter().filter_map(|data| {
        Some(format!(
            "{name} has {} at {} instead of {}, whose files stay where they are",
            data.replacement_in(spec)?,
            place(data),
            data.location
        ))
    });
    let unmounted: Vec<_> = change.unmounted.iter().collect();
    describe(after, service, &unmounted).into_iter().chain(replaced).collect()
}

pub(crate) fn alarms(state: &State) -> impl Iterator<Item = Alarm> {
    state.user_services().filter_map(|service| {
        let text = unmounted_data_warning(state, service)?;
        Some(Alarm { name: AlarmName::DataUnmounted, subject: service.name.clone(), text })
    })
}

fn describe(state: &State, service: &Service, all: &[&UnmountedData]) -> Option<String> {
    let (name, spec) = (&service.name, state.current_spec(service).filter(|_| !all.is_empty())?);
    let facts: Vec<_> = all.iter().map(|data| fact(state, spec, data)).collect();
    let previous = service.previous.and_then(|number| state.spec(service.id, number));
    let way_back = if let Some(primary) = spec.managed_canary_of() {
        format!("run `swarm service update --canary back {primary}`")
    } else if previous.is_some_and(|it| all.iter().all(|data| data.is_mounted_by(&it.spec))) {
        format!("run `swarm service rollback {name}`")
    } else {
        "mount it again".to_owned()
    };
    // The new value of the label must still confirm what the present one does.
    let confirmed = spec.labels.get(DATA_UNMOUNTED).cloned().into_iter();
    let entries: Vec<_> = confirmed.chain(all.iter().map(|data| data.label_entry())).collect();
    Some(format!(
        "{name} no longer mounts {}: the data is still there; to return to it, {way_back}; if the \
         change is intended, run `swarm service update --label-add {} {name}`",
        facts.join(", nor "),
        shell::quote(&format!("{DATA_UNMOUNTED}={}", entries.join(",")))
    ))
}

/// Names the data, its hosts, its former path, and what the service has there now.
fn fact(state: &State, spec: &ServiceSpec, data: &UnmountedData) -> String {
    let hosts = Vec::from_iter(state.hosts_with_data(spec, &data.location));
    let hosts = if hosts.is_empty() { String::new() } else { format!(" of {}", hosts.join(", ")) };
    let location = format!("{}{hosts}", data.location);
    match data.replacement_in(spec) {
        _ if data.target.is_empty() => format!("{location}, which it had before it was removed"),
        Some(now) => format!("{location} at {}, where it now has {now}", place(data)),
        None => format!("{location} at {}", place(data)),
    }
}

fn place(data: &UnmountedData) -> String {
    match data.container.as_str() {
        "" => data.target.clone(),
        container => format!("{} of its container {container}", data.target),
    }
}
