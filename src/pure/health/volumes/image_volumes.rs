//! Detects services that write to an anonymous volume because their image declares a `VOLUME`, based on what the nodes
//! report about the images.

use swarm_domain::ServiceSpec;
use swarm_state::State;

use crate::alarm::{Alarm, AlarmName};

/// Returns warnings for a service that writes to a `VOLUME` of its image instead of the volume that it mounts, based on
/// the nodes' reports.
pub fn image_volume_warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    spec.image_volume_warnings(&state.reported_image_volumes(spec))
}

pub(crate) fn alarms(state: &State) -> impl Iterator<Item = Alarm> {
    state.user_services().filter_map(|service| {
        let text = image_volume_warnings(state, state.current_spec(service)?).join("; ");
        let subject = (!text.is_empty()).then(|| service.name.clone())?;
        Some(Alarm { name: AlarmName::ImageVolume, subject, text })
    })
}
