//! Reports which images this node's tasks run if their specs give only a tag, and which image each tag refers to now.
//!
//! A new image in a registry is detected by the digest of its tag. An image that was built on the node has no digest;
//! only the engine shows which tasks run an older build.
//!
//! The `VOLUME`s of images are reported too, since the managers may have no copy of an image to inspect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use swarm_domain::node::{LocalImage, LocalImages};
use swarm_domain::volume::image_volume::ImageVolumes;
use swarm_domain::{AssignmentSet, TaskState};
use swarm_env::Env;
use swarm_runtime::{EngineImageIds, Error, Runtime};
use swarm_transport::{Tunnel, TunnelError};
use tokio::sync::watch;

use crate::channels::ImageInputs;

/// An image pull that makes no progress for this long counts as failed; the manager then tries again, perhaps on another
/// node. The timeout is long because the engine reports no progress for layers that are queued behind the layers of other
/// images.
pub(crate) const PULL_IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Minimum interval between two queries to the engine for the images of this node's tasks, however many tasks start.
const MIN_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum interval between two checks of the images of this node's tasks, in case an engine event was lost.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Keeps the agent's record of its tasks' images (image IDs and `VOLUME` paths) up to date. The engine is queried only if
/// a task needs that information.
pub(crate) async fn run(env: Env, channels: Arc<ImageInputs>, runtime: Arc<dyn Runtime>) {
    let mut events = Arc::clone(&runtime).watch_objects(swarm_runtime::EngineObjectKind::Image);
    let (mut sets, mut started) =
        (channels.assignments.set.subscribe(), channels.tasks.started.subscribe());
    loop {
        let set = Arc::clone(&sets.borrow_and_update());
        started.borrow_and_update();
        let names = image_names(&set);
        let found = match names.is_empty() {
            true => Ok(EngineImageIds::default()),
            false => runtime.images(&names).await,
        };
        match found {
            Ok(found) => publish(&channels.reports.images, compare(&set, &found)),
            Err(error) => tracing::debug!(%error, "cannot inspect the images of tasks"),
        }
        match volumes_of_images(&set, &*runtime).await {
            Ok(found) => publish(&channels.reports.image_volumes, found),
            Err(error) => tracing::debug!(%error, "cannot inspect the volumes of images"),
        }
        env.clock.sleep(MIN_POLL_INTERVAL).await;
        tokio::select! {
            changed = sets.changed() => if changed.is_err() { return },
            changed = started.changed() => if changed.is_err() { return },
            Some(()) = events.recv(), if !names.is_empty() => {}
            () = env.clock.sleep(MAX_POLL_INTERVAL), if !names.is_empty() => {}
        }
    }
}

/// Serves a manager's request for the images that the swarm has pulled on this node.
pub(crate) async fn send_pulled(runtime: &dyn Runtime, tunnel: Tunnel) -> Result<(), TunnelError> {
    tunnel.to.send(Bytes::new()).await?;
    let pulled = runtime.pulled_images().await;
    let pulled = pulled.map_err(|error| TunnelError::Refused(error.to_string()))?;
    tunnel.to.send(serde_json::to_vec(&pulled).unwrap_or_default().into()).await?;
    tunnel.to.end().await
}

fn publish<T: PartialEq>(sender: &watch::Sender<T>, found: T) {
    sender.send_if_modified(|known| {
        let changed = *known != found;
        *known = found;
        changed
    });
}

/// Returns the `VOLUME` paths of the images whose containers have a persistent mount. Tasks that have ended are included,
/// so that the images of short-lived jobs are reported too.
async fn volumes_of_images(
    set: &AssignmentSet,
    runtime: &dyn Runtime,
) -> Result<ImageVolumes, Error> {
    let versions = set.tasks().filter_map(|task| set.spec(task.service, task.spec));
    let images: BTreeSet<&str> =
        versions.flat_map(|it| it.spec.images_with_persistent_mounts()).collect();
    let mut found = ImageVolumes::new();
    for image in images {
        let paths = runtime.image_volumes(image).await?;
        if !paths.is_empty() {
            found.insert(image.to_owned(), paths);
        }
    }
    Ok(found)
}

/// The active tasks whose images have no digest, with the names of their images and services.
fn tasks_without_digest(
    set: &AssignmentSet,
) -> impl Iterator<Item = (&swarm_domain::Task, &str, &str)> {
    set.tasks().filter(|task| task.desired <= TaskState::Running).filter_map(|task| {
        let spec = &set.spec(task.service, task.spec)?.spec;
        let image = spec.task_template.container_spec.image.as_str();
        (!image.is_empty() && !image.contains('@')).then_some((&**task, image, spec.name.as_str()))
    })
}

fn image_names(set: &AssignmentSet) -> BTreeSet<String> {
    tasks_without_digest(set).map(|(_, image, _)| image.to_owned()).collect()
}

/// Returns, for each service, the image ID that its image tag now refers to on this node, and whether one of the
/// service's tasks runs an older image.
fn compare(set: &AssignmentSet, found: &EngineImageIds) -> LocalImages {
    let mut images: BTreeMap<String, LocalImage> = BTreeMap::new();
    for (task, image, service) in tasks_without_digest(set) {
        let Some(id) = found.named.get(image) else { continue };
        let entry = images.entry(service.to_owned()).or_default();
        entry.id.clone_from(id);
        if found.running.get(&task.id).is_some_and(|running| running != id) {
            entry.is_outdated = true;
            entry.outdated_until = entry.outdated_until.max(Some(task.meta.created_at));
        }
    }
    images
}

#[cfg(test)]
mod tests {
    use swarm_domain::admission::{AllowedMountPaths, VolumeLimits};
    use swarm_domain::node::assignment::AssignmentItem;
    use swarm_domain::task::{CrashLoopState, Slot};
    use swarm_domain::{
        Meta, Position, ServiceId, ServiceSpec, SpecVersion, Task, TaskId, TaskStatus, Timestamp,
    };

    use super::*;

    fn assigned(number: u8, image: &str) -> [AssignmentItem; 2] {
        let service = ServiceId::from_bytes([number; 16]);
        let mut spec = ServiceSpec { name: format!("s{number}"), ..ServiceSpec::default() };
        spec.task_template.container_spec.image = image.to_owned();
        let mount_scope = AllowedMountPaths::default();
        let version = SpecVersion {
            service,
            number: 1,
            spec: Arc::new(spec),
            mount_scope,
            volume_limits: VolumeLimits::new(),
            restricted_images: [].into(),
            route_claims: swarm_domain::route::RouteHostOwnership::default(),
            unmounted: Vec::new(),
        };
        let task = Task {
            id: TaskId::from_bytes([number; 16]),
            meta: Meta::default(),
            service,
            spec: 1,
            slot: Slot::Number(1),
            node: None,
            addresses: Vec::new(),
            desired: TaskState::Running,
            not_before: Timestamp(0),
            restarts: CrashLoopState::default(),
            paused: false,
            eviction: None,
            devices: Vec::new(),
            cluster_volumes: Vec::new(),
            is_fencing_exempt: false,
            is_retained: false,
            run: 0,
            volumes: Vec::new(),
            status: TaskStatus::default(),
        };
        [AssignmentItem::SpecVersion(Arc::new(version)), AssignmentItem::Task(Arc::new(task))]
    }

    #[test]
    fn outdated_build_is_detected_and_pinned_images_are_not_queried() {
        let items = [assigned(1, "app:1"), assigned(2, "app:1"), assigned(3, "app:1@sha256:0")];
        let set = AssignmentSet::of(Position::default(), items.into_iter().flatten());
        assert_eq!(image_names(&set), BTreeSet::from(["app:1".to_owned()]));
        let running = [(1, "old"), (2, "new"), (3, "other")];
        let running = running.map(|(task, id)| (TaskId::from_bytes([task; 16]), id.to_owned()));
        let named = BTreeMap::from([("app:1".to_owned(), "new".to_owned())]);
        let found = compare(&set, &EngineImageIds { running: running.into(), named });
        let outdated: Vec<_> = found.iter().map(|(name, it)| (&**name, it.is_outdated)).collect();
        assert_eq!(outdated, [("s1", true), ("s2", false)]);
        assert_eq!(
            [found["s1"].outdated_until, found["s2"].outdated_until],
            [Some(Timestamp(0)), None]
        );
        assert_eq!(compare(&set, &EngineImageIds::default()), LocalImages::new());
    }
}
