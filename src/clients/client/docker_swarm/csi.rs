//! The calls to a CSI plugin that release what Docker Swarm has left of a volume. All of them can be repeated.

use std::collections::BTreeMap;

use anyhow::Context as _;
use prost::Message;
use swarm_domain::cluster_volume::csi::CSI_REQUEST_TIMEOUT;
use tokio::io::{AsyncRead, AsyncWrite};

use super::grpc::{GrpcConnection, GrpcError};
use crate::os;

/// The gRPC status `NOT_FOUND`.
const NOT_FOUND: u8 = 5;
/// The node capability `STAGE_UNSTAGE_VOLUME`.
const STAGES: i32 = 1;
/// The controller capability `PUBLISH_UNPUBLISH_VOLUME`.
const ATTACHES: i32 = 2;

/// The common form of the requests to unpublish, unstage and detach a volume.
#[derive(Message, derive_more::Debug)]
#[prost(skip_debug)]
#[debug("ReleaseRequest")]
struct ReleaseRequest {
    #[prost(string, tag = "1")]
    volume_id: String,
    /// A mount point, or the plugin's ID for a node.
    #[prost(string, tag = "2")]
    target: String,
    #[prost(btree_map = "string, string", tag = "3")]
    secrets: BTreeMap<String, String>,
}

#[derive(Message)]
struct CapabilityList {
    #[prost(message, repeated, tag = "1")]
    capabilities: Vec<Capability>,
}

#[derive(Message)]
struct Capability {
    #[prost(message, tag = "1")]
    rpc: Option<CapabilityType>,
}

#[derive(Message)]
struct CapabilityType {
    #[prost(int32, tag = "1")]
    number: i32,
}

#[derive(Debug)]
pub struct CsiConnection(GrpcConnection);

impl CsiConnection {
    pub async fn open(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> anyhow::Result<Self> {
        GrpcConnection::open(stream).await.map(Self)
    }

    /// Unpublishes and unstages a volume at the paths that Docker Swarm derives from its own ID for it.
    pub async fn unmount(&self, volume_id: &str, swarm_id: &str) -> anyhow::Result<()> {
        let request = |directory| ReleaseRequest {
            volume_id: volume_id.to_owned(),
            target: format!("/data/{directory}/{swarm_id}"),
            secrets: BTreeMap::new(),
        };
        self.release("Node/NodeUnpublishVolume", &request("published")).await?;
        if self.has_capability("Node/NodeGetCapabilities", STAGES).await? {
            self.release("Node/NodeUnstageVolume", &request("staged")).await?;
        }
        Ok(())
    }

    /// Detaches a volume from a node, if the plugin attaches volumes.
    pub async fn detach(
        &self,
        volume_id: &str,
        node_id: &str,
        secrets: BTreeMap<String, String>,
    ) -> anyhow::Result<()> {
        if !self.has_capability("Controller/ControllerGetCapabilities", ATTACHES).await? {
            return Ok(());
        }
        let request =
            ReleaseRequest { volume_id: volume_id.to_owned(), target: node_id.to_owned(), secrets };
        self.release("Controller/ControllerUnpublishVolume", &request).await
    }

    async fn has_capability(&self, method: &str, number: i32) -> anyhow::Result<bool> {
        let list: CapabilityList = self.call(method, &()).await?;
        Ok(list.capabilities.into_iter().filter_map(|it| it.rpc).any(|it| it.number == number))
    }

    async fn release(&self, method: &str, request: &ReleaseRequest) -> anyhow::Result<()> {
        let is_gone = |it: &GrpcError| it.code == Some(NOT_FOUND);
        match self.call(method, request).await {
            Err(error) if error.downcast_ref().is_some_and(is_gone) => Ok(()),
            result => result,
        }
    }

    async fn call<T: Message + Default>(
        &self,
        method: &str,
        message: &impl Message,
    ) -> anyhow::Result<T> {
        let url = format!("http://localhost/csi.v1.{method}");
        let response = os::timeout(CSI_REQUEST_TIMEOUT, self.0.call(&url, message)).await;
        response.context("the plugin does not respond")?.with_context(|| method.to_owned())
    }
}
