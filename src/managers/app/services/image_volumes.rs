//! Warns on deployment if a service's image declares a `VOLUME` below one of the service's mounts.

use swarm_domain::ServiceSpec;
use swarm_state::State;

use crate::App;

/// Returns a warning for each `VOLUME` path in a service's image that is inside the target directory of one of the
/// service's mounts. Only images that this node's Docker Engine has, or that other nodes have reported, are checked. For
/// any other image, the node that pulls it raises an alarm instead.
pub(crate) async fn warnings(app: &App, state: &State, spec: &ServiceSpec) -> Vec<String> {
    let mut known = state.reported_image_volumes(spec);
    let images: Vec<&str> = spec.images_with_persistent_mounts().collect();
    for image in images {
        let paths = app.engine.image_volumes(image).await;
        known.entry(image.to_owned()).or_default().extend(paths.into_iter().flatten());
    }
    spec.image_volume_warnings(&known)
}
