//! Sends the dashboard's route to all nodes, as an endpoint set without endpoints in the default network. Nodes then open
//! ports 80 and 443 and start their reverse proxies as they do for a service with routes.

use std::collections::BTreeMap;

use swarm_domain::ServiceId;
use swarm_domain::network::endpoint::{BalanceAlgorithm, EndpointSet};
use swarm_domain::route::dashboard::DASHBOARD_SERVICE;
use swarm_domain::service::EndpointMode;

use super::{EndpointIndex, add_proxy_settings};
use crate::View;

/// The service ID in the dashboard's endpoint set. The IDs of real services are random.
const DASHBOARD_ID: ServiceId = ServiceId::from_bytes(*b"swarm--dashboard");

/// Adds, changes or removes the dashboard's endpoint set in the endpoint index.
pub(super) fn update(index: &mut EndpointIndex, before: &View) {
    let network_of = |view: &View| view.cluster.as_ref().map(|cluster| cluster.default_network);
    let current = network_of(&index.view);
    if let Some(former) = network_of(before).filter(|former| Some(*former) != current) {
        index.sets.set((former, DASHBOARD_ID), None);
    }
    let Some(network) = current else { return };
    let endpoint_set = index.view.dashboard_labels().map(|mut routes| {
        add_proxy_settings(&index.view, &mut routes);
        EndpointSet {
            network,
            service: DASHBOARD_ID,
            name: DASHBOARD_SERVICE.to_owned(),
            aliases: Vec::new(),
            not_ready_names: Vec::new(),
            stack: None,
            hostname_pattern: None,
            is_secondary: false,
            is_at_most_once: false,
            traffic: None,
            mode: EndpointMode::Dnsrr,
            ports: Vec::new(),
            endpoints: Vec::new(),
            vip: None,
            balance: BalanceAlgorithm::default(),
            external_addrs: Vec::new(),
            routes,
            port_mappings: BTreeMap::new(),
            rules: Vec::new(),
        }
    });
    index.sets.set((network, DASHBOARD_ID), endpoint_set);
}
