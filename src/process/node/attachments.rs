//! Allocates addresses in the cluster's networks for standalone containers on this node. A manager allocates them itself;
//! a worker requests them from a manager.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use swarm_api::NodeControlError;
use swarm_dispatcher::AttachError;
use swarm_domain::collections::DynSort as _;
use swarm_domain::task::attachment::{AttachmentAddress, AttachmentRequest};
use swarm_transport::ManagerChannelPool;
use swarm_wire::node::attachments_client::AttachmentsClient;
use swarm_wire::node::{AttachRequest, DetachRequest};
use tonic::{Code, Status};

use super::membership::NodeHandle;

/// The timeout for attaching a standalone container to cluster networks: a manager allocates the addresses, and the node
/// sets up the networks. The manager's own timeout is shorter.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(35);
/// How long a manager may take to release the network addresses of standalone containers.
const DETACH_TIMEOUT: Duration = Duration::from_secs(15);

impl NodeHandle {
    /// Allocates a standalone container's IP address in each requested network that is a cluster network.
    pub(super) async fn allocate_attachments(
        &self,
        container: &str,
        wanted: &[AttachmentRequest],
    ) -> Result<Vec<AttachmentAddress>, NodeControlError> {
        let dispatcher = self.inner.dispatcher.borrow().clone();
        if let (Some(dispatcher), Some(node)) = (dispatcher, self.local().node) {
            let addresses = dispatcher.attachments().attach(node, container, wanted).await;
            return addresses.map_err(|error| match error {
                AttachError::Refused(text) => NodeControlError::Refused(text),
                AttachError::Unavailable(text) => NodeControlError::Unavailable(text),
            });
        }
        let (channels, managers) = self.manager_endpoints().await?;
        let mut last_error = "this node has no manager address".to_owned();
        for manager in managers {
            let request = AttachRequest {
                container: container.to_owned(),
                wanted: wanted.iter().map(Into::into).collect(),
            };
            let mut client = AttachmentsClient::new(channels.channel(manager));
            let result = self.inner.env.clock.timeout(ATTACH_TIMEOUT, client.attach(request)).await;
            let status = match result {
                Ok(Ok(reply)) => {
                    let addresses =
                        reply.into_inner().places.into_iter().map(AttachmentAddress::try_from);
                    return addresses
                        .collect::<Result<_, _>>()
                        .map_err(super::membership::internal);
                }
                Ok(Err(status)) => status,
                Err(elapsed) => Status::unavailable(elapsed.to_string()),
            };
            let text = status.message().to_owned();
            match status.code() {
                Code::FailedPrecondition => return Err(NodeControlError::Refused(text)),
                _ => last_error = format!("the manager at {manager} responded: {text}"),
            }
        }
        let text =
            format!("cannot get an address in a cluster network from any manager: {last_error}");
        Err(NodeControlError::Unavailable(text))
    }

    /// Releases the addresses of containers that are gone or were never created.
    pub(super) async fn release_attachments(&self, addrs: &[Ipv4Addr]) {
        let dispatcher = self.inner.dispatcher.borrow().clone();
        if let (Some(dispatcher), Some(node)) = (dispatcher, self.local().node) {
            return dispatcher.attachments().detach(node, addrs).await;
        }
        let Ok((channels, managers)) = self.manager_endpoints().await else { return };
        for manager in managers {
            let request = DetachRequest { addrs: addrs.iter().map(ToString::to_string).collect() };
            let mut client = AttachmentsClient::new(channels.channel(manager));
            let result = self.inner.env.clock.timeout(DETACH_TIMEOUT, client.detach(request)).await;
            if matches!(result, Ok(Ok(_))) {
                return;
            }
        }
        tracing::debug!("cannot release network addresses: no manager accepted the request");
    }

    /// Returns this node's gRPC channels and the managers' addresses. The manager that the agent is connected to comes
    /// first.
    pub(super) async fn manager_endpoints(
        &self,
    ) -> Result<(ManagerChannelPool, Vec<SocketAddr>), NodeControlError> {
        let slot = self.lock_running().await;
        let running = slot.as_ref().ok_or(NodeControlError::NotInSwarm)?;
        let connected = running.worker.as_ref().and_then(|it| *it.connected().borrow());
        let mut managers = running.managers();
        managers.dyn_sort_by_key(|addr| Some(*addr) != connected);
        Ok((running.channels.clone(), managers))
    }
}
