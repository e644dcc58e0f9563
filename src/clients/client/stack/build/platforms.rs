//! The platforms that an image needs in order to run on the cluster's nodes.

use std::collections::BTreeSet;

use anyhow::ensure;
use swarm_domain::cluster_image::ImagePlatform;
use swarm_domain::node::{Node, NodeStatus};
use swarm_domain::service::placement::Placement;
use swarm_domain::{Meta, Timestamp};

use crate::reply::ApiNode;

/// Returns the platforms of the nodes that meet the placement constraints, or of all nodes if none does yet. Nodes that are
/// down or drained count, so that maintenance does not change an image and restart its service.
pub fn of_nodes(
    nodes: &[ApiNode],
    placement: Option<&Placement>,
) -> anyhow::Result<Vec<ImagePlatform>> {
    let is_allowed = |node: &&ApiNode| {
        placement.zip(to_node(node)).is_some_and(|(placement, node)| placement.allows(&node))
    };
    let mut platforms: BTreeSet<_> = nodes.iter().filter(is_allowed).filter_map(platform).collect();
    if platforms.is_empty() {
        platforms = nodes.iter().filter_map(platform).collect();
    }
    ensure!(
        !platforms.is_empty(),
        "no node has reported its platform yet: check `swarm node ls`, and try again"
    );
    Ok(platforms.into_iter().collect())
}

fn platform(node: &ApiNode) -> Option<ImagePlatform> {
    let platform = &node.description.machine.platform;
    let is_known = !platform.os.is_empty() && !platform.architecture.is_empty();
    is_known.then(|| ImagePlatform::normalized(&platform.os, &platform.architecture, ""))
}

/// Converts the API's view of a node to the fields that placement constraints test.
fn to_node(node: &ApiNode) -> Option<Node> {
    Some(Node {
        id: node.id.parse().ok()?,
        meta: Meta::default(),
        spec: node.spec.clone(),
        description: Some(node.description.machine.clone()),
        status: NodeStatus { addr: node.status.addr.parse().ok(), ..NodeStatus::default() },
        manager: None,
        certified: node.spec.role,
        trust: 0,
        returned: Timestamp(0),
    })
}
