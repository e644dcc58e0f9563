//! Attachments: standalone containers that join the cluster's overlay networks (`docker run --network`, `docker network
//! connect`).
//!
//! For each network that such a container joins, a hidden service with one task represents the
//! container, so that addresses, gateways, neighbours and names work as for every other task. The
//! user controls the container through the engine; the cluster never starts, stops or removes it.

use std::net::{Ipv4Addr, Ipv6Addr};

use crate::network::NetworkAttachmentSpec;
use crate::service::placement::Placement;
use crate::service::policy::{RestartCondition, RestartPolicy};
use crate::service::{EndpointMode, EndpointSpec};
use crate::{NodeId, ServiceId, ServiceSpec, TaskId};

/// The runtime of a task that represents a standalone container, as in Docker.
pub const RUNTIME: &str = "attachment";
/// The runtime name of ordinary tasks, as opposed to tasks that represent a standalone container's network attachment.
pub const CONTAINER: &str = "container";
/// The label that links a standalone container to the internal services that represent its attachments to cluster
/// networks.
pub const LABEL: &str = "com.docker.swarm.attachment";
/// The option of an endpoint whose address the user has chosen. The engine cannot tell it from one that the cluster assigned.
pub const STATIC_ADDRESS_OPTION: &str = "com.docker.swarm.static-address";

/// The prefix of the placement constraint that names the container's node.
const NODE_CONSTRAINT_PREFIX: &str = "node.id==";

/// The key by which the engine's events refer to a standalone container. `container` is the value of its [`LABEL`], or the
/// engine's ID of a container that was created outside of cluster networks and therefore has no such label.
pub fn event_key(container: &str) -> Option<TaskId> {
    let of_engine_id = || u128::from_str_radix(container.get(..32)?, 16).ok();
    container.parse().ok().or_else(|| Some(TaskId::from_bytes(of_engine_id()?.to_be_bytes())))
}

/// A request to attach a standalone container to a network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AttachmentRequest {
    /// Name or id of the network as the user gave it; may be one of the engine's own networks.
    pub network: String,
    /// The DNS names of the container in the network.
    pub aliases: Vec<String>,
    /// The address that the container must get. If the requesting node has an attachment with that address, this one replaces it.
    pub addr: Option<Ipv4Addr>,
    /// The container's own name servers, for names outside the cluster.
    pub name_servers: Vec<String>,
}

/// A container's address in a network of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachmentAddress {
    /// The network's name or id as the user gave it.
    pub requested_network: String,
    /// The network's name.
    pub network: String,
    pub addr: Ipv4Addr,
    /// The container's gateway: the address that the container's node has in the network.
    pub gateway: Ipv4Addr,
    /// The container's IPv6 address, if the network has IPv6.
    pub ipv6: Option<Ipv6Addr>,
}

#[doc(hidden)]
impl ServiceSpec {
    /// Whether the service represents a standalone container.
    pub fn is_attachment(&self) -> bool {
        self.task_template.runtime == RUNTIME
    }

    /// The standalone container whose network attachment this service represents; `None` for all other services.
    pub fn attached(&self) -> Option<&str> {
        self.labels.get(LABEL).filter(|_| self.is_attachment()).map(String::as_str)
    }

    /// The node of the standalone container whose network attachment this service represents.
    pub fn attached_on(&self) -> Option<NodeId> {
        let placement = self.task_template.placement.as_ref().filter(|_| self.is_attachment())?;
        placement
            .constraints
            .iter()
            .find_map(|it| it.strip_prefix(NODE_CONSTRAINT_PREFIX)?.parse().ok())
    }

    /// The runtime of the service's tasks.
    pub fn runtime(&self) -> &'static str {
        if self.is_attachment() { RUNTIME } else { CONTAINER }
    }

    /// Builds the spec of the internal service that represents a standalone container's attachment to a cluster network.
    pub fn attachment(
        id: ServiceId,
        node: NodeId,
        container: &str,
        network: NetworkAttachmentSpec,
    ) -> Self {
        let mut spec = Self { name: format!("attachment-{id}"), ..Self::default() };
        spec.labels.insert(LABEL.to_owned(), container.to_owned());
        let task = &mut spec.task_template;
        RUNTIME.clone_into(&mut task.runtime);
        task.networks = vec![network];
        task.placement = Some(Placement {
            constraints: vec![format!("{NODE_CONSTRAINT_PREFIX}{node}")],
            ..Placement::default()
        });
        let condition = Some(RestartCondition::None);
        task.restart_policy = Some(RestartPolicy { condition, ..RestartPolicy::default() });
        let mode = Some(EndpointMode::Dnsrr);
        spec.endpoint_spec = Some(EndpointSpec { mode, ..EndpointSpec::default() });
        spec
    }
}
