//! Snapshots: a copy of a volume on the same node, stored as a separate volume.

use std::path::Path;

use bytes::Bytes;
use swarm_domain::Labels;
use swarm_domain::volume::copy::NonCurrentCopyMarker;
use swarm_transport::{Tunnel, TunnelError};
use swarm_wire::node::volume_frame::Kind as Frame;
use swarm_wire::node::{VolumeArchive, VolumeSnapshot};

use super::error::VolumeError;
use super::exchange::swap;
use super::scratch::ScratchDirectoryPurpose;
use super::tree::VolumeTree;
use super::{VolumeManager, encoded, marker, refused};

const SNAPSHOT_OF_LABEL: &str = swarm_domain::labels::SNAPSHOT_OF;

impl VolumeManager {
    /// Creates a snapshot of a volume. Its containers are paused only while the last changes are copied.
    pub async fn snapshot(
        &self,
        wanted: VolumeSnapshot,
        tunnel: Tunnel,
    ) -> Result<(), TunnelError> {
        let VolumeSnapshot { volume, name } = wanted;
        tunnel.to.send(Bytes::new()).await?;
        let tree = self.complete_tree_of(&volume).await?;
        if self.runtime.volume_dir(&name).await.map_err(refused)?.is_some() {
            let text = format!("there is a volume {name} already: choose another name");
            return Err(TunnelError::Refused(text));
        }
        let labels = Labels::from([(SNAPSHOT_OF_LABEL.to_owned(), volume.clone())]);
        let root = self.runtime.create_volume(&name, &labels).await.map_err(refused)?;
        if let Err(error) = self.fill(&name, &root, &volume, tree).await {
            // The original error is more informative than an error of the cleanup.
            self.runtime.remove_volume(&name).await.ok();
            return Err(error.into());
        }
        tracing::info!(volume, copy = name, "created a snapshot of a volume");
        let done = Frame::Archive(VolumeArchive { file: name, bytes: 0 });
        tunnel.to.send(encoded(done)).await?;
        tunnel.to.end().await
    }

    /// Fills a new volume with the files of another volume. The new volume is marked as an incomplete copy until it has
    /// all files.
    async fn fill(
        &self,
        name: &str,
        root: &Path,
        original: &str,
        tree: VolumeTree,
    ) -> Result<(), VolumeError> {
        let _lock = self.lock_scratch(name, ScratchDirectoryPurpose::Restore).await?;
        marker::write(root, NonCurrentCopyMarker::INCOMPLETE)?;
        let scratch = ScratchDirectoryPurpose::Restore.directory(root);
        let copied = self.copy_to_scratch(original, tree, &scratch).await;
        let filled = copied.and_then(|_| swap(root, &scratch));
        self.remove_scratch(scratch).await;
        filled
    }

    /// The directory tree of a volume on this node. Fails if the volume is missing or is an incomplete copy.
    pub(super) async fn complete_tree_of(&self, volume: &str) -> Result<VolumeTree, VolumeError> {
        let tree = self.tree_of(volume).await?;
        if marker::read(&tree.root) == Some(NonCurrentCopyMarker::INCOMPLETE) {
            return Err(VolumeError::Refused(format!(
                "volume {volume} is an incomplete copy: `swarm volume ls` shows the other copies"
            )));
        }
        Ok(tree)
    }

    /// The files of a volume that is on this node.
    pub(super) async fn tree_of(&self, volume: &str) -> Result<VolumeTree, VolumeError> {
        let root = self.runtime.volume_dir(volume).await?;
        let root = root.ok_or_else(|| format!("there is no volume {volume}"))?;
        Ok(self.tree(root).await?)
    }
}
