//! Fetches the cluster images of a service's new version while this node still runs its old tasks, and reports the outcome
//! in the node's description. The managers add the new version to the node's assignments for that purpose.
//!
//! Preparing the new task beside the old one is no alternative, since host ports, volumes and reservations often rule it out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::cluster_image::ClusterImageReference;
use swarm_domain::cluster_image::prefetch::ImagePrefetch;
use swarm_domain::node::assignment::{AssignmentItem, AssignmentItemKey};
use swarm_domain::service::VersionNumber;
use swarm_domain::{AssignmentSet, ServiceId, SpecVersion};
use swarm_env::{AsyncTaskScope, ExponentialBackoff};
use swarm_runtime::Error;

use super::ClusterImageFetcher;

/// The delay before a failed prefetch is tried again.
const RETRY_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// A new version of a service, with the images that the old tasks on this node do not have.
type WantedVersion = (Arc<SpecVersion>, BTreeSet<ClusterImageReference>);

impl ClusterImageFetcher {
    /// Starts and cancels prefetches as the assignments change.
    pub(super) async fn run_prefetches(self) {
        let (channels, scope) = (&self.blobs.channels, &self.blobs.scope);
        let mut sets = channels.assignments.set.subscribe();
        let mut started: BTreeMap<(ServiceId, VersionNumber), AsyncTaskScope> = BTreeMap::new();
        loop {
            let set = Arc::clone(&sets.borrow_and_update());
            let wanted = wanted_versions(&set);
            for (_, prefetch) in started.extract_if(.., |key, _| !wanted.contains_key(key)) {
                prefetch.cancel();
            }
            channels.reports.image_prefetches.send_if_modified(|reports| {
                let count = reports.len();
                reports.retain(|service, it| wanted.contains_key(&(*service, it.version)));
                reports.len() != count
            });
            for (key, version) in wanted {
                started.entry(key).or_insert_with(|| {
                    let prefetch = scope.child("prefetch");
                    prefetch.spawn("prefetch", self.clone().prefetch_with_retries(version));
                    prefetch
                });
            }
            if sets.changed().await.is_err() {
                return;
            }
        }
    }

    async fn prefetch_with_retries(self, (version, images): WantedVersion) {
        let report = |error| {
            let outcome = ImagePrefetch { version: version.number, error };
            self.blobs.channels.reports.image_prefetches.send_if_modified(|reports| {
                let known = reports.entry(version.service).or_default();
                // A cancelled prefetch may end just after that of a newer version.
                known.version <= outcome.version && std::mem::replace(known, outcome) != *known
            });
        };
        let mut backoff = RETRY_BACKOFF;
        loop {
            match self.prefetch(&version, &images).await {
                Ok(()) => return report(None),
                Err(Error::Unreachable(error)) => {
                    tracing::debug!(error, "a prefetch was interrupted")
                }
                Err(error) => report(Some(error.to_string())),
            }
            self.blobs.env.clock.sleep(backoff.advance_with_jitter(&self.blobs.env)).await;
        }
    }

    /// Pulls the images of containers into the engine, and fetches the blobs of mounted images into the store.
    async fn prefetch(
        &self,
        version: &SpecVersion,
        images: &BTreeSet<ClusterImageReference>,
    ) -> Result<(), Error> {
        for image in images {
            let name = image.to_string();
            if version.spec.task_template.containers().any(|it| it.image == name) {
                self.pull(&name, None).await?;
                continue;
            }
            for blob in self.content(image).await?.blobs() {
                self.blob(image, blob).await?;
            }
        }
        Ok(())
    }
}

/// Returns the newest version of each service that has images to prefetch for a live task.
fn wanted_versions(set: &AssignmentSet) -> BTreeMap<(ServiceId, VersionNumber), WantedVersion> {
    let mut wanted = BTreeMap::new();
    for task in set.tasks().filter(|task| task.is_live()) {
        let key = |number| AssignmentItemKey::SpecVersion(task.service, number);
        let newer = set.items.range(key(task.spec.saturating_add(1))..=key(VersionNumber::MAX));
        let Some((_, AssignmentItem::SpecVersion(newest))) = newer.last() else { continue };
        let Some(running) = set.spec(task.service, task.spec) else { continue };
        for image in newest.spec.images_to_prefetch(&running.spec) {
            let entry = wanted.entry((task.service, newest.number));
            entry.or_insert_with(|| (Arc::clone(newest), BTreeSet::new())).1.insert(image);
        }
    }
    wanted
}
