//! Images without a registry: when a client asks for the newest one, tasks that run an older build are replaced.
//!
//! Docker's clients ask the registry before they send an update that names an image, and send the name alone if no registry
//! answers. Such an update looks like one that keeps the image. So this manager remembers for which images a client has just
//! asked in vain.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::App;
use crate::domain::NodeId;
use crate::env::Instant;
use crate::state::State;

/// How long after its question a client may take to send the update.
const ASKED_FOR: Duration = Duration::from_secs(30);
/// The longest wait until the managers know of an image that was built on this host a moment ago.
const NEWS_LIMIT: Duration = Duration::from_secs(3);

/// The images that clients have asked registries for in vain. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnknownImages(Arc<Mutex<BTreeMap<String, Instant>>>);

impl UnknownImages {
    fn remember(&self, image: &str, now: Instant) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|_, at| now.since(*at) < ASKED_FOR);
        known.insert(image.to_owned(), now);
    }

    fn has(&self, image: &str, now: Instant) -> bool {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.get(image).is_some_and(|at| now.since(*at) < ASKED_FOR)
    }
}

/// Notes that no registry knows an image, and waits until the managers know what this host has under its name.
pub(crate) async fn not_found(app: &App, image: &str) {
    app.unknown_images.remember(image, app.env.clock.instant());
    let Some((store, node)) = app.store().ok().zip(app.control.state().node) else { return };
    let Some(id) = app.engine.image_id(image).await else { return };
    let mut views = store.watch();
    let told = views.wait_for(|view| is_told(view, node, image, &id));
    if app.env.clock.timeout(NEWS_LIMIT, told).await.is_err() {
        tracing::debug!(image, "the managers do not know this host's image yet");
    }
}

/// Whether the state has the image of a node for all services that the node runs with it.
fn is_told(state: &State, node: NodeId, image: &str, id: &str) -> bool {
    let described = state.node(node).and_then(|node| node.description.as_ref());
    let Some(images) = described.map(|it| &it.local_images) else { return true };
    let users = state.services.values().filter(|service| {
        let spec = state.current_spec(service);
        spec.is_some_and(|spec| spec.task_template.container_spec.image == image)
    });
    users.filter_map(|it| images.get(&it.name)).all(|known| known.id == id)
}

impl App {
    /// Whether a client has just asked for the newest build of an image that no registry has.
    pub(crate) fn has_asked_in_vain(&self, image: &str) -> bool {
        self.unknown_images.has(image, self.env.clock.instant())
    }
}
