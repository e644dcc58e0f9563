//! The `deploy` section of a service, and the older service-level keys with the same purpose.

use serde_json::{Value, json};
use swarm_domain::container::resources::{
    GenericResource, Limits, Reservations, ResourceRequirements,
};
use swarm_domain::labels::extensions;
use swarm_domain::service::autoscale::Autoscale;
use swarm_domain::service::placement::{Placement, Preference, SpreadOver};
use swarm_domain::service::policy::{RestartCondition, RestartPolicy, UpdatePolicy};
use swarm_domain::service::{EndpointSpec, Mode};
use swarm_domain::text::duration::parse_extended;
use swarm_domain::{Nanos, ServiceSpec};
use swarm_values::{number, placement};

use crate::fields::YamlMappingReader;
use crate::unconverted::compose as unconverted;

/// Writes the service's deployment settings into a spec.
pub(super) fn read(service: &YamlMappingReader<'_>, spec: &mut ServiceSpec) {
    let (replicas, scale) = (service.number("replicas"), service.number("scale"));
    let service_level_replicas = replicas.or(scale);
    let restart = service.parsed("restart", parse_restart);
    let Some(deploy) = service.nested("deploy") else {
        spec.mode = Mode::Replicated { replicas: Some(service_level_replicas.unwrap_or(1)) };
        spec.task_template.restart_policy = restart.flatten();
        spec.task_template.resources = service_level_resources(service);
        return;
    };
    spec.mode = mode(&deploy, service_level_replicas);
    spec.labels = deploy.pairs("labels");
    spec.update_config = deploy.nested("update_config").map(|policy| update_policy(&policy));
    // In `rollback_config`, the failure action `rollback` pauses the rollback, as in Docker.
    spec.rollback_config = deploy.nested("rollback_config").map(|policy| update_policy(&policy));
    let task = &mut spec.task_template;
    task.restart_policy = match deploy.nested("restart_policy") {
        Some(policy) => Some(restart_policy(&policy)),
        None => restart.flatten(),
    };
    task.resources = deploy.nested("resources").map(|it| read_resources(&it));
    if task.resources.is_some() {
        service.report_unconverted(unconverted::REPLACED_RESOURCES);
    } else {
        task.resources = service_level_resources(service);
    }
    task.placement = deploy.nested("placement").map(|it| read_placement(&it));
    let endpoint_mode = deploy.parsed("endpoint_mode", parse_enum_variant);
    spec.endpoint_spec =
        endpoint_mode.map(|mode| EndpointSpec { mode: Some(mode), ..EndpointSpec::default() });
    deploy.reject_unknown();
}

/// Reads the autoscaling policy in `x-autoscale`.
pub(super) fn autoscale(service: &YamlMappingReader<'_>, spec: &ServiceSpec) -> Option<Autoscale> {
    let fields = service.nested(extensions::AUTOSCALE)?;
    let known = Autoscale::up_to(fields.number("max").unwrap_or_default());
    let cooldown = |name, known| fields.parsed(name, parse_extended).unwrap_or(known);
    let mut policy = Autoscale {
        min: fields.number("min").unwrap_or(known.min),
        cpu: fields.parsed("cpu", number::percent),
        memory: fields.parsed("memory", number::percent),
        requests: fields.number("requests"),
        schedules: fields.parsed_list("schedules", str::parse),
        up_cooldown: cooldown("up_cooldown", known.up_cooldown),
        down_cooldown: cooldown("down_cooldown", known.down_cooldown),
        start_period: cooldown("start_period", known.start_period),
        ..known
    };
    if policy.has_no_target() {
        policy.cpu = Some(Autoscale::CPU);
    }
    fields.reject_unknown();
    if let Err(message) = policy.check(spec) {
        service.error(extensions::AUTOSCALE, message);
    }
    Some(policy)
}

fn mode(deploy: &YamlMappingReader<'_>, service_level_replicas: Option<u64>) -> Mode {
    let replicas = deploy.number("replicas").or(service_level_replicas);
    match deploy.text("mode").as_deref() {
        None | Some("" | "replicated") => {
            Mode::Replicated { replicas: Some(replicas.unwrap_or(1)) }
        }
        Some("global") => {
            if replicas.is_some() {
                let message = "replicas can only be used with replicated or replicated-job mode";
                deploy.error("replicas", message);
            }
            Mode::Global {}
        }
        Some(job @ ("replicated-job" | "global-job")) => {
            let mode = match job {
                "global-job" => json!({"GlobalJob": {}}),
                _ => {
                    json!({"ReplicatedJob": {"MaxConcurrent": replicas, "TotalCompletions": replicas}})
                }
            };
            serde_json::from_value(mode).unwrap_or_else(|_| {
                deploy.error("mode", "this release does not support jobs");
                Mode::default()
            })
        }
        Some(other) => {
            let known = "expected replicated, global, replicated-job or global-job";
            deploy.error("mode", format_args!("unknown mode: {other}: {known}"));
            Mode::default()
        }
    }
}

fn parse_enum_variant<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, String> {
    serde_json::from_value(Value::from(text)).map_err(|error| {
        let message = error.to_string();
        format!(
            "{text:?}: {}",
            message.split_once(", ").map_or(message.as_str(), |(_, expected)| expected)
        )
    })
}

/// Parses the Compose service key `restart`: `no`, `always`, `unless-stopped`, `on-failure` or `on-failure:3`. As in the
/// Docker CLI, `no` results in no restart policy, so the tasks are still restarted, which is the swarm's default.
fn parse_restart(text: &str) -> Result<Option<RestartPolicy>, String> {
    let (name, attempts) = text.split_once(':').unwrap_or((text, ""));
    let condition = match name {
        "" | "no" | "false" => return Ok(None),
        "always" | "unless-stopped" => RestartCondition::Any,
        "on-failure" => RestartCondition::OnFailure,
        _ => {
            return Err(format!(
                "invalid restart policy: unknown policy '{name}' (must be one of 'no', 'always', 'on-failure', or 'unless-stopped')"
            ));
        }
    };
    let max_attempts =
        match attempts {
            "" => None,
            _ => Some(attempts.parse().map_err(|_| {
                format!("{text:?}: {attempts:?} is not a valid number of attempts")
            })?),
        };
    Ok(Some(RestartPolicy { condition: Some(condition), max_attempts, ..RestartPolicy::default() }))
}

fn restart_policy(fields: &YamlMappingReader<'_>) -> RestartPolicy {
    let policy = RestartPolicy {
        condition: fields.parsed("condition", parse_enum_variant),
        delay: fields.parsed("delay", number::duration),
        max_attempts: fields.number("max_attempts"),
        window: fields.parsed("window", number::duration),
        ..RestartPolicy::default()
    };
    fields.reject_unknown();
    policy
}

fn update_policy(fields: &YamlMappingReader<'_>) -> UpdatePolicy {
    let duration = |name| fields.parsed(name, number::duration).filter(|it: &Nanos| it.0 > 0);
    let policy = UpdatePolicy {
        parallelism: fields.number("parallelism").unwrap_or(1),
        delay: duration("delay"),
        failure_action: fields.parsed("failure_action", parse_enum_variant),
        monitor: duration("monitor"),
        max_failure_ratio: fields.parsed("max_failure_ratio", number::ratio).unwrap_or_default(),
        order: fields.parsed("order", parse_enum_variant),
        ..UpdatePolicy::default()
    };
    fields.reject_unknown();
    policy
}

fn read_resources(fields: &YamlMappingReader<'_>) -> ResourceRequirements {
    let limits = fields.nested("limits").map(|limits| {
        let read = Limits {
            nano_cpus: limits.parsed("cpus", number::cpus).unwrap_or_default(),
            memory_bytes: limits.parsed("memory", number::bytes).unwrap_or_default(),
            pids: limits.number("pids").unwrap_or_default(),
            ..Limits::default()
        };
        limits.reject_unknown();
        read
    });
    let reservations = fields.nested("reservations").map(|reservations| {
        let read = Reservations {
            nano_cpus: reservations.parsed("cpus", number::cpus).unwrap_or_default(),
            memory_bytes: reservations.parsed("memory", number::bytes).unwrap_or_default(),
            generic: generic_resources(&reservations),
            devices: super::devices::reservations(&reservations),
            ..Reservations::default()
        };
        reservations.reject_unknown();
        read
    });
    fields.reject_unknown();
    ResourceRequirements { limits, reservations, ..ResourceRequirements::default() }
}

fn generic_resources(fields: &YamlMappingReader<'_>) -> Vec<GenericResource> {
    let items = fields.items("generic_resources").into_iter().filter_map(|item| {
        let one = item.nested("discrete_resource_spec");
        item.ignore_unknown();
        let one = one?;
        let (kind, value) = (one.text("kind"), one.text("value"));
        one.ignore_unknown();
        let Some((kind, value)) = kind.zip(value) else {
            item.error("discrete_resource_spec", "set both `kind` and `value`");
            return None;
        };
        placement::generic(&format!("{kind}={value}")).map_err(|it| one.error("value", it)).ok()
    });
    items.collect()
}

fn read_placement(fields: &YamlMappingReader<'_>) -> Placement {
    let preferences = fields.list("preferences").iter().map(|item| {
        let item = YamlMappingReader::new(item, fields.path_of("preferences"), fields.log);
        let spread = item.text("spread").map(|spread_descriptor| SpreadOver { spread_descriptor });
        item.reject_unknown();
        Preference { spread }
    });
    let placement = Placement {
        constraints: fields.texts("constraints"),
        preferences: preferences.collect(),
        max_replicas: fields.number("max_replicas_per_node").unwrap_or_default(),
        ..Placement::default()
    };
    fields.reject_unknown();
    placement
}

/// Reads the resource limits in the service-level keys, such as `mem_limit` and `cpus`.
fn service_level_resources(service: &YamlMappingReader<'_>) -> Option<ResourceRequirements> {
    let limits = Limits {
        nano_cpus: service.parsed("cpus", number::cpus).unwrap_or_default(),
        memory_bytes: service.parsed("mem_limit", number::bytes).unwrap_or_default(),
        pids: service.number("pids_limit").unwrap_or_default(),
        ..Limits::default()
    };
    let memory_bytes = service.parsed("mem_reservation", number::bytes).unwrap_or_default();
    let reservations = Reservations { memory_bytes, ..Reservations::default() };
    let limits = Some(limits).filter(|it| *it != Limits::default());
    let reservations = Some(reservations).filter(|it| *it != Reservations::default());
    (limits.is_some() || reservations.is_some()).then(|| ResourceRequirements {
        limits,
        reservations,
        ..ResourceRequirements::default()
    })
}
