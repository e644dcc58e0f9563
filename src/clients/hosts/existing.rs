//! The cluster to which `swarm node add` adds hosts, and what in it conflicts with a new host.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context as _, bail};
use ipnet::IpNet;
use swarm_client::Client;
use swarm_client::filters::FilterArgs;
use swarm_client::reply::{ApiCluster, ApiNode};
use swarm_domain::collections::DynSort as _;
use swarm_domain::node::Role;

use super::advertise::AdvertisedAddress;
use super::install::PlannedHost;
use super::not_ready_reason;
use super::plan::HostMembership;

/// The maximum number of other nodes, managers first, against which the ports of new hosts are tested.
const MAX_TESTED_NODES: usize = 10;

/// The cluster that hosts are added to, as it was before the command.
pub(crate) struct ExistingCluster {
    pub(crate) cluster: ApiCluster,
    /// The nodes, managers first.
    pub(crate) nodes: Vec<ApiNode>,
    /// The addresses of the reachable managers; never empty.
    pub(crate) managers: Vec<SocketAddr>,
    pub(crate) data_path_port: u16,
    /// The subnets of the overlay networks, each with the network's name.
    subnets: Vec<(String, IpNet)>,
}

pub(crate) fn manager_address(node: &ApiNode) -> Option<SocketAddr> {
    node.manager_status.as_ref()?.addr.parse().ok()
}

impl ExistingCluster {
    pub(crate) async fn read(client: &Client) -> anyhow::Result<Self> {
        let cluster = client.inspect_swarm_with_join_tokens().await?;
        if cluster.join_tokens.worker.is_empty() {
            bail!("adding nodes needs the join tokens, which only admins may read");
        }
        let mut nodes = client.list_nodes(&FilterArgs::default()).await?;
        nodes.dyn_sort_by_key(|node| node.spec.role != Role::Manager);
        let is_reachable = |node: &&ApiNode| {
            node.manager_status.as_ref().is_some_and(|it| it.reachability == "reachable")
        };
        let managers: Vec<_> =
            nodes.iter().filter(is_reachable).filter_map(manager_address).collect();
        if managers.is_empty() {
            bail!("the swarm has no reachable manager: see `swarm status`");
        }
        let info =
            client.system_info().await?.swarm.cluster.context("the daemon is not a manager")?;
        client.check_cluster_version().await?;
        let mut subnets = Vec::new();
        for network in client
            .list_networks(&FilterArgs::default())
            .await?
            .into_iter()
            .filter(|it| it.scope == "swarm")
        {
            let parsed =
                network.ipam.config.iter().flatten().filter_map(|it| it.subnet.parse().ok());
            subnets.extend(parsed.map(|subnet| (network.name.clone(), subnet)));
        }
        Ok(Self {
            cluster,
            nodes,
            managers,
            data_path_port: u16::try_from(info.data_path_port)?,
            subnets,
        })
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.cluster.spec.encrypt_networks == Some(true)
    }

    /// Returns the node that a host is already.
    pub(crate) fn node_of(&self, planned: &PlannedHost) -> Option<&ApiNode> {
        self.nodes.iter().find(|node| planned.membership == HostMembership::Member(node.id.clone()))
    }

    pub(crate) fn tested_nodes(&self) -> impl Iterator<Item = &ApiNode> {
        self.nodes.iter().filter(|node| not_ready_reason(node).is_none()).take(MAX_TESTED_NODES)
    }

    /// Makes this copy of the cluster show a manager at the address that it is about to advertise.
    pub(crate) fn move_manager(&mut self, from: SocketAddr, to: SocketAddr) {
        self.managers.iter_mut().filter(|it| **it == from).for_each(|it| *it = to);
        for node in self.nodes.iter_mut().filter(|it| manager_address(it) == Some(from)) {
            node.status.addr = to.ip().to_string();
            node.manager_status.iter_mut().for_each(|it| it.addr = to.to_string());
        }
    }

    /// Returns why a host cannot use an address in this cluster.
    pub(crate) fn address_obstacles(
        &self,
        address: &AdvertisedAddress,
    ) -> impl Iterator<Item = String> {
        let own: IpAddr = address.local.unwrap_or(address.ip);
        let overlap = self.subnets.iter().find(|(_, subnet)| subnet.contains(&own)).map(|(name, subnet)| {
            format!(
                "its address {own} is in {subnet}, the subnet of the swarm's network {name}: put the host into another private \
                 network, or create the swarm with another --default-addr-pool"
            )
        });
        overlap.into_iter()
    }
}
