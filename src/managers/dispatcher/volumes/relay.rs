//! Relays the frames of a volume transfer between the source node and the target node.

use prost::Message as _;
use swarm_transport::{TunnelError, TunnelReceiver, TunnelSender};
use swarm_wire::node::volume_frame::Kind as Frame;
use swarm_wire::node::{VolumeEnd, VolumeFrame};
use tokio::sync::mpsc;

/// Relays the frames of a volume transfer from one node to the other, except control frames, which go to this manager.
/// When the node's stream ends, the end of the transfer is reported.
pub(super) async fn relay_frames(
    node: String,
    mut from: TunnelReceiver,
    to: TunnelSender,
    reports_sender: mpsc::Sender<Result<Frame, TunnelError>>,
) {
    loop {
        let data = match from.next().await {
            Ok(Some(data)) => data,
            Ok(None) => {
                reports_sender.send(Ok(Frame::End(VolumeEnd::default()))).await.ok();
                return;
            }
            Err(error) => {
                reports_sender.send(Err(error.of_node(&node))).await.ok();
                return;
            }
        };
        let kind = VolumeFrame::decode(data.clone()).ok().and_then(|frame| frame.kind);
        let passed = match kind {
            Some(
                reports @ (Frame::Ready(_)
                | Frame::Kept(_)
                | Frame::Unrecorded(_)
                | Frame::Progress(_)
                | Frame::Passed(_)),
            ) => reports_sender.send(Ok(reports)).await.is_ok(),
            // The other node's own error is more informative than this failed send.
            _ => to.send(data).await.is_ok(),
        };
        if !passed {
            return;
        }
    }
}
