//! Networks as Docker's JSON.

use std::net::IpAddr;
use std::sync::Arc;

use serde_json::{Map, Value, json};
use swarm_app::networks::request::VNI;
use swarm_domain::network::mac_text;
use swarm_domain::task::TaskAddress;
use swarm_domain::{AssignmentSet, Network, NodeId, Service, TaskState};
use swarm_state::State;

use super::{task_name, value};

/// A cluster network as `GET /networks` shows it.
pub(crate) fn network(network: &Network) -> Value {
    json!({
        "Name": network.name,
        "Id": network.id.to_string(),
        "Created": network.meta.created_at.to_string(),
        "Scope": "swarm",
        "Driver": "overlay",
        "EnableIPv4": true,
        "EnableIPv6": network.ipv6.is_some(),
        "IPAM": {
            "Driver": "default",
            "Options": null,
            "Config": ranges(network, range(network)),
        },
        "Internal": network.internal,
        "Attachable": network.attachable,
        "Ingress": false,
        "ConfigFrom": {"Network": ""},
        "ConfigOnly": false,
        "Containers": null,
        "Options": options(network),
        "Labels": value(&network.labels),
    })
}

/// Converts a network's address range to the JSON used in a task's network attachment, where Docker names the field
/// `Range` instead of `IPRange`.
fn attached_range(network: &Network) -> Value {
    let mut members = json!({ "Subnet": network.subnet.to_string() });
    if let Some(range) = network.ip_range {
        members["Range"] = range.to_string().into();
    }
    if let Some(gateway) = network.gateway {
        members["Gateway"] = gateway.to_string().into();
    }
    members
}

/// Converts the IP address range of a network to Docker's JSON.
fn range(network: &Network) -> Value {
    let mut members = json!({ "Subnet": network.subnet.to_string() });
    if let Some(range) = network.ip_range {
        members["IPRange"] = range.to_string().into();
    }
    if let Some(gateway) = network.gateway {
        members["Gateway"] = gateway.to_string().into();
    }
    if !network.reserved.is_empty() {
        members["AuxiliaryAddresses"] = value(&network.reserved);
    }
    members
}

/// Returns the address ranges of a network as JSON: its IPv4 range and, if it has one, its IPv6 range.
fn ranges(network: &Network, ipv4: Value) -> Vec<Value> {
    let ipv6 = network.ipv6.map(|subnet| {
        let mut members = json!({ "Subnet": subnet.to_string() });
        if let Some(gateway) = network.gateway6 {
            members["Gateway"] = gateway.to_string().into();
        }
        members
    });
    [ipv4].into_iter().chain(ipv6).collect()
}

/// Returns the IPv6 address that corresponds to an IPv4 address in a dual-stack network, with the prefix length of the
/// IPv6 subnet.
fn ipv6_counterpart(network: &Network, addr: IpAddr) -> Option<String> {
    let IpAddr::V4(addr) = addr else { return None };
    let net = network.dual()?;
    Some(format!("{}/{}", net.ipv6_of(addr)?, net.ipv6.prefix))
}

/// Formats an IPv4 address in a network, and the corresponding IPv6 address if there is one, in Docker's notation.
pub(super) fn addresses(network: &Network, addr: IpAddr) -> Vec<String> {
    let own = format!("{addr}/{}", network.subnet.prefix);
    [own].into_iter().chain(ipv6_counterpart(network, addr)).collect()
}

fn options(network: &Network) -> Value {
    let mut options = value(&network.options);
    options[VNI] = network.vni.to_string().into();
    options
}

/// Adds to a network's JSON the fields that only `GET /networks/{id}` returns: the network's tasks that run on this node,
/// and the nodes that take part in the network.
pub(crate) fn network_members(
    state: &State,
    network: &Network,
    here: Option<NodeId>,
    shown: &mut Value,
) {
    let tasks = here.into_iter().flat_map(|node| state.tasks_on(node));
    let containers: Map<String, Value> = tasks
        .filter(|task| task.status.state == TaskState::Running)
        .filter_map(|task| {
            let address = task.addresses.iter().find(|it| it.network == network.id)?;
            let container = task.status.container.as_ref()?;
            let mac = mac_text(address.addr);
            let members = json!({
                "Name": task_name(state, task),
                "EndpointID": task.id.to_string(),
                "MacAddress": mac,
                "IPv4Address": format!("{}/{}", address.addr, network.subnet.prefix),
                "IPv6Address": ipv6_counterpart(network, address.addr).unwrap_or_default(),
            });
            Some((container.id.clone(), members))
        })
        .collect();
    if state.nodes_in(network.id).next().is_none() {
        return;
    }
    shown["Containers"] = containers.into();
    let peers = state.nodes_in(network.id).filter_map(|part| state.node(part.node));
    let peers = peers.filter_map(|node| {
        let name = node.description.as_ref().map(|it| it.hostname.as_str()).unwrap_or_default();
        Some(json!({ "Name": name, "IP": node.status.addr?.to_string() }))
    });
    shown["Peers"] = peers.collect();
}

/// Returns the nodes that take part in a network, as a worker knows them.
pub(crate) fn assigned_peers(set: &AssignmentSet, network: &Network) -> Value {
    let peers = set.gateways_in(network.id).filter_map(|it| set.peer(it.node));
    peers.map(|it| json!({ "Name": it.hostname, "IP": it.underlay_addr() })).collect()
}

/// Returns the `Services` field that `GET /networks/{id}?verbose=true` adds: the services of a network with their virtual
/// IPs, ports and tasks.
pub(crate) fn network_services(state: &State, network: &Network) -> Value {
    let is_attached = |service: &&Arc<Service>| {
        let spec = state.current_spec(service);
        !service.removing && spec.is_some_and(|it| state.networks_of(it).contains(&network.id))
    };
    let shown = state.services.values().filter(is_attached).map(|service| {
        let vip = service.virtual_ips.iter().find(|it| it.network == network.id);
        let ports = state.current_spec(service).map(|spec| service.published(spec));
        let ports = ports
            .unwrap_or_default()
            .into_iter()
            .map(|port| format!("Target: {}, Publish: {}", port.target_port, port.published_port));
        let tasks = state.tasks_of(service.id).filter(|task| task.status.serves());
        let tasks = tasks.filter_map(|task| {
            let address = task.addresses.iter().find(|it| it.network == network.id)?;
            let host = state.node(task.node?)?.status.addr?;
            Some(json!({
                "Name": task_name(state, task),
                "EndpointID": task.id.to_string(),
                "EndpointIP": address.addr.to_string(),
                "Info": {"Host IP": host.to_string()},
            }))
        });
        let members = json!({
            "VIP": vip.map(|it| it.addr.to_string()).unwrap_or_default(),
            "Ports": ports.collect::<Vec<_>>(),
            "LocalLBIndex": 0,
            "Tasks": tasks.collect::<Vec<_>>(),
        });
        (service.name.clone(), members)
    });
    Value::Object(shown.collect())
}

/// Returns the JSON of a predefined Docker Engine network that services may use, in the form that clients expect when
/// they look it up with `scope=swarm`.
pub(crate) fn predefined(name: &str, driver: &str) -> Value {
    json!({
        "Name": name,
        "Id": name,
        "Created": "0001-01-01T00:00:00Z",
        "Scope": "swarm",
        "Driver": driver,
        "EnableIPv6": false,
        "IPAM": {"Driver": "default", "Options": null, "Config": []},
        "Internal": false,
        "Attachable": false,
        "Ingress": false,
        "ConfigFrom": {"Network": ""},
        "ConfigOnly": false,
        "Containers": null,
        "Options": null,
        "Labels": null,
    })
}

/// A task's attachment to a network (`NetworksAttachments`); `None` when the network is gone.
pub(crate) fn network_attachment(state: &State, address: &TaskAddress) -> Option<Value> {
    let network = state.networks.get(&address.network)?;
    let mut spec = json!({
        "Name": network.name,
        "Labels": value(&network.labels),
        "DriverConfiguration": {"Name": "overlay"},
        "IPAMOptions": {"Driver": {"Name": "default"}},
        "Scope": "swarm",
    });
    for (name, is_set) in [
        ("Internal", network.internal),
        ("Attachable", network.attachable),
        ("IPv6Enabled", network.ipv6.is_some()),
    ] {
        if is_set {
            spec[name] = true.into();
        }
    }
    if !network.options.is_empty() {
        spec["DriverConfiguration"]["Options"] = value(&network.options);
    }
    Some(json!({
        "Network": {
            "ID": network.id.to_string(),
            "Version": {"Index": network.meta.spec_revision.0},
            "CreatedAt": network.meta.created_at.to_string(),
            "UpdatedAt": network.meta.updated_at.to_string(),
            "Spec": spec,
            "DriverState": {"Name": "overlay", "Options": options(network)},
            "IPAMOptions": {
                "Driver": {"Name": "default"},
                "Configs": ranges(network, attached_range(network)),
            },
        },
        "Addresses": addresses(network, address.addr),
    }))
}
