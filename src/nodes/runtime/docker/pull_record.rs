//! Keeps the node's record of pulled images in a file, so that it survives restarts.

use std::io;
use std::path::Path;

use swarm_domain::node::pulled_images::PulledImages;
use swarm_env::files;

use super::DockerRuntime;
use crate::Error;

impl DockerRuntime {
    /// Records that an image has just been pulled. If that fails, the image is merely never pruned.
    pub(super) async fn record_pull(&self, image: &str) {
        if let Err(error) = self.try_record_pull(image).await {
            tracing::warn!(%error, image, "cannot record a pulled image, so it may never be pruned");
        }
    }

    async fn try_record_pull(&self, image: &str) -> Result<(), Error> {
        let _lock = self.pull_record_lock.lock().await;
        let described = self.inspect_image(image).await?;
        let mut record = self.read_pull_record().await?;
        let entry = record.entry(described.id.ok_or(Error::Missing)?).or_default();
        entry.add_pull(image, described.metadata.last_tag_time);
        self.write_pull_record(record).await
    }

    /// Returns the images that this node has pulled for the cluster and that are unchanged since. Images that were
    /// removed, or that a user has built, loaded or tagged since the pull, are dropped from the record of pulled images.
    pub(super) async fn verified_pull_record(&self) -> Result<PulledImages, Error> {
        let _lock = self.pull_record_lock.lock().await;
        let recorded = self.read_pull_record().await?;
        let mut verified = PulledImages::new();
        for (id, pulled) in &recorded {
            match self.inspect_image(id).await {
                Ok(image) if image.metadata.last_tag_time == pulled.last_tag_time => {
                    verified.insert(id.clone(), pulled.clone());
                }
                Ok(_) | Err(Error::NoImage(_) | Error::Missing) => {}
                Err(error) => return Err(error),
            }
        }
        // Images must be prunable on a full disk, where the file cannot be written.
        if verified != recorded
            && let Err(error) = self.write_pull_record(verified.clone()).await
        {
            tracing::debug!(%error, "cannot remove stale entries from the record of pulled images");
        }
        Ok(verified)
    }

    /// Reads the file that records which images this node has pulled for the cluster. A damaged file counts as empty, so
    /// that no image is pruned.
    async fn read_pull_record(&self) -> Result<PulledImages, Error> {
        let content = self.with_pull_record_file(files::read).await?.unwrap_or_default();
        Ok(serde_json::from_slice(&content).unwrap_or_default())
    }

    async fn write_pull_record(&self, record: PulledImages) -> Result<(), Error> {
        self.with_pull_record_file(move |path| files::replace(path, &serde_json::to_vec(&record)?))
            .await
    }

    /// Runs a blocking operation on the file that records the pulled images. If no such file is configured, returns the
    /// result type's default value.
    async fn with_pull_record_file<T: Default + Send + 'static>(
        &self,
        operation: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let Some(path) = self.settings.pull_record.clone() else { return Ok(T::default()) };
        let run = move || operation(&path).map_err(|error| format!("{}: {error}", path.display()));
        let outcome = self.scope.blocking(run).await;
        outcome
            .unwrap_or_else(|| Err("the daemon is stopping".to_owned()))
            .map_err(Error::Transient)
    }
}
