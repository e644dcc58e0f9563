//! Serves the managers' requests to this node's blob store.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use swarm_domain::cluster_image::BlobDescriptor;
use swarm_domain::cluster_image::blob_store::{
    BlobReceipt, BlobStoreError, BlobStoreRequest, BlobSweep, BlobSweepOutcome, BlobUpload,
    BlobUploadProgress,
};
use swarm_transport::{Tunnel, TunnelError, TunnelReceiver, send_blob_response};

use super::BlobService;
use super::store::{BlobRetention, BlobStore};
use super::writer::BlobWriter;

/// The timeout for the request, which is the first message of the tunnel.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an upload may be silent. It then ends, so that the client's next attempt can continue it.
const UPLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

impl BlobService {
    /// Reads a manager's request from a tunnel, and serves it.
    pub(crate) async fn serve(&self, mut tunnel: Tunnel) -> Result<(), TunnelError> {
        tunnel.to.send(Bytes::new()).await?;
        let request = self.env.clock.timeout(REQUEST_TIMEOUT, tunnel.from.next()).await;
        let request = request.map_err(|late| TunnelError::Broken(late.to_string()))??;
        let request: BlobStoreRequest = serde_json::from_slice(&request.unwrap_or_default())
            .map_err(|_| {
                TunnelError::Refused("it does not know this request: upgrade it".to_owned())
            })?;
        let to = &tunnel.to.clone();
        match request {
            BlobStoreRequest::UploadStatus { namespace, digest } => {
                let progress = self.on_disk(move |store| store.upload_progress(&namespace, digest));
                send_blob_response(to, progress.await).await;
            }
            BlobStoreRequest::Receipts { namespace } => {
                let receipts = self.on_disk(move |store| store.receipts(&namespace));
                send_blob_response(to, receipts.await).await;
            }
            BlobStoreRequest::Upload(upload) => {
                send_blob_response(to, self.upload(upload, &mut tunnel.from).await).await;
            }
            BlobStoreRequest::Send { blob, offset, peer } => {
                let sent = self.send(to, blob, offset, peer).await;
                sent.map_err(|error| TunnelError::Refused(error.to_string()))?;
            }
            BlobStoreRequest::Receive(blob) => {
                send_blob_response(to, self.replicate(&mut tunnel, blob).await).await;
            }
            BlobStoreRequest::Hold(blobs) => {
                let missing = self.on_disk(move |store| hold_all(store, blobs));
                send_blob_response(to, missing.await).await;
            }
            BlobStoreRequest::Verify(blob) => {
                let is_intact = self.on_disk(move |store| Ok(store.open_verified(blob)?.is_some()));
                send_blob_response(to, is_intact.await).await;
            }
            BlobStoreRequest::Inventory => {
                send_blob_response(to, self.on_disk(BlobStore::inventory).await).await;
            }
            BlobStoreRequest::Sweep(sweep) => send_blob_response(to, self.sweep(sweep).await).await,
        }
        Ok(())
    }

    /// Appends the bytes of a tunnel to an upload, and verifies the blob once it is complete.
    async fn upload(
        &self,
        upload: BlobUpload,
        from: &mut TunnelReceiver,
    ) -> Result<BlobUploadProgress, BlobStoreError> {
        let BlobUpload { namespace, blob, diff_id, offset } = upload;
        let receipt = BlobReceipt { blob, diff_id };
        let _lock = self.uploads.lock((namespace.clone(), blob.digest)).await;
        self.written.notify_one();
        let owner = namespace.clone();
        match self.on_disk(move |store| store.upload_progress(&owner, blob.digest)).await? {
            known @ BlobUploadProgress::Complete(it) if it == receipt => return Ok(known),
            known @ BlobUploadProgress::Partial(length) if length < offset => return Ok(known),
            BlobUploadProgress::Complete(_) | BlobUploadProgress::Partial(_) => {}
        }
        let owner = namespace.clone();
        let resume = move |store: &BlobStore| {
            let path = store.partial_path(Some(&owner), blob.digest)?;
            BlobWriter::resume(path, receipt, BlobRetention::Held, offset)
        };
        let mut writer = self.on_disk(resume).await?;
        if writer.offset() != offset {
            return Ok(BlobUploadProgress::Partial(writer.offset()));
        }
        while let Ok(Ok(Some(data))) =
            self.env.clock.timeout(UPLOAD_IDLE_TIMEOUT, from.next()).await
        {
            writer = self.on_disk(move |_| writer.append(&data)).await?;
        }
        if !writer.is_complete() {
            return Ok(BlobUploadProgress::Partial(writer.offset()));
        }
        self.on_disk(move |store| {
            writer.finish(store)?;
            store.add_receipt(&namespace, receipt)?;
            Ok(BlobUploadProgress::Complete(receipt))
        })
        .await
    }

    /// Makes this node a holder of a blob, which it receives through the tunnel unless it has the blob by now.
    async fn replicate(
        &self,
        tunnel: &mut Tunnel,
        blob: BlobDescriptor,
    ) -> Result<(), BlobStoreError> {
        let _lock = self.downloads.lock(blob.digest).await;
        if !self.on_disk(move |store| store.hold(blob)).await? {
            self.receive(tunnel, blob, BlobRetention::Held).await?;
        }
        Ok(())
    }

    /// Removes the blobs and the engine's cluster images that neither the sweep nor a task of this node needs.
    async fn sweep(&self, sweep: BlobSweep) -> Result<BlobSweepOutcome, BlobStoreError> {
        let mut keep = sweep.keep_images.clone();
        let mut outcome = self.on_disk(move |store| store.sweep(&sweep)).await?;
        let set = std::sync::Arc::clone(&self.channels.assignments.set.borrow());
        let tasks = set.tasks().filter(|task| task.is_live());
        let specs = tasks.filter_map(|task| set.spec(task.service, task.spec));
        let named = specs.flat_map(|version| version.spec.task_template.cluster_images());
        keep.extend(named.filter_map(|image| image.digest));
        let in_use = self.runtime.remove_cluster_images(&keep).await;
        outcome.spared += in_use.map_err(|error| BlobStoreError::Failed(error.to_string()))?;
        Ok(outcome)
    }
}

/// Makes this node a holder of those of the blobs that it has, and returns the others.
fn hold_all(
    store: &BlobStore,
    blobs: BTreeSet<BlobDescriptor>,
) -> Result<Vec<BlobDescriptor>, BlobStoreError> {
    let mut missing = Vec::new();
    for blob in blobs {
        if !store.hold(blob)? {
            missing.push(blob);
        }
    }
    Ok(missing)
}
