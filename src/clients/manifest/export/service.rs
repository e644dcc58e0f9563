//! Writes a service's spec with the keys of the Compose specification.

use serde_json::{Value, json};
use swarm_domain::container::resources::{GenericResource, ResourceRequirements};
use swarm_domain::container::{ContainerSpec, FileTarget, Healthcheck, Mount, MountKind};
use swarm_domain::labels::extensions;
use swarm_domain::service::autoscale::Autoscale;
use swarm_domain::service::policy::{RestartPolicy, UpdatePolicy};
use swarm_domain::service::{EndpointMode, PortConfig, Protocol, PublishMode};
use swarm_domain::text::units;
use swarm_domain::{Nanos, ServiceSpec};

use super::objects::{ObjectDeclarations, own_labels, without_defaults};
use crate::IMAGE;
use crate::compose::spec_patch::merge;

/// Returns the definition of a service, and declares the objects that it uses.
pub(super) fn write(key: &str, spec: &ServiceSpec, objects: &mut ObjectDeclarations<'_>) -> Value {
    let (task, mut networks) = (&spec.task_template, json!({}));
    for network in &task.networks {
        let aliases: Vec<_> = network.aliases.iter().filter(|it| *it != key).collect();
        let attachment = json!({"aliases": aliases, "driver_opts": network.driver_opts});
        networks[objects.network(&network.target)] = without_defaults(attachment);
    }
    // Auxiliary containers are written as `x-spec`, but their secrets and configs must be declared.
    for container in task.containers() {
        container.secrets.iter().for_each(|it| drop(objects.secret(&it.secret_name)));
        container.configs.iter().for_each(|it| drop(objects.config(&it.config_name)));
    }
    let main = &task.container_spec;
    let secrets = main.secrets.iter().map(|it| {
        let mut reference = reference(&objects.secret(&it.secret_name), it.file.as_ref());
        reference[extensions::ENV] = json!(it.env);
        reference
    });
    let secrets: Vec<_> = secrets.collect();
    let configs =
        main.configs.iter().map(|it| reference(&objects.config(&it.config_name), it.file.as_ref()));
    let configs: Vec<_> = configs.collect();
    let mut service = container(main);
    let more = json!({
        "networks": networks, "secrets": secrets, "configs": configs, "deploy": deploy(spec),
        "volumes": main.mounts.iter().filter_map(|it| mount(it, objects)).collect::<Vec<_>>(),
        "ports": spec.endpoint_spec.iter().flat_map(|it| &it.ports).map(port).collect::<Vec<_>>(),
        "logging": task.log_driver.as_ref().map(|it| json!({"driver": it.name, "options": it.options})),
    });
    merge(&mut service, &more);
    without_defaults(service)
}

fn container(spec: &ContainerSpec) -> Value {
    let host = |line: &String| {
        let (address, names) = line.split_once(' ')?;
        (!names.contains(' ')).then(|| format!("{names}:{address}"))
    };
    let dns = spec.dns_config.clone().unwrap_or_default();
    let ulimits =
        spec.ulimits.iter().map(|it| (&it.name, json!({"soft": it.soft, "hard": it.hard})));
    let devices = spec.devices.iter().map(|it| {
        format!("{}:{}:{}", it.path_on_host, it.path_in_container, it.cgroup_permissions)
    });
    json!({
        "image": spec.image, "entrypoint": spec.command, "command": spec.args, "labels": own_labels(&json!(spec.labels)),
        "environment": spec.env.iter().filter_map(|it| it.split_once('=')).collect::<Value>(),
        "hostname": spec.hostname, "working_dir": spec.dir, "user": spec.user, "group_add": spec.groups, "init": spec.init,
        "tty": spec.tty, "stdin_open": spec.open_stdin, "read_only": spec.read_only, "sysctls": spec.sysctls,
        "stop_signal": spec.stop_signal, "stop_grace_period": duration(spec.stop_grace_period),
        "healthcheck": spec.healthcheck.as_ref().map(healthcheck), "ulimits": ulimits.collect::<Value>(),
        "extra_hosts": spec.hosts.iter().filter_map(host).collect::<Vec<_>>(), "devices": devices.collect::<Vec<_>>(),
        "dns": dns.nameservers, "dns_search": dns.search, "dns_opt": dns.options,
        "cap_add": spec.capability_add, "cap_drop": spec.capability_drop,
        "oom_score_adj": spec.extra.get("OomScoreAdj").filter(|it| **it != 0),
    })
}

fn healthcheck(check: &Healthcheck) -> Value {
    json!({
        "test": check.test, "retries": check.retries, "interval": duration(check.interval), "timeout": duration(check.timeout),
        "start_period": duration(check.start_period), "start_interval": duration(check.start_interval),
    })
}

fn deploy(spec: &ServiceSpec) -> Value {
    let (task, mut labels) = (&spec.task_template, spec.labels.clone());
    labels.retain(|name, value| name != IMAGE || *value != task.container_spec.image);
    let placement = task.placement.clone().unwrap_or_default();
    let spread = placement
        .preferences
        .iter()
        .flat_map(|it| &it.spread)
        .map(|it| json!({"spread": it.spread_descriptor}));
    let restart = |it: &RestartPolicy| json!({"condition": it.condition, "delay": duration(it.delay), "max_attempts": it.max_attempts.and_then(non_zero), "window": duration(it.window)});
    let update = |it: &UpdatePolicy| {
        json!({
            "parallelism": it.parallelism, "delay": duration(it.delay), "monitor": duration(it.monitor), "order": it.order,
            "failure_action": it.failure_action, "max_failure_ratio": non_zero(it.max_failure_ratio),
        })
    };
    json!({
        "mode": spec.replicas().is_none().then(|| spec.mode.as_str()), "replicas": spec.mode.slots(), "labels": own_labels(&json!(labels)),
        "endpoint_mode": (spec.endpoint_mode() == EndpointMode::Dnsrr).then_some(EndpointMode::Dnsrr),
        "update_config": spec.update_config.as_ref().map(update), "rollback_config": spec.rollback_config.as_ref().map(update),
        "restart_policy": task.restart_policy.as_ref().map(restart), "resources": task.resources.as_ref().map(resources),
        "placement": {
            "constraints": placement.constraints, "preferences": spread.collect::<Vec<_>>(),
            "max_replicas_per_node": non_zero(placement.max_replicas),
        },
    })
}

fn resources(of: &ResourceRequirements) -> Value {
    let (limits, reserved) =
        (of.limits.clone().unwrap_or_default(), of.reservations.clone().unwrap_or_default());
    let cpus = |nano| non_zero(nano).map(units::cpus);
    let generic = reserved.generic.iter().filter_map(|it| match it {
        GenericResource::Discrete { kind, value } => {
            Some(json!({"discrete_resource_spec": {"kind": kind, "value": value}}))
        }
        GenericResource::Named { .. } => None,
    });
    json!({
        "limits": {"cpus": cpus(limits.nano_cpus), "memory": size(limits.memory_bytes), "pids": non_zero(limits.pids)},
        "reservations": {"cpus": cpus(reserved.nano_cpus), "memory": size(reserved.memory_bytes), "generic_resources": generic.collect::<Vec<_>>()},
    })
}

pub(super) fn autoscale(policy: &Autoscale) -> Value {
    json!({
        "min": policy.min, "max": policy.max, "cpu": policy.cpu, "memory": policy.memory, "requests": policy.requests,
        "up_cooldown": duration(Some(policy.up_cooldown)), "down_cooldown": duration(Some(policy.down_cooldown)),
        "start_period": duration(Some(policy.start_period)),
        "schedules": policy.schedules.iter().map(ToString::to_string).collect::<Vec<_>>(),
    })
}

/// Returns an item of `volumes`; `None` for the kinds of mounts that are left to `x-spec`.
fn mount(mount: &Mount, objects: &mut ObjectDeclarations<'_>) -> Option<Value> {
    let source = match mount.kind {
        MountKind::Volume if !mount.source.is_empty() => objects.volume(mount),
        MountKind::Volume | MountKind::Bind | MountKind::Tmpfs => mount.source.clone(),
        MountKind::Npipe | MountKind::Cluster => return None,
    };
    let options = json!(mount.extra);
    let (bind, volume, tmpfs) =
        (&options["BindOptions"], &options["VolumeOptions"], &options["TmpfsOptions"]);
    Some(json!({
        "type": mount.kind, "source": source, "target": mount.target, "read_only": mount.read_only,
        "bind": {"propagation": bind["Propagation"], "create_host_path": bind["CreateMountpoint"]},
        "volume": {"nocopy": volume["NoCopy"], "subpath": volume["Subpath"]},
        "tmpfs": {"size": tmpfs["SizeBytes"], "mode": tmpfs["Mode"]},
    }))
}

fn port(port: &PortConfig) -> Value {
    json!({
        "target": port.target_port, "published": non_zero(port.published_port), "host_ip": port.host_ip, "name": port.name,
        "protocol": (port.protocol != Protocol::Tcp).then_some(port.protocol),
        "mode": (port.publish_mode == PublishMode::Host).then_some(port.publish_mode),
    })
}

fn reference(key: &str, file: Option<&FileTarget>) -> Value {
    let Some(FileTarget { name, uid, gid, mode }) = file else { return json!({"source": key}) };
    json!({
        "source": key, "target": (name != key).then_some(name), "mode": (*mode != 0o444).then_some(mode),
        "uid": (uid != "0").then_some(uid), "gid": (gid != "0").then_some(gid),
    })
}

fn non_zero<T: Default + PartialEq>(number: T) -> Option<T> {
    (number != T::default()).then_some(number)
}

fn duration(time: Option<Nanos>) -> Option<String> {
    time.map(|it| units::go_duration(it.0))
}

fn size(bytes: i64) -> Option<String> {
    const MEBIBYTE: i64 = 1 << 20;
    let bytes = non_zero(bytes)?;
    Some(if bytes % MEBIBYTE == 0 { format!("{}M", bytes / MEBIBYTE) } else { bytes.to_string() })
}
