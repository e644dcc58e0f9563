//! Detects services that write to an anonymous volume because their image declares a `VOLUME`, based on what the nodes
//! report about the images.

use swarm_domain::ServiceSpec;
use swarm_domain::volume::image_volume::ImageVolumes;
use swarm_state::State;

use super::alarm::{Alarm, AlarmName};

/// Returns the `VOLUME` paths that the images of a service spec declare, as reported by the nodes.
#[must_use]
pub fn reported_image_volumes(state: &State, spec: &ServiceSpec) -> ImageVolumes {
    let mut known = ImageVolumes::new();
    for image in spec.images_with_persistent_mounts() {
        let nodes = state.nodes.values().filter_map(|node| node.description.as_ref());
        for paths in nodes.filter_map(|node| node.image_volumes.get(image)) {
            known.entry(image.to_owned()).or_default().extend(paths.iter().cloned());
        }
    }
    known
}

/// Returns warnings for a service that writes to a `VOLUME` of its image instead of the volume that it mounts, based on
/// the nodes' reports.
#[must_use]
pub fn image_volume_warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    spec.image_volume_warnings(&reported_image_volumes(state, spec))
}

pub(super) fn alarms(state: &State) -> impl Iterator<Item = Alarm> {
    state.user_services().filter_map(|service| {
        let text = image_volume_warnings(state, state.current_spec(service)?).join("; ");
        let subject = (!text.is_empty()).then(|| service.name.clone())?;
        Some(Alarm { name: AlarmName::ImageVolume, subject, text })
    })
}
