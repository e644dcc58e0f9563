//! The messages of tunnels to a node's blob store, which managers and agents both send and receive.

use std::time::Duration;

use prost::Message as _;
use swarm_domain::cluster_image::blob_store::BlobStoreError;
use swarm_env::Env;
use swarm_wire::node::BlobFrame;
use swarm_wire::node::blob_frame::Kind as Frame;

use super::{TunnelError, TunnelReceiver, TunnelSender};

impl From<TunnelError> for BlobStoreError {
    fn from(error: TunnelError) -> Self {
        match error {
            TunnelError::Refused(text) => Self::Failed(text),
            TunnelError::Unavailable(_) | TunnelError::Broken(_) => {
                Self::Interrupted(error.to_string())
            }
        }
    }
}

pub async fn send_blob_frame(to: &TunnelSender, frame: Frame) -> Result<(), BlobStoreError> {
    Ok(to.send(BlobFrame { kind: Some(frame) }.encode_to_vec().into()).await?)
}

/// Sends the outcome of a request about blobs as the last message of a tunnel. The other side may have gone already.
pub async fn send_blob_response<T: serde::Serialize>(
    to: &TunnelSender,
    outcome: Result<T, BlobStoreError>,
) {
    let frame = match outcome {
        Ok(value) => Frame::ResponseJson(serde_json::to_vec(&value).unwrap_or_default().into()),
        Err(error) => Frame::ErrorJson(serde_json::to_vec(&error).unwrap_or_default().into()),
    };
    if send_blob_frame(to, frame).await.is_ok() {
        to.end().await.ok();
    }
}

/// Receives the next message of a blob transfer.
pub async fn receive_blob_frame(
    env: &Env,
    from: &mut TunnelReceiver,
    timeout: Duration,
) -> Result<Frame, BlobStoreError> {
    let silent = |_| BlobStoreError::Interrupted(format!("no data for {} s", timeout.as_secs()));
    let ended = || BlobStoreError::Interrupted("the transfer ended early".to_owned());
    let unknown =
        || BlobStoreError::Failed("a message cannot be decoded: upgrade all nodes".to_owned());
    let data = env.clock.timeout(timeout, from.next()).await.map_err(silent)??.ok_or_else(ended)?;
    match BlobFrame::decode(data).ok().and_then(|frame| frame.kind).ok_or_else(unknown)? {
        Frame::ErrorJson(json) => Err(serde_json::from_slice(&json).unwrap_or_else(|_| unknown())),
        frame => Ok(frame),
    }
}
