//! Prefetching: the nodes that run a service's old tasks fetch the cluster images of its new version at once, and report the
//! outcome. A stop-first update stops an old task only after that report, so a failed fetch stops nothing.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ClusterImageReference;
use crate::service::VersionNumber;
use crate::{Node, ServiceId, ServiceSpec};

/// A node's finished prefetches, by service.
pub type ImagePrefetches = BTreeMap<ServiceId, ImagePrefetch>;

/// The outcome of fetching the cluster images of a service's new version on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ImagePrefetch {
    /// The version of the service whose images were fetched.
    pub version: VersionNumber,
    /// Why the last attempt has failed; absent if the node has the images.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[doc(hidden)]
impl ServiceSpec {
    /// Returns the cluster images of this spec that a node fetches while it still runs a task of the spec `running`.
    pub fn images_to_prefetch(&self, running: &Self) -> Vec<ClusterImageReference> {
        let mut images = self.task_template.cluster_images();
        // A job's running tasks are not replaced.
        images.retain(|image| {
            !self.mode.is_job() && !running.task_template.cluster_images().contains(image)
        });
        images
    }
}

impl Node {
    /// Returns the outcome of this node's prefetch for a version of a service, once the node has reported it.
    pub fn image_prefetch(
        &self,
        service: ServiceId,
        version: VersionNumber,
    ) -> Option<&ImagePrefetch> {
        let prefetches = self.description.as_ref()?.image_prefetches.as_ref()?;
        prefetches.get(&service).filter(|it| it.version == version)
    }
}
