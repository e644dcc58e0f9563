//! Receives a blob from the sources that a manager selects, until one of them has sent the right bytes.

use std::fs::File;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{Fuse, FusedFuture as _};
use swarm_domain::NodeId;
use swarm_domain::cluster_image::BlobDescriptor;
use swarm_domain::cluster_image::blob_store::{BlobReceipt, BlobStoreError, blob_transfer_timeout};
use swarm_transport::{Tunnel, TunnelReceiver, receive_blob_frame, send_blob_frame};
use swarm_wire::node::BlobWanted;
use swarm_wire::node::blob_frame::Kind as Frame;

use super::BlobService;
use super::store::{BlobRetention, BlobStore};
use super::writer::BlobWriter;

/// How long a source may send nothing before another one is tried.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

impl BlobService {
    /// Receives a blob into the store, and returns its file. The caller holds the blob's lock in `downloads`.
    pub(super) async fn receive(
        &self,
        manager: &mut Tunnel,
        blob: BlobDescriptor,
        retention: BlobRetention,
    ) -> Result<File, BlobStoreError> {
        let resume = move |store: &BlobStore| {
            let path = store.partial_path(None, blob.digest)?;
            BlobWriter::resume(path, BlobReceipt { blob, diff_id: None }, retention, u64::MAX)
        };
        self.written.notify_one();
        let mut writer = self.on_disk(resume).await?;
        let mut wanted = BlobWanted { offset: writer.offset(), ..BlobWanted::default() };
        loop {
            // If the manager has refused the request and closed the tunnel, its next message says why.
            send_blob_frame(&manager.to, Frame::Wanted(wanted)).await.ok();
            let source = self.next_source(&mut manager.from, blob).await?;
            let stored = match self.receive_from(&mut manager.from, source, blob, writer).await {
                Ok((complete, None)) => self.on_disk(move |store| complete.finish(store)).await,
                Ok((partial, Some(failure))) => {
                    wanted = BlobWanted { offset: partial.offset(), failure, is_damaged: false };
                    writer = partial;
                    continue;
                }
                Err(error) => Err(error),
            };
            let Err(BlobStoreError::Mismatch(failure)) = stored else { return stored };
            writer = self.on_disk(resume).await?;
            wanted = BlobWanted { offset: writer.offset(), failure, is_damaged: true };
        }
    }

    /// Waits until the manager has selected a source, which takes long while all sources are busy. The remaining frames of
    /// the previous source are skipped.
    async fn next_source(
        &self,
        manager: &mut TunnelReceiver,
        blob: BlobDescriptor,
    ) -> Result<NodeId, BlobStoreError> {
        loop {
            let frame = receive_blob_frame(&self.env, manager, blob_transfer_timeout(blob.size));
            if let Frame::Source(id) = frame.await? {
                return Ok(NodeId::from_slice(&id).unwrap_or_default());
            }
        }
    }

    /// Writes what one source sends. Returns the writer, with the source's failure if the blob is still incomplete.
    async fn receive_from(
        &self,
        manager: &mut TunnelReceiver,
        source: NodeId,
        blob: BlobDescriptor,
        mut writer: BlobWriter,
    ) -> Result<(BlobWriter, Option<String>), BlobStoreError> {
        let mut connecting = Box::pin(Fuse::terminated());
        let (mut connected, mut direct) = (None::<Tunnel>, None::<Tunnel>);
        while !writer.is_complete() {
            let from = direct.as_mut().map_or(&mut *manager, |it| &mut it.from);
            let frame = tokio::select! {
                biased;
                tunnel = &mut connecting => {
                    connected = tunnel;
                    continue;
                }
                frame = receive_blob_frame(&self.env, from, STALL_TIMEOUT) => frame,
            };
            match frame {
                Ok(Frame::Data(data)) => {
                    writer = self.on_disk(move |_| writer.append(&data)).await?
                }
                Ok(Frame::Listener(address)) => {
                    connecting.set(self.connect_direct(address, source, blob).fuse());
                }
                Ok(Frame::Direct(_)) => {
                    if !connecting.is_terminated() {
                        connected = (&mut connecting).await;
                    }
                    direct = connected.take();
                }
                Ok(Frame::SourceFailure(failure)) => return Ok((writer, Some(failure))),
                Ok(_) => {}
                Err(error) => return Ok((writer, Some(error.to_string()))),
            }
        }
        Ok((writer, None))
    }

    /// Connects to a source's listener, and names the blob that the connection is for.
    async fn connect_direct(
        &self,
        address: String,
        source: NodeId,
        blob: BlobDescriptor,
    ) -> Option<Tunnel> {
        let tunnel = self.link.direct()?.connect(address.parse().ok()?, source).await.ok()?;
        tunnel.to.send(Bytes::copy_from_slice(&blob.digest.0)).await.ok()?;
        Some(tunnel)
    }
}
