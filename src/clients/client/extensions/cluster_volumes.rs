//! The routes below `/x/v1/cluster-volumes` and `/x/v1/storage-classes`.

use serde::{Deserialize, Serialize};
use swarm_api_types::cluster_volumes::{
    ApiClusterVolume, ClusterVolumeAdoption, ClusterVolumeAdoptionRequest,
    ClusterVolumeUpdateRequest, StuckDetachPolicy,
};
use swarm_domain::cluster_volume::SnapshotReference;
use swarm_domain::cluster_volume::spec::VolumeAvailability;
use swarm_domain::cluster_volume::storage_class::StorageClass;
use swarm_domain::node::Description;
use swarm_domain::volume::is_valid_name;

use crate::{ApiError, ApiPath, Client};

#[derive(Deserialize)]
struct NodeWithDescription {
    #[serde(default, rename = "Description")]
    description: Description,
}

fn all() -> ApiPath {
    ApiPath::new(["x", "v1", "cluster-volumes"])
}

fn classes() -> ApiPath {
    ApiPath::new(["x", "v1", "storage-classes"])
}

fn snapshot_path(reference: &SnapshotReference) -> ApiPath {
    all().join([reference.volume.as_str(), "snapshots", &reference.snapshot])
}

/// Whether the daemon does not know a volume or the route. An earlier release refuses unknown routes to accounts.
fn is_unknown(error: &anyhow::Error) -> bool {
    error.downcast_ref::<ApiError>().is_some_and(|it| matches!(it.status, 403 | 404))
}

#[doc(hidden)]
impl Client {
    /// Lists the cluster volumes that the caller may see. A daemon of an earlier release has none.
    pub async fn list_cluster_volumes(&self) -> anyhow::Result<Vec<ApiClusterVolume>> {
        match self.get(&all()).await {
            Err(error) if is_unknown(&error) => Ok(Vec::new()),
            response => response,
        }
    }

    /// Returns the cluster volume with this name or ID; `None` if the caller sees no such volume.
    pub async fn find_cluster_volume(
        &self,
        name: &str,
    ) -> anyhow::Result<Option<ApiClusterVolume>> {
        if !is_valid_name(name) {
            return Ok(None);
        }
        match self.get(&all().join([name])).await {
            Err(error) if is_unknown(&error) => Ok(None),
            response => response.map(Some),
        }
    }

    /// Returns the names of the CSI plugins of all nodes.
    pub async fn csi_plugin_names(&self) -> anyhow::Result<Vec<String>> {
        let nodes: Vec<NodeWithDescription> = self.get(&ApiPath::new(["nodes"])).await?;
        let plugins = nodes.into_iter().flat_map(|it| it.description.csi_plugins);
        Ok(plugins.map(|it| it.plugin_name).collect())
    }

    /// Lists the storage classes. A daemon of an earlier release has none.
    pub async fn list_storage_classes(&self) -> anyhow::Result<Vec<StorageClass>> {
        match self.get(&classes()).await {
            Err(error) if is_unknown(&error) => Ok(Vec::new()),
            response => response,
        }
    }

    /// Defines or replaces a storage class.
    pub async fn set_storage_class(&self, class: &StorageClass) -> anyhow::Result<()> {
        self.post(&classes(), class).await
    }

    pub async fn remove_storage_class(&self, name: &str) -> anyhow::Result<()> {
        self.delete(&classes().join([name])).await
    }

    /// Records a cluster volume. The plugin creates it afterwards.
    pub async fn create_cluster_volume(&self, spec: &impl Serialize) -> anyhow::Result<()> {
        self.post(&all(), spec).await
    }

    /// Makes an existing volume of a plugin a cluster volume. Repeating the request changes nothing.
    pub async fn adopt_cluster_volume(
        &self,
        request: &ClusterVolumeAdoptionRequest,
        id: Option<&str>,
    ) -> anyhow::Result<ClusterVolumeAdoption> {
        let route =
            all().join([request.spec.name.as_str(), "adopt"]).optional_query("importId", id);
        self.post_for(&route, request, None).await
    }

    /// Removes a cluster volume from the cluster, and leaves its data in the storage system.
    pub async fn forget_cluster_volume(
        &self,
        name: &str,
        if_stuck: StuckDetachPolicy,
    ) -> anyhow::Result<()> {
        let force = if if_stuck == StuckDetachPolicy::Force { "true" } else { "false" };
        let route = all().join([name, "forget"]).query("force", force);
        self.post_empty(&route).await
    }

    /// Sets whether tasks may use a cluster volume.
    pub async fn set_cluster_volume_availability(
        &self,
        name: &str,
        availability: VolumeAvailability,
    ) -> anyhow::Result<()> {
        self.post(&all().join([name, "update"]), &ClusterVolumeUpdateRequest { availability }).await
    }

    /// Deletes a cluster volume with its data.
    pub async fn remove_cluster_volume(&self, name: &str) -> anyhow::Result<()> {
        self.delete(&all().join([name])).await
    }

    /// Deletes a cluster volume, or makes the cluster forget it if an earlier deletion is stuck.
    pub async fn force_remove_cluster_volume(&self, name: &str) -> anyhow::Result<()> {
        self.delete(&all().join([name]).query("force", "true")).await
    }

    /// Records a snapshot of a cluster volume. The plugin takes it afterwards.
    pub async fn create_volume_snapshot(
        &self,
        reference: &SnapshotReference,
    ) -> anyhow::Result<()> {
        self.post_empty(&snapshot_path(reference)).await
    }

    /// Deletes a snapshot of a cluster volume.
    pub async fn remove_volume_snapshot(
        &self,
        reference: &SnapshotReference,
    ) -> anyhow::Result<()> {
        self.delete(&snapshot_path(reference)).await
    }
}
