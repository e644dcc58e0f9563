//! Translates a task and its spec into the engine's request to create the container. Pure.
//!
//! No other module translates a `ContainerSpec` into a container. This one does no I/O: the files
//! of secrets, configs and `resolv.conf` are in the plan's directory already.

mod cluster_volumes;
mod devices;
pub mod group;
pub(super) mod hosts_file;
mod image_mounts;
mod sources;
mod subpaths;
mod variables;

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use bollard::models::{
    ContainerCreateBody, EndpointIpamConfig, EndpointSettings, HealthConfig, HostConfig,
    HostConfigLogConfig, Mount, MountBindOptions, MountTmpfsOptions, MountType, MountVolumeOptions,
    NetworkingConfig, PortBinding, ResourcesUlimits,
};
use serde::de::DeserializeOwned;
use swarm_domain::access::swarm_api::{SOCKET, is_socket, socket};
use swarm_domain::cluster_image::reference::engine_image_name;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::container::security::seccomp_profile;
use swarm_domain::container::{
    self, ContainerSpec, FileTarget, Healthcheck, MountKind, SecretReference,
};
use swarm_domain::labels::DEVICES;
use swarm_domain::network::mac_text;
use swarm_domain::task::{LABEL_SERVICE_NAME, attachment};
use swarm_domain::{Extra, Nanos, Task, TaskId};

use super::template::{expand, expand_confidential};
use super::{ContainerCreationInput, DesiredBridgeNetwork, Error};
pub(super) use cluster_volumes::writable_cluster_volumes;
pub use cluster_volumes::{csi_directory, csi_target_path};
pub(super) use devices::devices_of_label;
pub use image_mounts::{ImageMount, image_mounts};
pub use sources::{
    BindSource, HostPathMount, bind_sources, host_path_mounts, named_volumes, writable_mounts,
};
pub(super) use subpaths::pause_container_mounts;
pub use subpaths::{SubpathMount, subpath_directory, subpath_mounts};

pub use swarm_domain::task::{LABEL_NODE, LABEL_TASK};
/// The label that marks a container as a task's; its value is always empty.
const LABEL_MARK: &str = "com.docker.swarm.task";
const LABEL_TASK_NAME: &str = "com.docker.swarm.task.name";
const LABEL_SERVICE: &str = "com.docker.swarm.service.id";

/// The sysctl for reverse-path filtering, which drops packets whose source has its route through
/// another interface.
const RP_FILTER: &str = "net.ipv4.conf.all.rp_filter";
/// The sysctl with which TCP tries smaller packets when large ones vanish (RFC 4821).
const MTU_PROBING: &str = "net.ipv4.tcp_mtu_probing";

const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The engine's own networks that a service may name in its spec.
const ENGINE_NETWORKS: [&str; 3] = ["host", "none", "bridge"];

pub fn container_name(plan: &ContainerCreationInput) -> String {
    group::name(plan, &plan.part)
}

/// The engine's network that the spec names (`host`, `none`, `bridge`), if it names one.
pub fn engine_network(spec: &swarm_domain::ServiceSpec) -> Option<&'static str> {
    let wanted = &spec.task_template.networks;
    ENGINE_NETWORKS.into_iter().find(|name| wanted.iter().any(|network| network.target == *name))
}

/// The IP address at which this node reaches a task: its first cluster network address, or localhost with host
/// networking. `None` if neither applies.
pub fn address(task: &Task, spec: &swarm_domain::ServiceSpec) -> Option<IpAddr> {
    match engine_network(spec) {
        Some("host") => Some(Ipv4Addr::LOCALHOST.into()),
        Some(_) => None,
        None => task.addresses.first().map(|it| it.addr),
    }
}

/// Builds the body of the Docker Engine request that creates one of a task's containers. Fails with [`Error::Permanent`] if a
/// template or an option is invalid.
pub fn create_body(plan: &ContainerCreationInput) -> Result<ContainerCreateBody, Error> {
    let spec = &plan.spec.task_template.container_spec;
    let text = |text: &str| expand(text, plan).map_err(|error| permanent(&error));
    let variable = |line: &String| {
        let name = line.split('=').next().unwrap_or_default();
        expand_confidential(name, line, plan).map_err(|error| permanent(&error))
    };
    let mut env = spec.env.iter().map(variable).collect::<Result<Vec<_>, _>>()?;
    env.extend(variables::of_secrets(plan)?);
    env.extend(devices::generic_resource_variables(plan));
    let hostname = text(&spec.hostname)?;
    let grace = plan.spec.stop_grace().duration().as_secs();
    let ports = if shares_host(plan) { Vec::new() } else { exposed_ports(plan) };
    let mut body = ContainerCreateBody {
        hostname: non_empty(&hostname),
        user: non_empty(&spec.user),
        exposed_ports: some(ports),
        tty: spec.tty.then_some(true),
        open_stdin: spec.open_stdin.then_some(true),
        stdin_once: (spec.open_stdin && plan.spec.is_one_off()).then_some(true),
        env: some(env),
        cmd: some(spec.args.clone()),
        entrypoint: some(spec.command.clone()),
        healthcheck: spec.healthcheck.as_ref().map(health),
        image: Some(engine_image_name(&spec.image)),
        working_dir: non_empty(&spec.dir),
        labels: Some(labels(plan).into_iter().collect()),
        stop_signal: non_empty(&spec.stop_signal),
        stop_timeout: i64::try_from(grace).ok(),
        host_config: Some(host_config(plan)?),
        networking_config: networking(plan),
        ..ContainerCreateBody::default()
    };
    group::share_namespaces(plan, &mut body);
    Ok(body)
}

fn permanent(error: &dyn std::fmt::Display) -> Error {
    Error::Permanent(error.to_string())
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

fn some<T>(list: Vec<T>) -> Option<Vec<T>> {
    (!list.is_empty()).then_some(list)
}

fn shares_host(plan: &ContainerCreationInput) -> bool {
    matches!(engine_network(&plan.spec), Some("host" | "none"))
}

fn labels(plan: &ContainerCreationInput) -> Vec<(String, String)> {
    let own = [
        (LABEL_MARK, String::new()),
        (LABEL_TASK, plan.task.id.to_string()),
        (LABEL_TASK_NAME, plan.task.name(&plan.spec.name)),
        (LABEL_NODE, plan.node.id.to_string()),
        (LABEL_SERVICE, plan.task.service.to_string()),
        (LABEL_SERVICE_NAME, plan.spec.name.clone()),
    ];
    let user = &plan.spec.task_template.container_spec.labels;
    let user = user.iter().map(|(key, value)| (key.clone(), value.clone()));
    let user = user.filter(|(key, _)| key != group::LABEL && key != DEVICES);
    let part = (!plan.part.is_empty()).then(|| (group::LABEL, plan.part.clone()));
    let own = own.into_iter().chain(part).chain(variables::label(plan)).chain(devices::label(plan));
    user.chain(own.map(|(key, value)| (key.to_owned(), value))).collect()
}

fn exposed_ports(plan: &ContainerCreationInput) -> Vec<String> {
    plan.spec
        .host_ports()
        .map(|port| format!("{}/{}", port.target_port, port.protocol.as_str()))
        .collect()
}

fn nanos(value: Option<Nanos>) -> Option<i64> {
    value.and_then(|nanos| i64::try_from(nanos.0).ok())
}

fn health(check: &Healthcheck) -> HealthConfig {
    HealthConfig {
        test: some(check.test.clone()),
        interval: nanos(check.interval),
        timeout: nanos(check.timeout),
        retries: check.retries,
        start_period: nanos(check.start_period),
        start_interval: nanos(check.start_interval),
    }
}

fn host_config(plan: &ContainerCreationInput) -> Result<HostConfig, Error> {
    let template = &plan.spec.task_template;
    let spec = &template.container_spec;
    let limits = template.resources.as_ref().and_then(|all| all.limits.as_ref());
    let positive = |value: i64| (value > 0).then_some(value);
    let dns = dns(plan);
    let driver = template.log_driver.as_ref();
    let sysctls = sysctls(plan);
    let extra = |name| template.resources.as_ref().and_then(|all| all.extra.get(name)?.as_i64());
    // Reservations only matter for placement, and the engine would refuse some of them.
    Ok(HostConfig {
        memory: limits.and_then(|limits| positive(limits.memory_bytes)),
        memory_swap: swap(extra("SwapBytes"), limits.map_or(0, |limits| limits.memory_bytes)),
        memory_swappiness: extra("MemorySwappiness"),
        nano_cpus: limits.and_then(|limits| positive(limits.nano_cpus)),
        pids_limit: limits.and_then(|limits| positive(limits.pids)),
        init: spec.init,
        ulimits: some(spec.ulimits.iter().map(ulimit).collect()),
        devices: some(spec.devices.iter().map(devices::mapping).collect()),
        device_requests: devices::cdi_requests(plan),
        log_config: driver.map(|driver| HostConfigLogConfig {
            typ: non_empty(&driver.name),
            config: Some(driver.options.clone().into_iter().collect()),
        }),
        network_mode: Some(network_mode(plan)),
        port_bindings: (!shares_host(plan)).then(|| port_bindings(plan)).flatten(),
        mounts: some(mounts(plan)?),
        cap_add: some(spec.capability_add.clone()),
        cap_drop: some(spec.capability_drop.clone()),
        dns: some(dns.nameservers),
        dns_options: some(dns.options),
        dns_search: some(dns.search),
        extra_hosts: some(hosts_file::extra_hosts(spec)),
        group_add: some(spec.groups.clone()),
        oom_score_adj: spec.extra.get("OomScoreAdj").and_then(serde_json::Value::as_i64),
        readonly_rootfs: spec.read_only.then_some(true),
        security_opt: some(security(spec)?),
        sysctls: (!sysctls.is_empty()).then(|| sysctls.into_iter().collect()),
        ..HostConfig::default()
    })
}

/// Returns a container's settings for the engine's embedded DNS server (127.0.0.11), which many programs are configured
/// to query. In cluster networks, that server forwards unknown names to this node's DNS server, and those that it refuses to
/// the user's. A resolver option is set explicitly, because otherwise the container inherits the host's options, and with the
/// host's `ndots` the engine would not forward names without a dot.
fn dns(plan: &ContainerCreationInput) -> container::DnsConfig {
    let spec = &plan.spec.task_template.container_spec;
    let upstream = spec.upstream_name_servers().cloned();
    plan.networks.first().map_or_else(
        || spec.dns_config.clone().unwrap_or_default(),
        |network| container::DnsConfig {
            nameservers: [network.gateway.to_string()].into_iter().chain(upstream).collect(),
            options: vec!["timeout:2".to_owned()],
            ..container::DnsConfig::default()
        },
    )
}

/// Returns the container's sysctls. A container in several networks gets loose reverse-path filtering (value 2), because
/// it may receive a request through one network and have its route back through another, and strict filtering would drop
/// that request.
///
/// The path between two nodes may silently drop the tunnel's large packets, so MTU probing is enabled.
fn sysctls(plan: &ContainerCreationInput) -> std::collections::BTreeMap<String, String> {
    let several = (plan.networks.len() > 1).then(|| (RP_FILTER.to_owned(), "2".to_owned()));
    let probing = (!plan.networks.is_empty()).then(|| (MTU_PROBING.to_owned(), "1".to_owned()));
    let wanted = plan.spec.task_template.container_spec.sysctls.clone();
    several.into_iter().chain(probing).chain(wanted).collect_map()
}

/// Converts the spec's swap limit to the engine's, which covers memory and swap together; -1 means no limit.
fn swap(swap: Option<i64>, memory: i64) -> Option<i64> {
    swap.map(|swap| if swap < 0 { -1 } else { memory.saturating_add(swap) })
}

fn ulimit(limit: &container::Ulimit) -> ResourcesUlimits {
    ResourcesUlimits {
        name: Some(limit.name.clone()),
        soft: Some(limit.soft),
        hard: Some(limit.hard),
    }
}

/// The engine's security options for the spec's `Privileges`.
fn security(spec: &ContainerSpec) -> Result<Vec<String>, Error> {
    let Some(privileges) = spec.extra.get("Privileges") else { return Ok(Vec::new()) };
    let mode = |name: &str| privileges.get(name)?.get("Mode")?.as_str();
    let mut options = Vec::new();
    if privileges.get("NoNewPrivileges").and_then(serde_json::Value::as_bool) == Some(true) {
        options.push("no-new-privileges:true".to_owned());
    }
    if mode("AppArmor") == Some("disabled") {
        options.push("apparmor=unconfined".to_owned());
    }
    if mode("Seccomp") == Some("unconfined") {
        options.push("seccomp=unconfined".to_owned());
    }
    let profile = seccomp_profile(spec).map_err(Error::Permanent)?;
    options.extend(profile.map(|profile| format!("seccomp={profile}")));
    if let Some(context) = privileges.get("SELinuxContext").filter(|context| context.is_object()) {
        if context.get("Disable").and_then(serde_json::Value::as_bool) == Some(true) {
            options.push("label=disable".to_owned());
        }
        for (key, word) in
            [("User", "user"), ("Role", "role"), ("Type", "type"), ("Level", "level")]
        {
            if let Some(value) = context.get(key).and_then(serde_json::Value::as_str)
                && !value.is_empty()
            {
                options.push(format!("label={word}:{value}"));
            }
        }
    }
    Ok(options)
}

fn network_mode(plan: &ContainerCreationInput) -> String {
    match (engine_network(&plan.spec), plan.networks.first()) {
        (Some(name), _) => name.to_owned(),
        (None, Some(network)) => network.name.clone(),
        (None, None) => "none".to_owned(),
    }
}

fn networking(plan: &ContainerCreationInput) -> Option<NetworkingConfig> {
    let network = plan.networks.first()?;
    let first = (network.name.clone(), endpoint(&plan.task, network));
    Some(NetworkingConfig { endpoints_config: Some(std::iter::once(first).collect()) })
}

/// The engine's settings of a task in a network: its address and its MAC address.
pub(super) fn endpoint(task: &Task, network: &DesiredBridgeNetwork) -> EndpointSettings {
    let addr = task.addresses.iter().map(|address| address.addr).find(|addr| match addr {
        std::net::IpAddr::V4(addr) => network.subnet.offset(*addr).is_some(),
        std::net::IpAddr::V6(_) => false,
    });
    let mac = addr.map(mac_text);
    EndpointSettings {
        ipam_config: addr.map(|addr| EndpointIpamConfig {
            ipv4_address: Some(addr.to_string()),
            ipv6_address: match addr {
                std::net::IpAddr::V4(addr) => {
                    network.dual.and_then(|net| net.ipv6_of(addr)).map(|addr| addr.to_string())
                }
                std::net::IpAddr::V6(_) => None,
            },
            ..EndpointIpamConfig::default()
        }),
        mac_address: mac,
        ..EndpointSettings::default()
    }
}

fn port_bindings(plan: &ContainerCreationInput) -> Option<bollard::models::PortMap> {
    let mut all = std::collections::BTreeMap::<String, Vec<PortBinding>>::new();
    for port in plan.spec.host_ports() {
        let key = format!("{}/{}", port.target_port, port.protocol.as_str());
        let host_port =
            if port.published_port == 0 { String::new() } else { port.published_port.to_string() };
        let host_ip = port.host_ip.map(|addr| addr.to_string());
        let binding = PortBinding { host_ip, host_port: Some(host_port) };
        all.entry(key).or_default().push(binding);
    }
    let all = all.into_iter().map(|(key, bindings)| (key, Some(bindings)));
    (all.len() > 0).then(|| all.collect())
}

/// The host path of the API socket that a task gets in place of the engine's: that of its role, or else of its node.
pub fn api_socket(plan: &ContainerCreationInput) -> Option<PathBuf> {
    let of_role = plan.spec.api_role().map(|role| socket(run_directory(plan), role));
    of_role.or_else(|| plan.node_socket.clone())
}

fn mounts(plan: &ContainerCreationInput) -> Result<Vec<Mount>, Error> {
    let spec = &plan.spec.task_template.container_spec;
    let mut mounts = subpaths::engine_mounts(plan)?;
    // The engine refuses two mounts at one path.
    let targets = mounts.iter().filter_map(|it| it.target.clone());
    let has_own_resolver =
        targets.chain(spec.file_paths()).any(|it| Path::new(&it) == Path::new(RESOLV_CONF));
    if !plan.networks.is_empty() && !has_own_resolver {
        mounts.push(file_mount(&plan.files_dir.join("resolv.conf"), RESOLV_CONF.to_owned()));
    }
    let is_default_path_free = !spec.mounts.iter().any(|it| is_socket(&it.target));
    if plan.part.is_empty() && plan.spec.api_role().is_some() && is_default_path_free {
        mounts.extend(api_socket(plan).map(|path| file_mount(&path, SOCKET.to_owned())));
    }
    for (secret, name) in secret_files(spec) {
        let target = target_path(secret.file.as_ref(), "/run/secrets/", &secret.secret_name)?;
        mounts.push(file_mount(&plan.files_dir.join("secrets").join(name), target));
    }
    let names = file_names(spec.configs.iter().map(|it| it.config_id.to_string()));
    for (config, name) in spec.configs.iter().zip(names) {
        let target = target_path(config.file.as_ref(), "/", &config.config_name)?;
        mounts.push(file_mount(&plan.files_dir.join("configs").join(name), target));
    }
    hosts_file::add_mount(plan, &mut mounts);
    Ok(mounts)
}

/// The secrets that a container gets as files, each with its file's name.
pub fn secret_files(spec: &ContainerSpec) -> impl Iterator<Item = (&SecretReference, String)> {
    let as_file = || spec.secrets.iter().filter(|it| it.env.is_none());
    as_file().zip(file_names(as_file().map(|it| it.secret_id.to_string())))
}

/// Returns the file names for a task's references to secrets or configs, in order. Each reference needs a file of its
/// own, because the reference sets the file's owner and mode. The file name is the ID of the secret or config; further
/// references to the same ID get a numeric suffix.
pub fn file_names(ids: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = std::collections::BTreeMap::<String, usize>::new();
    ids.map(|id| {
        let earlier = seen.entry(id.clone()).or_default();
        *earlier += 1;
        if *earlier == 1 { id } else { format!("{id}.{earlier}") }
    })
    .collect()
}

/// The path of a secret or config in the container: an absolute path is kept, a name is put below
/// the usual directory. The managers have checked the path, but the node does not rely on that.
fn target_path(file: Option<&FileTarget>, below: &str, fallback: &str) -> Result<String, Error> {
    let name = file.map(|file| file.name.as_str()).filter(|name| !name.is_empty());
    let name = name.unwrap_or(fallback);
    let path = if name.starts_with('/') { name.to_owned() } else { format!("{below}{name}") };
    let climbs = path.split('/').any(|part| part == "..");
    if climbs || path.chars().any(char::is_control) {
        let text = format!("invalid target of a secret or config: {name:?}");
        return Err(Error::Permanent(text));
    }
    Ok(path)
}

fn file_mount(source: &Path, target: String) -> Mount {
    Mount {
        target: Some(target),
        source: Some(source.display().to_string()),
        typ: Some(MountType::BIND),
        read_only: Some(true),
        ..Mount::default()
    }
}

fn user_mount(mount: &container::Mount, plan: &ContainerCreationInput) -> Result<Mount, Error> {
    let text = |text: &str| expand(text, plan).map_err(|error| permanent(&error));
    let kind = match mount.kind {
        MountKind::Bind => MountType::BIND,
        MountKind::Volume => MountType::VOLUME,
        MountKind::Tmpfs => MountType::TMPFS,
        MountKind::Npipe => MountType::NPIPE,
        MountKind::Cluster => MountType::CLUSTER,
    };
    let mut volume = options::<MountVolumeOptions>(&mount.extra, "VolumeOptions")?;
    if let Some(volume) = &mut volume {
        if let Some(labels) = &mut volume.labels {
            for value in labels.values_mut() {
                *value = text(value)?;
            }
        }
        let driver = volume.driver_config.as_mut().and_then(|driver| driver.options.as_mut());
        for (name, value) in driver.into_iter().flatten() {
            *value = expand_confidential(name, value, plan).map_err(|error| permanent(&error))?;
        }
    }
    let source = text(&mount.source)?;
    Ok(Mount {
        target: Some(text(&mount.target)?),
        source: non_empty(&source),
        typ: Some(kind),
        read_only: mount.read_only.then_some(true),
        bind_options: options::<MountBindOptions>(&mount.extra, "BindOptions")?,
        volume_options: volume,
        tmpfs_options: options::<MountTmpfsOptions>(&mount.extra, "TmpfsOptions")?,
        ..Mount::default()
    })
}

fn options<T: DeserializeOwned>(extra: &Extra, name: &str) -> Result<Option<T>, Error> {
    match extra.get(name) {
        None | Some(serde_json::Value::Null) => Ok(None),
        Some(value) => serde_json::from_value(value.clone())
            .map(Some)
            .map_err(|error| Error::Permanent(format!("invalid mount {name}: {error}"))),
    }
}

/// The task that a container or an event belongs to, by its labels: a service's task, or the network attachment task of a
/// standalone container.
pub(super) fn task_of<'a>(
    mut labels: impl Iterator<Item = (&'a String, &'a String)>,
) -> Option<TaskId> {
    let task = labels.find(|(key, _)| [LABEL_TASK, attachment::LABEL].contains(&key.as_str()));
    task.and_then(|(_, value)| value.parse().ok())
}

#[cfg(any(test, feature = "test-util"))]
pub(super) mod fixtures;
pub(crate) fn run_directory(plan: &ContainerCreationInput) -> &Path {
    // The files of the main container are in `RUN/tasks/TASK`, and those of other containers one level below.
    let depth = if plan.part.is_empty() { 2 } else { 3 };
    plan.files_dir.ancestors().nth(depth).unwrap_or(&plan.files_dir)
}

#[cfg(test)]
mod tests;
