//! Brings one blob to one node, from one source after another until the receiver has verified it.
//!
//! ```text
//!   receiver ─ wanted(offset) ─▶ manager ─ Send ─▶ source
//!   receiver ◀─ source, then the source's frames ─ manager
//!   receiver ─ response, or wanted(offset) again ─▶ manager
//! ```
//!
//! The manager relays the source's frames until the two nodes have a direct connection, if they can make one.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::NodeId;
use swarm_domain::cluster_image::BlobDescriptor;
use swarm_domain::cluster_image::blob_store::{
    BlobStoreError, BlobStoreRequest, SMALL_BLOB_BYTES, blob_transfer_timeout,
};
use swarm_transport::{Tunnel, TunnelSender, send_blob_frame};
use swarm_wire::node::BlobWanted;
use swarm_wire::node::blob_frame::Kind as Frame;

use crate::tunnels::NodeTunnels;

const MAX_ATTEMPTS: usize = 100;

impl NodeTunnels {
    /// Serves the receiver at the other end of a tunnel until it has the blob.
    pub(super) async fn transfer_blob(
        &self,
        receiver: NodeId,
        tunnel: &mut Tunnel,
        blob: BlobDescriptor,
        holders: &BTreeSet<NodeId>,
    ) -> Result<(), BlobStoreError> {
        let timeout = blob_transfer_timeout(blob.size);
        let Frame::Wanted(BlobWanted { mut offset, .. }) =
            self.receive_from_node(receiver, &mut tunnel.from, timeout).await?
        else {
            return Ok(());
        };
        let mut failures = BTreeMap::from([(receiver, "it does not have the blob".to_owned())]);
        for _ in 0..MAX_ATTEMPTS {
            let is_usable = |node| !failures.contains_key(&node) && self.is_reachable(node);
            let Some(source) = self.blob_sources.acquire(blob, holders, is_usable).await else {
                break;
            };
            // After a failure the direct connection is left out, since it may have been the cause.
            let is_direct = blob.size > SMALL_BLOB_BYTES && offset == 0;
            let request =
                BlobStoreRequest::Send { blob, offset, peer: is_direct.then_some(receiver) };
            let id = source.node.encode();
            send_blob_frame(&tunnel.to, Frame::Source(id)).await?;
            let outcome = tokio::select! {
                biased;
                outcome = self.receive_from_node(receiver, &mut tunnel.from, timeout) => outcome?,
                never = self.relay_blob(source.node, &request, &tunnel.to) => match never {},
            };
            let Frame::Wanted(wanted) = outcome else {
                self.blob_sources.add_cached_copy(blob.digest, receiver, self.env.clock.instant());
                return Ok(());
            };
            tracing::debug!(node.id = %source.node, blob = %blob.digest, reason = wanted.failure, "a source failed to send a blob");
            let failure = if wanted.is_damaged {
                // An intact source gets another attempt if the damage may be in bytes that the receiver had before.
                match self.verify_blob(source.node, blob).await {
                    Ok(true) if offset > 0 => None,
                    Ok(false) => Some("its copy was damaged, and has been deleted".to_owned()),
                    Ok(true) | Err(_) => Some(wanted.failure),
                }
            } else {
                (wanted.offset <= offset).then_some(wanted.failure)
            };
            if let Some(failure) = failure {
                self.blob_sources.remove_cached_copy(blob.digest, source.node);
                failures.insert(source.node, failure);
            }
            offset = wanted.offset;
        }
        Err(self.no_source_error(blob, holders, &failures))
    }

    /// Relays a source's frames to the receiver, and tells the receiver if the source fails. Never returns, because only
    /// the receiver knows when an attempt is over.
    async fn relay_blob(
        &self,
        source: NodeId,
        request: &BlobStoreRequest,
        receiver: &TunnelSender,
    ) -> ! {
        let relayed = async {
            let mut tunnel = self.open_blob_store(source, request).await?;
            while let Some(frame) = tunnel.from.next().await? {
                receiver.send(frame).await?;
            }
            Ok::<(), BlobStoreError>(())
        };
        if let Err(error) = relayed.await {
            send_blob_frame(receiver, Frame::SourceFailure(error.to_string())).await.ok();
        }
        std::future::pending().await
    }

    /// Returns the error that says why each holder has not provided a blob.
    fn no_source_error(
        &self,
        blob: BlobDescriptor,
        holders: &BTreeSet<NodeId>,
        failures: &BTreeMap<NodeId, String>,
    ) -> BlobStoreError {
        let reasons = holders.iter().map(|node| {
            let reason = failures.get(node).map_or("it is down", String::as_str);
            format!("node {}: {reason}", self.name(*node))
        });
        let reasons = reasons.collect::<Vec<_>>().join("; ");
        let reasons = if holders.is_empty() { "all its holders have left" } else { &reasons };
        BlobStoreError::NoSource(format!(
            "no node can provide blob {} ({reasons}): bring a holder back, or push the image again with `swarm stack \
             deploy` or `swarm image push`",
            blob.digest
        ))
    }
}
