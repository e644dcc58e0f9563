//! Translates the engine's responses about itself, its networks and its containers. Pure functions.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use bollard::ClientVersion;
use bollard::models::{
    ContainerInspectResponse, ContainerState, ContainerStateStatusEnum, GenericResourcesInner,
    HealthStatusEnum, Ipam, IpamConfig, LocalNodeState, NetworkCreateRequest, NetworkInspect,
    SystemInfo,
};
use swarm_domain::Network;
use swarm_domain::collections::{CollectMap as _, DynSort as _};
use swarm_domain::container::resources::{GenericResource, Resources};
use swarm_domain::network::BRIDGE_LABEL;
use swarm_domain::node::{Description, EngineDescription, Platform, Plugin};
use swarm_domain::service::{PortConfig, Protocol, PublishMode};
use swarm_domain::task::check_output::{excerpt, with_output};

use crate::{
    Container, ContainerHealth, ContainerPhase, DesiredBridgeNetwork, Error, RootUserMapping,
    SwarmMode, spec,
};

const BRIDGE_NAME: &str = "com.docker.network.bridge.name";
const MTU: &str = "com.docker.network.driver.mtu";
/// The Docker bridge option that controls whether the engine blocks packets to container ports that it has not published
/// itself. Service ports are published by this daemon, not by the engine, so by default an engine that uses nftables
/// would drop their traffic.
const GATEWAY_MODE: &str = "com.docker.network.bridge.gateway_mode_ipv4";
const GATEWAY_MODE6: &str = "com.docker.network.bridge.gateway_mode_ipv6";
/// The API version of Docker Engine 28, the first that supports the bridge gateway mode `nat-unprotected`, which does not
/// block packets to unpublished ports.
const NAT_UNPROTECTED_MIN_API_VERSION: (usize, usize) = (1, 48);
/// Docker's default number of consecutive failed health checks that make a container unhealthy.
pub(crate) const DEFAULT_HEALTH_RETRIES: i64 = 3;

pub(crate) fn swarm_mode(info: &SystemInfo) -> SwarmMode {
    let state = info.swarm.as_ref().and_then(|swarm| swarm.local_node_state);
    match state {
        None | Some(LocalNodeState::EMPTY | LocalNodeState::INACTIVE) => SwarmMode::Inactive,
        Some(_) => SwarmMode::Active,
    }
}

/// The host's user and group for root in containers. With `userns-remap`, the engine's directory is
/// named after them (`…/100000.100000`).
pub(crate) fn container_root(info: &SystemInfo) -> RootUserMapping {
    let is_remapped = info.security_options.iter().flatten().any(|it| it == "name=userns");
    let dir = info.docker_root_dir.as_deref().filter(|_| is_remapped).unwrap_or_default();
    let ids = dir.rsplit('/').next().and_then(|name| name.split_once('.'));
    let ids = ids.and_then(|(uid, gid)| Some((uid.parse().ok()?, gid.parse().ok()?)));
    ids.map_or_else(RootUserMapping::default, |(uid, gid)| RootUserMapping { uid, gid })
}

pub(crate) fn description(info: SystemInfo) -> Description {
    let is_labelled = info.security_options.iter().flatten().any(|it| it == "name=selinux");
    let labels = info.labels.unwrap_or_default();
    let plugins = info.plugins.unwrap_or_default();
    let kinds = [("Volume", plugins.volume), ("Network", plugins.network), ("Log", plugins.log)];
    Description {
        hostname: info.name.unwrap_or_default(),
        platform: Platform {
            architecture: info.architecture.unwrap_or_default(),
            os: info.os_type.unwrap_or_default(),
        },
        resources: Resources {
            nano_cpus: info.ncpu.unwrap_or_default().saturating_mul(1_000_000_000),
            memory_bytes: info.mem_total.unwrap_or_default(),
            generic: info.generic_resources.into_iter().flatten().filter_map(generic).collect(),
        },
        engine: EngineDescription {
            engine_version: info.server_version.unwrap_or_default(),
            id: info.id.unwrap_or_default(),
            labels: labels
                .iter()
                .filter_map(|label| label.split_once('='))
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect_map(),
            plugins: kinds
                .into_iter()
                .flat_map(|(kind, names)| {
                    names
                        .unwrap_or_default()
                        .into_iter()
                        .map(move |name| Plugin { kind: kind.to_owned(), name })
                })
                .collect(),
        },
        degraded: if is_labelled { SELINUX_UNSUPPORTED.to_owned() } else { String::new() },
        ..Description::default()
    }
}

/// The error message for a node that gets no tasks because its Docker Engine has SELinux labeling enabled.
const SELINUX_UNSUPPORTED: &str = "the container engine runs with selinux-enabled, so tasks could read neither their DNS \
     configuration nor their secrets: turn that option off";

/// A generic resource that the engine's operator has declared (`node-generic-resources` in its
/// settings).
fn generic(found: GenericResourcesInner) -> Option<GenericResource> {
    if let Some(named) = found.named_resource_spec {
        return Some(GenericResource::Named { kind: named.kind?, value: named.value? });
    }
    let counted = found.discrete_resource_spec?;
    Some(GenericResource::Discrete { kind: counted.kind?, value: counted.value? })
}

/// The request that creates the engine's network for a cluster network, for an engine with an API
/// version.
pub(crate) fn network_body(
    network: &Network,
    plan: &DesiredBridgeNetwork,
    version: ClientVersion,
) -> NetworkCreateRequest {
    let is_known =
        (version.major_version, version.minor_version) >= NAT_UNPROTECTED_MIN_API_VERSION;
    let open = (is_known && !plan.is_internal).then(|| "nat-unprotected".to_owned());
    let options = [
        (BRIDGE_NAME, Some(plan.bridge.clone())),
        (MTU, Some(plan.mtu.to_string())),
        ("com.docker.network.bridge.enable_icc", Some("true".to_owned())),
        (GATEWAY_MODE6, open.clone().filter(|_| plan.dual.is_some())),
        (GATEWAY_MODE, open),
    ];
    let options = options.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
    // The user's labels are left out: a search by them would find the cluster network and this one.
    let labels = [(BRIDGE_LABEL.to_owned(), network.id.to_string())];
    NetworkCreateRequest {
        name: plan.name.clone(),
        driver: Some("bridge".to_owned()),
        internal: Some(plan.is_internal),
        ipam: Some(Ipam { config: Some(ranges(plan).map(range).collect()), ..Ipam::default() }),
        enable_ipv6: plan.dual.map(|_| true),
        options: Some(options.collect()),
        labels: Some(labels.into_iter().collect()),
        ..NetworkCreateRequest::default()
    }
}

/// The subnets of a network, each with the address of the node's gateway there.
fn ranges(plan: &DesiredBridgeNetwork) -> impl Iterator<Item = (String, String)> {
    let ipv6 = plan
        .dual
        .and_then(|net| Some((net.ipv6.to_string(), net.ipv6_of(plan.gateway)?.to_string())));
    [(plan.subnet.to_string(), plan.gateway.to_string())].into_iter().chain(ipv6)
}

fn range((subnet, gateway): (String, String)) -> IpamConfig {
    IpamConfig { subnet: Some(subnet), gateway: Some(gateway), ..IpamConfig::default() }
}

/// Whether an existing network of the engine is kept or recreated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExistingNetworkAction {
    /// The existing engine network can be used as it is.
    Keep,
    /// The network is removed and recreated, because it belongs to the cluster, is unused, and differs from the desired
    /// configuration.
    Replace,
}

/// Compares an existing engine network with the desired configuration, and decides whether to keep or recreate it. Fails with
/// [`Error::Permanent`] if the network is not the cluster's, or if it differs and is in use.
pub(crate) fn check_network(
    found: &NetworkInspect,
    network: &Network,
    plan: &DesiredBridgeNetwork,
    wanted: &NetworkCreateRequest,
) -> Result<ExistingNetworkAction, Error> {
    let option = |key| found.options.as_ref().and_then(|options| options.get(key));
    let there = found.ipam.as_ref().and_then(|ipam| ipam.config.as_deref()).unwrap_or_default();
    let addressed = ranges(plan).all(|(subnet, gateway)| {
        let is_it = |range: &IpamConfig| {
            range.subnet.as_ref() == Some(&subnet) && range.gateway.as_ref() == Some(&gateway)
        };
        there.iter().any(is_it)
    });
    let mine = found.labels.as_ref().and_then(|labels| labels.get(BRIDGE_LABEL));
    let same = addressed
        && found.driver.as_deref() == Some("bridge")
        && option(BRIDGE_NAME) == Some(&plan.bridge)
        && found.internal.unwrap_or_default() == plan.is_internal
        && mine == Some(&network.id.to_string());
    let used = found.containers.as_ref().map_or(0, |containers| containers.len());
    // Another MTU or protection is no reason to refuse a network in use; it is corrected once the
    // network is unused.
    let as_made = |key| option(key) == wanted.options.as_ref().and_then(|all| all.get(key));
    if same && (used > 0 || (as_made(MTU) && as_made(GATEWAY_MODE))) {
        return Ok(ExistingNetworkAction::Keep);
    }
    if mine.is_none() {
        return Err(Error::Permanent(format!(
            "the engine has a network {:?} that does not belong to the cluster: remove it \
             (docker network rm {}) to free the name",
            plan.name, plan.name
        )));
    }
    if used > 0 {
        return Err(Error::Permanent(format!(
            "the engine's network {:?} differs from the cluster's configuration, and cannot be \
             recreated while {used} containers use it: disconnect them",
            plan.name
        )));
    }
    Ok(ExistingNetworkAction::Replace)
}

/// The IP addresses of a network's running containers, by MAC address.
pub(crate) fn addresses_by_mac(found: NetworkInspect) -> BTreeMap<[u8; 6], Ipv4Addr> {
    let containers = found.containers.unwrap_or_default().into_values();
    let one = |mac: Option<String>, addr: Option<String>| {
        let bytes: Option<Vec<u8>> =
            mac?.split(':').map(|byte| u8::from_str_radix(byte, 16).ok()).collect();
        Some((bytes?.try_into().ok()?, addr?.split('/').next()?.parse().ok()?))
    };
    containers.filter_map(|it| one(it.mac_address, it.ipv4_address)).collect_map()
}

/// Determines a container's health from the engine's state. The container counts as unhealthy only after the configured
/// number of consecutive failed checks, because the engine also reports `unhealthy` when it suspends health checks, for
/// example during a pause, and until the next check.
fn health(state: &ContainerState, retries: i64) -> ContainerHealth {
    let Some(health) = &state.health else { return ContainerHealth::Unchecked };
    let is_paused = state.status == Some(ContainerStateStatusEnum::PAUSED);
    let failed = health.failing_streak.unwrap_or(i64::MAX) >= retries;
    match health.status {
        Some(HealthStatusEnum::UNHEALTHY) if is_paused || !failed => ContainerHealth::Starting,
        Some(HealthStatusEnum::STARTING) => ContainerHealth::Starting,
        Some(HealthStatusEnum::HEALTHY) => ContainerHealth::Healthy,
        Some(HealthStatusEnum::UNHEALTHY) => ContainerHealth::Unhealthy,
        Some(HealthStatusEnum::NONE | HealthStatusEnum::EMPTY) | None => ContainerHealth::Unchecked,
    }
}

/// Describes a container's last health check, unless that has passed.
fn health_failure(state: &ContainerState) -> Option<String> {
    let last = state.health.as_ref()?.log.as_ref()?.last()?;
    let reason = match last.exit_code {
        Some(0) => return None,
        Some(code @ 1..) => format!("health check: exit code {code}"),
        // The check has timed out or could not be started, and the output says so.
        _ => "health check".to_owned(),
    };
    Some(with_output(&reason, &excerpt(last.output.as_deref().unwrap_or_default().as_bytes())))
}

/// Converts the engine's container inspection to the agent's container type; `None` if the container has no task labels
/// or no state.
pub(crate) fn container(found: ContainerInspectResponse) -> Option<Container> {
    let config = found.config.unwrap_or_default();
    let retries = config.healthcheck.and_then(|check| check.retries).filter(|it| *it > 0);
    let exposed = config.exposed_ports.unwrap_or_default();
    let mut exposed = exposed.iter().filter_map(|it| it.strip_suffix("/tcp")?.parse().ok());
    let listens = exposed.next().filter(|_| exposed.next().is_none());
    let task = spec::task_of(config.labels.unwrap_or_default().iter())?;
    let state = found.state?;
    let retries = retries.unwrap_or(DEFAULT_HEALTH_RETRIES);
    let streak = state.health.as_ref().and_then(|health| health.failing_streak);
    let exited = ContainerPhase::Exited {
        code: state.exit_code.unwrap_or_default(),
        oom_killed: state.oom_killed.unwrap_or_default(),
        unhealthy: streak.is_some_and(|streak| streak >= retries),
    };
    let phase = match state.status? {
        ContainerStateStatusEnum::CREATED => ContainerPhase::Created,
        ContainerStateStatusEnum::RUNNING
        | ContainerStateStatusEnum::PAUSED
        | ContainerStateStatusEnum::STOPPING
        | ContainerStateStatusEnum::RESTARTING => ContainerPhase::Running(health(&state, retries)),
        ContainerStateStatusEnum::EXITED
        | ContainerStateStatusEnum::STOPPED
        | ContainerStateStatusEnum::DEAD
        | ContainerStateStatusEnum::REMOVING
        | ContainerStateStatusEnum::EMPTY => exited,
    };
    let ports = found.network_settings.and_then(|network| network.ports).unwrap_or_default();
    let mut ports: Vec<_> = ports
        .into_iter()
        .flat_map(|(target, bindings)| {
            bindings.unwrap_or_default().into_iter().filter_map(move |binding| {
                let (port, protocol) = target.split_once('/')?;
                Some(PortConfig {
                    name: String::new(),
                    protocol: match protocol {
                        "udp" => Protocol::Udp,
                        "sctp" => Protocol::Sctp,
                        _ => Protocol::Tcp,
                    },
                    target_port: port.parse().ok()?,
                    published_port: binding.host_port?.parse().ok()?,
                    publish_mode: PublishMode::Host,
                    host_ip: None,
                })
            })
        })
        .collect();
    ports.dyn_sort();
    ports.dedup();
    let pid = state.pid.unwrap_or_default();
    let (health_failure, auxiliaries) = (health_failure(&state), Vec::new());
    Some(Container { id: found.id?, task, phase, health_failure, pid, ports, listens, auxiliaries })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use swarm_domain::NetworkId;
    use swarm_domain::network::{DualStackSubnets, Subnet};

    use super::*;

    #[expect(clippy::needless_pass_by_value, reason = "states are literals")]
    fn phase(state: Value) -> ContainerPhase {
        let labels = json!({spec::LABEL_TASK: swarm_domain::TaskId::from_bytes([1; 16])});
        let found = json!({"Id": "c", "Config": {"Labels": labels}, "State": state});
        container(serde_json::from_value(found).unwrap()).unwrap().phase
    }

    #[test]
    fn only_probes_that_failed_make_a_container_unhealthy() {
        for (status, streak, health) in [
            ("running", 3, ContainerHealth::Unhealthy),
            ("running", 0, ContainerHealth::Starting),
            ("paused", 0, ContainerHealth::Starting),
            ("paused", 1, ContainerHealth::Starting),
        ] {
            let checked = json!({"Status": "unhealthy", "FailingStreak": streak});
            let found = phase(json!({"Status": status, "Health": checked}));
            assert_eq!(found, ContainerPhase::Running(health), "{status}, {streak}");
        }
        assert_eq!(
            phase(json!({"Status": "paused"})),
            ContainerPhase::Running(ContainerHealth::Unchecked)
        );
        // The engine reports every exited container with a health check as unhealthy.
        for (streak, unhealthy) in [(3, true), (2, false)] {
            let checked = json!({"Status": "unhealthy", "FailingStreak": streak});
            let found = phase(json!({"Status": "exited", "ExitCode": 0, "Health": checked}));
            assert_eq!(found, ContainerPhase::Exited { code: 0, oom_killed: false, unhealthy });
        }
    }

    #[test]
    fn bridges_are_unprotected_on_engines_that_support_it() {
        let subnet = Subnet { base: [10, 1, 0, 0].into(), prefix: 24 };
        let network = Network::new(NetworkId::from_bytes([1; 16]), "back", 4097, subnet);
        let plan = |is_internal| DesiredBridgeNetwork {
            name: "swarm-back".to_owned(),
            bridge: "ov4097".to_owned(),
            subnet,
            gateway: [10, 1, 0, 2].into(),
            dual: None,
            mtu: 1450,
            is_internal,
        };
        let body = |minor_version, is_internal| {
            let version = ClientVersion { major_version: 1, minor_version };
            network_body(&network, &plan(is_internal), version)
        };
        let mode = |minor, is_internal| {
            let body = body(minor, is_internal);
            body.options.unwrap().get(GATEWAY_MODE).cloned()
        };
        assert_eq!(mode(48, false).as_deref(), Some("nat-unprotected"));
        assert_eq!((mode(47, false), mode(51, true)), (None, None), "refused, or of no use");

        // An existing network is recreated once it is unused.
        let before = body(47, false);
        let found = |containers: Value| -> NetworkInspect {
            let mut found = serde_json::to_value(&before).unwrap();
            found["Containers"] = containers;
            serde_json::from_value(found).unwrap()
        };
        let judged = |containers| {
            check_network(&found(containers), &network, &plan(false), &body(48, false))
        };
        assert_eq!(judged(json!({})), Ok(ExistingNetworkAction::Replace));
        let container = json!({"MacAddress": "fa:4f:2d:47:d3:06", "IPv4Address": "10.1.0.7/24"});
        let used = json!({"c": container, "d": {"MacAddress": "", "IPv4Address": ""}});
        assert_eq!(judged(used.clone()), Ok(ExistingNetworkAction::Keep));
        let mac = [0xfa, 0x4f, 0x2d, 0x47, 0xd3, 0x06];
        assert_eq!(addresses_by_mac(found(used)), [(mac, [10, 1, 0, 7].into())].into());
    }

    #[test]
    fn dual_stack_network_is_created_and_distinguished_from_ipv4_only() {
        let subnet = Subnet { base: [10, 1, 0, 0].into(), prefix: 24 };
        let network = Network::new(NetworkId::from_bytes([1; 16]), "back", 4097, subnet);
        let plan = |ipv6: Option<&str>| DesiredBridgeNetwork {
            name: "swarm-back".to_owned(),
            bridge: "ov4097".to_owned(),
            subnet,
            gateway: [10, 1, 0, 2].into(),
            dual: ipv6.map(|text| DualStackSubnets { ipv4: subnet, ipv6: text.parse().unwrap() }),
            mtu: 1450,
            is_internal: false,
        };
        let (plain, dual) = (plan(None), plan(Some("fd00:1::/64")));
        let body = |plan| {
            network_body(&network, plan, ClientVersion { major_version: 1, minor_version: 41 })
        };
        let shown = serde_json::to_value(body(&dual)).unwrap();
        let ranges = json!([
            {"Subnet": "10.1.0.0/24", "Gateway": "10.1.0.2"},
            {"Subnet": "fd00:1::/64", "Gateway": "fd00:1::2"},
        ]);
        assert_eq!((&shown["IPAM"]["Config"], &shown["EnableIPv6"]), (&ranges, &json!(true)));
        let judged = |made, wanted| {
            let found = serde_json::from_value(serde_json::to_value(body(made)).unwrap()).unwrap();
            check_network(&found, &network, wanted, &body(wanted))
        };
        assert_eq!(judged(&dual, &dual), Ok(ExistingNetworkAction::Keep));
        assert_eq!(judged(&plain, &dual), Ok(ExistingNetworkAction::Replace));
    }

    #[test]
    fn userns_remap_is_detected_from_engine_directory() {
        let root = |options: Value, dir: &str| {
            let info = json!({"SecurityOptions": options, "DockerRootDir": dir});
            container_root(&serde_json::from_value(info).unwrap())
        };
        let remapped = root(json!(["name=userns"]), "/var/lib/docker/100000.200000");
        assert_eq!(remapped, RootUserMapping { uid: 100_000, gid: 200_000 });
        assert_eq!(root(json!(["name=seccomp"]), "/srv/1.2"), RootUserMapping::default());
    }

    #[test]
    fn node_reports_generic_resources_of_its_engine() {
        let named = json!({"NamedResourceSpec": {"Kind": "gpu", "Value": "UUID1"}});
        let counted = json!({"DiscreteResourceSpec": {"Kind": "ssd", "Value": 2}});
        let info = json!({"GenericResources": [named, counted]});
        let found = description(serde_json::from_value(info).unwrap()).resources.generic;
        let gpu = GenericResource::Named { kind: "gpu".to_owned(), value: "UUID1".to_owned() };
        let ssd = GenericResource::Discrete { kind: "ssd".to_owned(), value: 2 };
        assert_eq!(found, [gpu, ssd]);
    }
}
