//! Sends a blob to another node.
//!
//! The bytes go through the manager at first, and over a direct connection as soon as the receiver has made one. So a
//! firewall or NAT between the two nodes causes no delay. The receiver verifies the blob.

use std::net::SocketAddr;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use swarm_domain::NodeId;
use swarm_domain::cluster_image::BlobDescriptor;
use swarm_domain::cluster_image::blob_store::BlobStoreError;
use swarm_transport::{Tunnel, TunnelSender, send_blob_frame};
use swarm_wire::node::blob_frame::Kind as Frame;

use super::BlobService;
use super::store::CHUNK_BYTES;

/// How long a receiver may take no data before the transfer is abandoned.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

impl BlobService {
    /// Sends a blob from an offset on. `peer` is the receiver, if it may connect directly.
    pub(super) async fn send(
        &self,
        manager: &TunnelSender,
        blob: BlobDescriptor,
        mut offset: u64,
        peer: Option<NodeId>,
    ) -> Result<(), BlobStoreError> {
        let file = self.on_disk(move |store| store.open(blob)).await?;
        let missing = || BlobStoreError::NoSource("it does not have the blob".to_owned());
        let file = Arc::new(file.ok_or_else(missing)?);
        let mut accepting = Box::pin(self.accept_direct(manager, blob, peer));
        let (mut direct, mut is_accepting) = (None::<Tunnel>, true);
        while offset < blob.size {
            let length = usize::try_from(blob.size - offset).unwrap_or(usize::MAX).min(CHUNK_BYTES);
            let (file, to) =
                (Arc::clone(&file), direct.as_ref().map_or(manager, |it| &it.to).clone());
            let send_chunk = async {
                let read = self.on_disk(move |_| {
                    let mut chunk = vec![0; length];
                    file.read_exact_at(&mut chunk, offset)?;
                    Ok(Bytes::from(chunk))
                });
                let sending = send_blob_frame(&to, Frame::Data(read.await?));
                let stalled = |_| BlobStoreError::Interrupted("the receiver stalled".to_owned());
                self.env.clock.timeout(SEND_TIMEOUT, sending).await.map_err(stalled)?
            };
            // A chunk that is cancelled has not been queued, and is sent again.
            tokio::select! {
                biased;
                accepted = &mut accepting, if is_accepting => {
                    (direct, is_accepting) = (accepted, false);
                    if direct.is_some() {
                        send_blob_frame(manager, Frame::Direct(true)).await?;
                    }
                    continue;
                }
                sent = send_chunk => sent?,
            }
            offset += length as u64;
        }
        drop(accepting);
        tracing::debug!(blob = %blob.digest, direct = direct.is_some(), "sent a blob");
        Ok(manager.end().await?)
    }

    /// Opens a listener, tells the receiver its address, and returns the connection that the receiver makes for this blob.
    async fn accept_direct(
        &self,
        manager: &TunnelSender,
        blob: BlobDescriptor,
        peer: Option<NodeId>,
    ) -> Option<Tunnel> {
        let (peer, addr) = (peer?, *self.channels.address.advertised.borrow());
        let listener = self.link.direct()?.listen(addr).await.ok()?;
        let address = SocketAddr::new(addr, listener.port().ok()?).to_string();
        send_blob_frame(manager, Frame::Listener(address)).await.ok()?;
        let mut tunnel = listener.accept_from(peer).await.ok()?;
        // The same receiver may connect late for an earlier blob whose listener had the same port.
        let wanted = tunnel.from.next().await.ok()??;
        (wanted[..] == blob.digest.0).then_some(tunnel)
    }
}
