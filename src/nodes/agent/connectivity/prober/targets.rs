//! Lists the gateways and tasks that a node can probe. This module does no I/O.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use swarm_domain::node::connectivity::OverlayPath;
use swarm_domain::{AssignmentSet, NetworkId, NodeId, ServiceId};

use crate::connectivity::peers;
use crate::connectivity::routing::ProbeTarget;

/// The gateways of other nodes in the networks that have a service, and the tasks among which this node can choose.
#[derive(Debug, Default)]
pub(super) struct ProbeTargets {
    pub(super) all: BTreeMap<ProbeTarget, (ProbeGroup, ProbeAddresses)>,
    pub(super) by_address: BTreeMap<Ipv4Addr, ProbeTarget>,
    pub(super) paths: Vec<OverlayPath>,
    groups: BTreeMap<ProbeGroup, Vec<ProbeTarget>>,
}

/// Targets whose results are compared with each other, so that all are probed once one fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ProbeGroup {
    Gateways(OverlayPath),
    Tasks(NetworkId, ServiceId),
}

/// This node's gateway in a network, and the address in it that is probed.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProbeAddresses {
    pub(super) own: Ipv4Addr,
    pub(super) other: Ipv4Addr,
}

impl ProbeTargets {
    pub(super) fn of(set: &AssignmentSet, node: NodeId) -> Self {
        let mut targets = Self::default();
        for network in set.networks().filter(|it| set.endpoints_in(it.id).next().is_some()) {
            for part in set.gateways_in(network.id) {
                let Some((path, (own, other))) = peers::path(set, node, network, part) else {
                    continue;
                };
                let target = ProbeTarget { node: part.node, network: network.id, task: None };
                targets.insert(target, ProbeGroup::Gateways(path), ProbeAddresses { own, other });
            }
        }
        for service in set.endpoints.values() {
            let network = service.network;
            let Some(own) = set.network_node(network, node).map(|it| it.gateway) else { continue };
            let candidates = || service.endpoints.iter().filter(|it| it.serving || it.unconfirmed);
            // An only task gets the traffic, whatever a probe says.
            if candidates().nth(1).is_none() {
                continue;
            }
            for endpoint in candidates() {
                let IpAddr::V4(other) = endpoint.addr else { continue };
                let group = ProbeGroup::Tasks(network, service.service);
                targets.insert(
                    ProbeTarget::of(network, endpoint),
                    group,
                    ProbeAddresses { own, other },
                );
            }
        }
        targets
    }

    pub(super) fn insert(&mut self, target: ProbeTarget, group: ProbeGroup, at: ProbeAddresses) {
        self.all.insert(target, (group, at));
        self.by_address.insert(at.other, target);
        let members = self.groups.entry(group).or_default();
        if let (ProbeGroup::Gateways(path), true) = (group, members.is_empty()) {
            self.paths.push(path);
        }
        members.push(target);
    }

    pub(super) fn group_of(&self, target: &ProbeTarget) -> Option<ProbeGroup> {
        self.all.get(target).map(|(group, _)| *group)
    }

    pub(super) fn members(&self, group: ProbeGroup) -> &[ProbeTarget] {
        self.groups.get(&group).map_or(&[], Vec::as_slice)
    }

    pub(super) fn on_node(&self, node: NodeId) -> impl Iterator<Item = ProbeTarget> {
        let first = ProbeTarget { node, network: NetworkId::default(), task: None };
        self.all.range(first..).map(|(it, _)| *it).take_while(move |it| it.node == node)
    }

    pub(super) fn tasks_behind(&self, gateway: ProbeTarget) -> impl Iterator<Item = ProbeTarget> {
        self.on_node(gateway.node).filter(move |it| it.task.is_some() && it.gateway() == gateway)
    }
}
