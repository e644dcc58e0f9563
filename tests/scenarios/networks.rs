//! The commands of the scenarios for user-defined networks.

use std::sync::Arc;

use swarm_domain::network::NetworkAttachmentSpec;
use swarm_domain::network::rule::{NetworkRule, RulePeer, RuleVerdict};
use swarm_domain::service::{EndpointSpec, PortConfig, Protocol};
use swarm_domain::{Format, Network, NetworkId, ServiceId, ServiceSpec};
use swarm_state::{Change, Object, Precondition, Rejection};

use super::world::World;

/// Runs the command `network …`.
pub(crate) fn step(world: &mut World, words: &[&str]) -> Vec<String> {
    let outcome = match *words {
        ["create", name, ref options @ ..] => create(world, name, options),
        ["rm", name] => remove(world, name),
        ["attach", host, name] => attach(world, host, name),
        ["ingress", ref constraints @ ..] => choose_ingress_nodes(world, constraints),
        ["protect", service] => toggle_rule(world, service),
        ["show"] => return show(world),
        ref other => panic!("what is {other:?}?"),
    };
    outcome.err().map(|rejection| format!("error: {rejection}")).into_iter().collect()
}

/// Creates a network as the API does.
pub(crate) fn create(world: &mut World, name: &str, options: &[&str]) -> Result<(), Rejection> {
    let subnet = options.iter().find_map(|it| it.strip_prefix("subnet="));
    let subnet = subnet.map_or_else(|| world.state.free_subnet(), |it| it.parse().ok()).unwrap();
    let id = world.fresh::<NetworkId>();
    let mut network = Network::new(id, name, world.state.free_vni(), subnet);
    network.internal = options.contains(&"internal");
    let object = Object::Network(Arc::new(network));
    world.commit(vec![Change::Put { object, expect: Precondition::Absent }])
}

pub(crate) fn remove(world: &mut World, name: &str) -> Result<(), Rejection> {
    let mut network = Arc::clone(world.state.networks_named(name).unwrap());
    let expect = Precondition::SpecAt(network.meta.spec_revision);
    Arc::make_mut(&mut network).removing = true;
    world.commit(vec![Change::Put { object: Object::Network(network), expect }])
}

pub(crate) fn choose_ingress_nodes(
    world: &mut World,
    constraints: &[&str],
) -> Result<(), Rejection> {
    let mut cluster = Arc::clone(world.state.cluster.as_ref().unwrap());
    let constraints = constraints.iter().map(ToString::to_string).collect();
    Arc::make_mut(&mut cluster).spec.ingress_constraints = Some(constraints);
    world.commit(vec![Change::Put { object: Object::Cluster(cluster), expect: Precondition::Any }])
}

/// Closes a service to all others, or opens it again.
pub(crate) fn toggle_rule(world: &mut World, name: &str) -> Result<(), Rejection> {
    let mut service = Arc::clone(world.state.service_named(name).unwrap());
    let (from, to) = (RulePeer::Any, RulePeer::Service(name.to_owned()));
    let rule = NetworkRule { verdict: RuleVerdict::Deny, from, to, port: None };
    Arc::make_mut(&mut service).rules = Vec::from_iter(service.rules.is_empty().then_some(rule));
    world.commit(vec![Change::Put { object: Object::Service(service), expect: Precondition::Any }])
}

/// Attaches a standalone container on a node.
fn attach(world: &mut World, host: &str, name: &str) -> Result<(), Rejection> {
    let (node, id) = (world.node(host).id, world.fresh::<ServiceId>());
    let joins = NetworkAttachmentSpec { target: name.to_owned(), ..Default::default() };
    let spec = ServiceSpec::attachment(id, node, "container", joins);
    world.try_create_service(ServiceSpec { name: format!("tool-on-{host}"), ..spec })
}

/// Lists the networks with their gateways, and the services with their addresses and ports.
fn show(world: &World) -> Vec<String> {
    let state = &world.state;
    let name = |id| state.networks.get(&id).map_or("(gone)", |it| it.name.as_str());
    let networks = state.networks.values().map(|network| {
        let parts = state.nodes_in(network.id);
        let parts = parts.map(|it| format!(" {}={}", world.name_of(it.node), it.gateway));
        let going = if network.removing { " (removing)" } else { "" };
        format!("{} {}{going}{}", network.name, network.subnet, parts.collect::<String>())
    });
    let services = state.services.values().map(|service| {
        let own = service.virtual_ips.iter().map(|it| format!(" {}={}", name(it.network), it.addr));
        let ports = service.ports.iter().map(|port| {
            let protocol = port.protocol.as_str();
            format!(" {}->{}/{protocol}", port.published_port, port.target_port)
        });
        format!("{}{}", service.name, own.chain(ports).collect::<String>())
    });
    networks.chain(services).collect()
}

/// Removed networks, services and ports must never block new ones of the same name.
#[test]
fn same_objects_can_be_created_and_removed_a_hundred_times() {
    let mut world = World::new(5, 16, Format::NEWEST);
    super::nodes::step(&mut world, &["add", "n1", "n2", "n3"]);
    for _ in 0..100 {
        create(&mut world, "back", &["subnet=10.9.0.0/28"]).unwrap();
        let mut spec = ServiceSpec { name: "web".to_owned(), ..ServiceSpec::default() };
        let target = "back".to_owned();
        spec.task_template.networks =
            vec![NetworkAttachmentSpec { target, ..NetworkAttachmentSpec::default() }];
        let ports = ports("8080:80,53/udp");
        spec.endpoint_spec = Some(EndpointSpec { ports, ..EndpointSpec::default() });
        world.create_service(spec);
        world.settle();
        let web = world.state.service_named("web").unwrap();
        assert_eq!((web.virtual_ips.len(), web.ports.len()), (1, 2));
        assert_eq!(world.state.network_nodes.len(), 6);
        world.remove_service("web");
        remove(&mut world, "back").unwrap();
        world.settle();
        let state = &world.state;
        let left = (state.networks.len(), state.network_nodes.len(), state.addresses.len());
        assert_eq!((left, state.services.len()), ((1, 3, 3), 0), "only nodes and their gateways");
    }
}

/// Parses a list of ports such as `8080:80,53/udp`.
pub(crate) fn ports(text: &str) -> Vec<PortConfig> {
    let port = |text: &str| {
        let (numbers, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let (published, target) = numbers.split_once(':').unwrap_or(("0", numbers));
        PortConfig {
            protocol: if protocol == "udp" { Protocol::Udp } else { Protocol::Tcp },
            published_port: published.parse().unwrap(),
            target_port: target.parse().unwrap(),
            ..PortConfig::default()
        }
    };
    text.split(',').filter(|it| !it.is_empty()).map(port).collect()
}
