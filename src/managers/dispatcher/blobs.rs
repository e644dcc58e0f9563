//! Requests to the blob stores of nodes, which hold the configs and layers of cluster images.
//!
//! `transfer` brings one blob to one node, from the source nodes that `sources` selects. `pull` serves the agents that ask
//! for the images of their tasks.

mod pull;
mod sources;
mod transfer;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use serde::de::DeserializeOwned;

pub(super) use self::sources::BlobSources;
use swarm_domain::NodeId;
use swarm_domain::cluster_image::blob_store::{
    BlobReceipt, BlobStoreError, BlobStoreRequest, BlobSweep, BlobSweepOutcome, BlobUpload,
    BlobUploadProgress, blob_transfer_timeout,
};
use swarm_domain::cluster_image::{BlobDescriptor, ClusterImageReference, ContentDigest};
use swarm_domain::container::RegistryAuth;
use swarm_domain::node::Reachability;
use swarm_transport::{Tunnel, TunnelReceiver, receive_blob_frame};
use swarm_wire::node::blob_frame::Kind as Frame;
use swarm_wire::node::tunnel_request::Kind;
use swarm_wire::node::{BlobRequest, NeededImage, TunnelRequest};

use super::tunnels::NodeTunnels;

/// The timeout for a response for which a node reads no blob.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for a sweep, in which the node's engine removes images.
const SWEEP_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// The interval at which a waiting request checks that its node is not down.
const REACHABILITY_CHECK_INTERVAL: Duration = Duration::from_secs(3);
const MAX_UPLOAD_MESSAGE_BYTES: usize = 256 << 10;
/// The number of blobs that are replicated to one node concurrently.
const CONCURRENT_REPLICATIONS: usize = 4;

impl NodeTunnels {
    /// Returns how much of a blob a namespace has uploaded to a node. A complete blob counts as young again for sweeps.
    pub async fn blob_upload_status(
        &self,
        node: NodeId,
        namespace: &str,
        digest: ContentDigest,
    ) -> Result<BlobUploadProgress, BlobStoreError> {
        let request = BlobStoreRequest::UploadStatus { namespace: namespace.to_owned(), digest };
        self.ask_blob_store(node, &request, RESPONSE_TIMEOUT).await
    }

    /// Returns the receipts of all blobs that a namespace has uploaded to a node, and that the node still holds.
    pub async fn blob_receipts(
        &self,
        node: NodeId,
        namespace: &str,
    ) -> Result<Vec<BlobReceipt>, BlobStoreError> {
        let request = BlobStoreRequest::Receipts { namespace: namespace.to_owned() };
        self.ask_blob_store(node, &request, RESPONSE_TIMEOUT).await
    }

    /// Sends a node the bytes of a blob from `upload.offset` on. If `body` ends early, the node keeps what has arrived. If
    /// the node has fewer bytes than the offset, or the whole blob, it responds without waiting for `body`.
    pub async fn upload_blob(
        &self,
        node: NodeId,
        upload: BlobUpload,
        body: impl Stream<Item = Bytes> + Send,
    ) -> Result<BlobUploadProgress, BlobStoreError> {
        let timeout = blob_transfer_timeout(upload.blob.size);
        let request = BlobStoreRequest::Upload(upload);
        let Tunnel { to, mut from } = self.open_blob_store(node, &request).await?;
        let send = async {
            let mut body = std::pin::pin!(body);
            while let Some(mut data) = body.next().await {
                while !data.is_empty() {
                    to.send(data.split_to(data.len().min(MAX_UPLOAD_MESSAGE_BYTES))).await?;
                }
            }
            to.end().await
        };
        let mut response = std::pin::pin!(self.blob_store_response(node, &mut from, timeout));
        tokio::select! {
            biased;
            response = &mut response => response,
            // If sending fails, the response says why.
            _ = send => response.await,
        }
    }

    /// Reads a blob from a node into memory, and verifies it. The caller must limit the blob's size.
    pub async fn read_blob(
        &self,
        node: NodeId,
        blob: BlobDescriptor,
    ) -> Result<Vec<u8>, BlobStoreError> {
        let request = BlobStoreRequest::Send { blob, offset: 0, peer: None };
        let mut tunnel = self.open_blob_store(node, &request).await?;
        let mut content = Vec::new();
        while (content.len() as u64) < blob.size {
            let frame = receive_blob_frame(&self.env, &mut tunnel.from, RESPONSE_TIMEOUT).await;
            match frame.map_err(|error| error.of_node(&self.name(node)))? {
                Frame::Data(data) => content.extend_from_slice(&data),
                _ => break,
            }
        }
        if ContentDigest::of(&content) == blob.digest {
            return Ok(content);
        }
        self.verify_blob(node, blob).await?;
        let text = format!("blob {} is damaged: push the image again", blob.digest);
        Err(BlobStoreError::NoSource(text).of_node(&self.name(node)))
    }

    /// Makes a node hold those of the blobs that it has, and returns the others. The held blobs count as young again for
    /// sweeps.
    pub async fn hold_blobs(
        &self,
        node: NodeId,
        blobs: &BTreeSet<BlobDescriptor>,
    ) -> Result<BTreeSet<BlobDescriptor>, BlobStoreError> {
        let request = BlobStoreRequest::Hold(blobs.clone());
        let missing: BTreeSet<BlobDescriptor> =
            self.ask_blob_store(node, &request, RESPONSE_TIMEOUT).await?;
        Ok(blobs & &missing)
    }

    /// Makes a node hold the blobs: it fetches those that it lacks from `sources`, verifies them and syncs them to its
    /// disk. Each blob may come from any of the sources. All the blobs count as young again for sweeps.
    pub async fn replicate_blobs(
        &self,
        node: NodeId,
        blobs: &BTreeSet<BlobDescriptor>,
        sources: &BTreeSet<NodeId>,
    ) -> Result<(), BlobStoreError> {
        let missing = self.hold_blobs(node, blobs).await?;
        let replicate = |blob| async move {
            let mut tunnel = self.open_blob_store(node, &BlobStoreRequest::Receive(blob)).await?;
            let transferred = self.transfer_blob(node, &mut tunnel, blob, sources).await;
            transferred.map_err(|error| error.of_node(&self.name(node)))
        };
        stream::iter(missing)
            .map(Ok)
            .try_for_each_concurrent(CONCURRENT_REPLICATIONS, replicate)
            .await
    }

    /// Returns the description of an image that a node is to pull before it has a task with that image. The node may not ask
    /// for such a cluster image itself, so its blobs are replicated to the node first.
    pub(super) async fn provide_image(
        &self,
        node: NodeId,
        (name, auth): &(String, Option<RegistryAuth>),
    ) -> Result<NeededImage, BlobStoreError> {
        let auth = auth.as_ref().map(|it| it.expose().to_owned()).unwrap_or_default();
        let mut needed = NeededImage { name: name.clone(), auth, ..NeededImage::default() };
        let reference = ClusterImageReference::parse(name).ok().flatten();
        let image = reference
            .and_then(|it| self.store.view().cluster_image(&it.repository, it.digest?).cloned());
        if let Some(image) = image {
            self.replicate_blobs(node, &image.content.blobs(), &image.holders).await?;
            needed.content_json = serde_json::to_vec(&image.content).unwrap_or_default().into();
        }
        Ok(needed)
    }

    /// Returns the blobs that a node holds, without those that it has only cached for its own tasks.
    pub async fn blob_inventory(
        &self,
        node: NodeId,
    ) -> Result<BTreeSet<BlobDescriptor>, BlobStoreError> {
        self.ask_blob_store(node, &BlobStoreRequest::Inventory, RESPONSE_TIMEOUT).await
    }

    /// Makes a node remove the blobs, and the cluster images in its engine, that `sweep` does not keep.
    pub async fn sweep_blobs(
        &self,
        node: NodeId,
        sweep: BlobSweep,
    ) -> Result<BlobSweepOutcome, BlobStoreError> {
        self.ask_blob_store(node, &BlobStoreRequest::Sweep(sweep), SWEEP_TIMEOUT).await
    }

    /// Makes a node check its copy of a blob, and delete a damaged one. Returns whether the copy is intact.
    async fn verify_blob(
        &self,
        node: NodeId,
        blob: BlobDescriptor,
    ) -> Result<bool, BlobStoreError> {
        let timeout = blob_transfer_timeout(0);
        self.ask_blob_store(node, &BlobStoreRequest::Verify(blob), timeout).await
    }

    async fn ask_blob_store<T: DeserializeOwned>(
        &self,
        node: NodeId,
        request: &BlobStoreRequest,
        timeout: Duration,
    ) -> Result<T, BlobStoreError> {
        let mut tunnel = self.open_blob_store(node, request).await?;
        self.blob_store_response(node, &mut tunnel.from, timeout).await
    }

    /// Opens a tunnel to a node's blob store. The request follows in the tunnel, because it may be too large for the
    /// session, which carries heartbeats.
    async fn open_blob_store(
        &self,
        node: NodeId,
        request: &BlobStoreRequest,
    ) -> Result<Tunnel, BlobStoreError> {
        let tunnel =
            self.open(node, TunnelRequest { kind: Some(Kind::Blobs(BlobRequest {})) }).await?;
        let sent = tunnel.to.send(serde_json::to_vec(request).unwrap_or_default().into()).await;
        sent.map_err(|error| error.of_node(&self.name(node)))?;
        Ok(tunnel)
    }

    /// Receives a node's next message. The timeouts of transfers are long, so the wait also ends if the node stays down.
    async fn receive_from_node(
        &self,
        node: NodeId,
        from: &mut TunnelReceiver,
        timeout: Duration,
    ) -> Result<Frame, BlobStoreError> {
        let down = async {
            let mut missed_checks = 0;
            while missed_checks < 2 {
                self.env.clock.sleep(REACHABILITY_CHECK_INTERVAL).await;
                missed_checks = if self.is_reachable(node) { 0 } else { missed_checks + 1 };
            }
        };
        tokio::select! {
            biased;
            frame = receive_blob_frame(&self.env, from, timeout) => frame,
            () = down => Err(BlobStoreError::Interrupted("it went down during the transfer".to_owned())),
        }
    }

    fn is_reachable(&self, node: NodeId) -> bool {
        let view = self.store.view();
        view.node(node).is_some_and(|it| it.status.reachability == Reachability::Reachable)
    }

    async fn blob_store_response<T: DeserializeOwned>(
        &self,
        node: NodeId,
        from: &mut TunnelReceiver,
        timeout: Duration,
    ) -> Result<T, BlobStoreError> {
        let response = match self.receive_from_node(node, from, timeout).await {
            Ok(Frame::ResponseJson(json)) => serde_json::from_slice(&json).ok(),
            Ok(_) => None,
            Err(error) => return Err(error.of_node(&self.name(node))),
        };
        response.ok_or_else(|| {
            let text = "its response cannot be decoded: upgrade this manager".to_owned();
            BlobStoreError::Failed(text).of_node(&self.name(node))
        })
    }
}
