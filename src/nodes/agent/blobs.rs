//! This node's part in cluster images: its blob store, and the transfers of blobs to and from other nodes.
//!
//! `store` keeps the files, and `writer` verifies blobs while they arrive. `requests` serves the managers, and `send` and
//! `receive` are the two ends of a transfer. `fetcher` gets the images of this node's tasks, and `prefetch` those of updates.

mod fetcher;
mod locks;
mod prefetch;
mod receive;
mod requests;
mod send;
mod store;
mod writer;

#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

pub(super) use self::fetcher::ClusterImageFetcher;
use swarm_domain::cluster_image::ContentDigest;
use swarm_domain::cluster_image::blob_store::BlobStoreError;
use swarm_env::{AsyncTaskScope, Env};
use swarm_runtime::Runtime;
use swarm_transport::ManagerLink;

use self::locks::KeyedLocks;
use self::store::BlobStore;
use super::AgentDependencies;
use super::channels::BlobInputs;

const STORE_DIRECTORY: &str = "blobs";

/// Removes the agent's data directory when its node leaves a cluster, except for the blobs that the node holds. Restoring a
/// backup makes all former managers leave and join again, and they may have the only copies of the cluster's images.
pub fn remove_data_except_held_blobs(data_dir: &Path) -> std::io::Result<()> {
    let store = data_dir.join(STORE_DIRECTORY);
    let held = store.join(store::BlobRetention::Held.directory());
    if !std::fs::read_dir(&held).is_ok_and(|mut blobs| blobs.next().is_some()) {
        return swarm_env::files::remove_dir(data_dir);
    }
    for entry in std::fs::read_dir(data_dir)?.chain(std::fs::read_dir(&store)?) {
        let entry = entry?;
        if held.starts_with(entry.path()) {
            continue;
        }
        if entry.file_type()?.is_dir() {
            std::fs::remove_dir_all(entry.path())?;
        } else {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
/// The interval at which expired files are removed, while there are files that can expire.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// Serves this node's blob store to managers and other nodes, and receives blobs into it. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct BlobService {
    env: Env,
    channels: Arc<BlobInputs>,
    runtime: Arc<dyn Runtime>,
    link: Arc<dyn ManagerLink>,
    scope: AsyncTaskScope,
    store: Arc<BlobStore>,
    /// The locks of the blobs that are being received from other nodes.
    downloads: Arc<KeyedLocks<ContentDigest, ()>>,
    /// The locks of the running uploads, by namespace and digest.
    uploads: Arc<KeyedLocks<(String, ContentDigest), ()>>,
    /// Signals that a file that can expire is being written.
    written: Arc<Notify>,
}

impl BlobService {
    /// Creates the service, and starts removing expired files. The store's directory is created by the first write.
    pub(super) fn start(
        deps: &AgentDependencies,
        channels: &Arc<BlobInputs>,
        data_dir: &Path,
        scope: &AsyncTaskScope,
    ) -> Self {
        let service = Self {
            env: deps.env.clone(),
            channels: Arc::clone(channels),
            runtime: Arc::clone(&deps.runtime),
            link: Arc::clone(&deps.link),
            scope: scope.child("blobs"),
            store: Arc::new(BlobStore::new(data_dir.join(STORE_DIRECTORY), deps.env.clone())),
            downloads: Arc::default(),
            uploads: Arc::default(),
            written: Arc::default(),
        };
        service.scope.spawn("expiry", service.clone().remove_expired_files());
        service
    }

    /// Removes what an earlier process has left behind, and then cached blobs and partial files as they expire.
    async fn remove_expired_files(self) {
        if !self.store.exists() {
            self.written.notified().await;
        } else if let Err(error) = self.runtime.remove_interrupted_pulls().await {
            tracing::debug!(%error, "cannot remove the image names of interrupted pulls");
        }
        loop {
            self.env.clock.sleep(EXPIRY_INTERVAL).await;
            match self.on_disk(BlobStore::remove_expired).await {
                Ok(0) => self.written.notified().await,
                Ok(_) => {}
                Err(error) => tracing::warn!(%error, "cannot remove expired blobs"),
            }
        }
    }

    /// Runs an operation on the store's files on a thread for blocking work.
    async fn on_disk<T, F>(&self, operation: F) -> Result<T, BlobStoreError>
    where
        T: Send + 'static,
        F: FnOnce(&BlobStore) -> Result<T, BlobStoreError> + Send + 'static,
    {
        let store = Arc::clone(&self.store);
        let stopping = || Err(BlobStoreError::Interrupted("the daemon is stopping".to_owned()));
        self.scope.blocking(move || operation(&store)).await.unwrap_or_else(stopping)
    }
}
