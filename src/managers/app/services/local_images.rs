//! Locally built images that no registry has: when a client requests the latest image, tasks that run an older build are
//! replaced.
//!
//! Docker clients query the registry before they send an update that names an image, and send the name without a digest
//! if the lookup fails. Such an update looks like one that keeps the image. So this manager remembers the images whose
//! registry lookup has just failed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_domain::NodeId;
use swarm_env::Instant;
use swarm_state::State;

use crate::App;

/// How long this manager remembers that looking up an image in its registry failed. If a service is updated to that image
/// within this time, it switches to the latest locally built image of that name.
const FAILED_LOOKUP_TTL: Duration = Duration::from_secs(30);
/// How long to wait for an image that was just built on this host to appear in the cluster state.
const IMAGE_REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// The images whose registry lookup has recently failed. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct FailedImageLookups(Arc<Mutex<BTreeMap<String, Instant>>>);

impl FailedImageLookups {
    fn remember(&self, image: &str, now: Instant) {
        let mut known = self.0.lock();
        known.retain(|_, at| now.since(*at) < FAILED_LOOKUP_TTL);
        known.insert(image.to_owned(), now);
    }

    fn has(&self, image: &str, now: Instant) -> bool {
        let known = self.0.lock();
        known.get(image).is_some_and(|at| now.since(*at) < FAILED_LOOKUP_TTL)
    }
}

/// Records a failed registry lookup, and waits until the cluster state has this host's build of the image.
pub async fn record_failed_lookup(app: &App, image: &str) {
    app.failed_image_lookups.remember(image, app.env.clock.instant());
    let Some((store, node)) = app.store().ok().zip(app.control.state().node) else { return };
    let Some(id) = app.engine.image_id(image).await else { return };
    let mut views = store.watch();
    let reported = views.wait_for(|view| is_reported(view, node, image, &id));
    if app.env.clock.timeout(IMAGE_REPORT_TIMEOUT, reported).await.is_err() {
        tracing::debug!(image, "this host's image has not been reported to the managers yet");
    }
}

/// Whether the cluster state already records `id` as the ID of the image named `image` that was built locally on the
/// node. This must hold for every service that runs that image on the node.
fn is_reported(state: &State, node: NodeId, image: &str, id: &str) -> bool {
    let described = state.node(node).and_then(|node| node.description.as_ref());
    let Some(images) = described.map(|it| &it.local_images) else { return true };
    let users = state.services.values().filter(|service| {
        let spec = state.current_spec(service);
        spec.is_some_and(|spec| spec.task_template.container_spec.image == image)
    });
    users.filter_map(|it| images.get(&it.name)).all(|known| known.id == id)
}

impl App {
    /// Whether a client has just failed to look this image up in its registry. Such a failure is taken to mean that the
    /// client wants the latest locally built image of that name.
    pub fn has_recent_failed_lookup(&self, image: &str) -> bool {
        self.failed_image_lookups.has(image, self.env.clock.instant())
    }
}
