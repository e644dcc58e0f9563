//! Translates between what clients know from Docker Swarm and what the engine has.
//!
//! | clients see | the engine has |
//! |---|---|
//! | the overlay network `back`, with the cluster's ID | the bridge network `swarm-back` |
//! | a mount of `/var/run/docker.sock` | a mount of the node's socket |
//! | a standalone container as it was created | also labels, a DNS server and an address from the cluster |
//! | a task with the mounts of its service | also mounts of secrets, configs and `resolv.conf` |
//!
//! So a container that is created again from its description gets the same networks and mounts.

mod requests;
mod responses;

use std::sync::Arc;

use serde_json::Value;
use swarm_domain::network::BRIDGE_PREFIX;
pub(crate) use swarm_domain::task::attachment::STATIC_ADDRESS_OPTION;
use swarm_domain::{AssignmentSet, Network, NodeId};
use swarm_state::View;

pub(crate) use self::requests::{mounts_engine_socket, refuse_api_role};
pub(crate) use self::responses::{ContainerKind, shows_containers};
use crate::context::HandlerContext;
use crate::lookup;

/// The number of characters of a network ID that `docker network ls` shows.
const SHORT_ID_LENGTH: usize = 12;

/// The cluster's networks as far as this node knows them: all on a manager, and on a worker those that it takes part in.
#[derive(Debug, Default)]
pub(crate) struct EngineTranslation {
    pub(crate) view: Option<View>,
    pub(crate) assigned: Arc<AssignmentSet>,
    pub(crate) node: Option<NodeId>,
}

impl EngineTranslation {
    pub(crate) fn of(ctx: &HandlerContext) -> Self {
        Self {
            view: ctx.deps.store.borrow().as_ref().map(swarm_raft::Store::view),
            assigned: ctx.deps.control.assignments().unwrap_or_default(),
            node: ctx.deps.control.state().node,
        }
    }

    pub(crate) fn networks(&self) -> impl Iterator<Item = &Arc<Network>> {
        let of_manager = self.view.iter().flat_map(|view| view.networks.values());
        let of_worker = self.assigned.networks().filter(|_| self.view.is_none());
        of_manager.chain(of_worker).filter(|it| !it.removing)
    }

    /// Finds a network by name, ID or ID prefix. A prefix must be at least as long as the short ID in `docker network ls`,
    /// because a shorter text may be the name of one of the engine's networks.
    pub(crate) fn find(&self, text: &str) -> Option<&Arc<Network>> {
        let is_long = text.len() >= SHORT_ID_LENGTH;
        let Some(view) = &self.view else {
            let has_id = |it: &Network| is_long && it.id.to_string().starts_with(text);
            return self.networks().find(|it| it.name == text || has_id(it));
        };
        let by_prefix = || lookup::network(view, text).ok().filter(|_| is_long);
        let id = view.network_by_target(text).or_else(by_prefix)?;
        view.networks.get(&id).filter(|network| !network.removing)
    }

    /// Finds the network behind the name of one of the engine's.
    pub(crate) fn behind(&self, bridge: &str) -> Option<&Arc<Network>> {
        let name = bridge.strip_prefix(BRIDGE_PREFIX)?;
        let of_view = self.view.as_ref().and_then(|view| view.networks_named(name));
        of_view.or_else(|| self.assigned.networks().find(|it| it.name == name))
    }

    /// Returns the user's DNS servers of a container; `None` if the list does not begin with this node's.
    pub(crate) fn after_cluster_dns(&self, servers: &Value) -> Option<Value> {
        let (first, own) = servers.as_array()?.split_first()?;
        let gateway = |it: &Arc<Network>| self.assigned.network_node(it.id, self.node?);
        let mut gateways = self.assigned.networks().filter_map(gateway);
        gateways.any(|it| *first == it.gateway.to_string()).then(|| own.into())
    }
}

/// Reduces the addresses in an endpoint's settings to those that the user chose: a copy of the container would request them.
fn keep_static_address(endpoint: &mut Value) {
    let options = endpoint.get_mut("DriverOpts").and_then(Value::as_object_mut);
    if options.and_then(|it| it.remove(STATIC_ADDRESS_OPTION)).is_none() {
        endpoint["IPAMConfig"] = Value::Null;
    }
}

#[cfg(test)]
mod tests;
