//! Warns whoever deploys a service whose image has a `VOLUME` below one of its mounts.

use super::App;
use crate::domain::ServiceSpec;
use crate::health::reported_image_volumes;
use crate::state::State;

/// The warnings for the images that this node's engine has, or that other nodes have reported. The nodes that pull any
/// other image report it then, which raises an alarm.
pub(super) async fn warnings(app: &App, state: &State, spec: &ServiceSpec) -> Vec<String> {
    let mut known = reported_image_volumes(state, spec);
    let images: Vec<&str> = spec.images_with_persistent_mounts().collect();
    for image in images {
        let paths = app.engine.image_volumes(image).await;
        known.entry(image.to_owned()).or_default().extend(paths.into_iter().flatten());
    }
    spec.image_volume_warnings(&known)
}
