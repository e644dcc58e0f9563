//! The requests and limits of a container: CPU, memory, and devices such as `nvidia.com/gpu`.

use std::collections::BTreeMap;

use swarm_domain::container::device_request::{DeviceKind, DeviceRequest};
use swarm_domain::container::resources::{Limits, Reservations, ResourceRequirements};
use swarm_domain::validate::{MEMORY_MIN, NANO_CPUS_MIN};

use super::pod::PodContext;
use super::{quantity, unused_fields};
use crate::fields::YamlMappingReader;
use crate::tree::YamlNode;
use crate::unconverted::kubernetes as unconverted;

/// Reads `resources`. A limit without a request also serves as the reservation.
pub(super) fn read(container: &YamlMappingReader<'_>) -> Option<ResourceRequirements> {
    let fields = container.nested("resources")?;
    let amounts = |member| {
        let Some(inner) = fields.nested(member) else { return (0, 0) };
        let cpus = inner.parsed("cpu", quantity::cpus).unwrap_or_default();
        let memory = inner.parsed("memory", quantity::bytes).unwrap_or_default();
        inner.report_unconverted(unconverted::RESOURCE_AMOUNTS);
        for (name, position, _) in inner.unknown() {
            if device_kind(name).is_some() {
                continue;
            }
            if name.contains('/') || name.starts_with("hugepages-") {
                inner.log.ignored(position, name);
            } else {
                inner
                    .log
                    .error(position, format!("{name}: unknown resource: expected cpu or memory"));
            }
        }
        // Raise amounts below the engine's minimum, which are mistakes or nominal values.
        let at_least = |value, least| if value == 0 { 0 } else { i64::max(value, least) };
        (at_least(cpus, NANO_CPUS_MIN), at_least(memory, MEMORY_MIN))
    };
    let (limit, request) = (amounts("limits"), amounts("requests"));
    fields.report_unconverted(unconverted::RESOURCES);
    unused_fields::reject_unknown(&fields);
    let or = |value, other| if value == 0 { other } else { value };
    let limits = Limits { nano_cpus: limit.0, memory_bytes: limit.1, ..Limits::default() };
    let reservations = Reservations {
        nano_cpus: or(request.0, limit.0),
        memory_bytes: or(request.1, limit.1),
        devices: devices(&fields),
        ..Reservations::default()
    };
    Some(ResourceRequirements {
        limits: (limits != Limits::default()).then_some(limits),
        reservations: (reservations != Reservations::default()).then_some(reservations),
        ..ResourceRequirements::default()
    })
}

/// Returns the kind of CDI device that the name of an extended resource stands for; `None` for other resources.
fn device_kind(name: &str) -> Option<DeviceKind> {
    let (domain, _) = name.split_once('/')?;
    name.parse().ok().filter(|_| !domain.ends_with("kubernetes.io"))
}

/// Reads the extended resources of a container as requests for CDI devices. As in Kubernetes, a request must equal its limit.
fn devices(resources: &YamlMappingReader<'_>) -> Vec<DeviceRequest> {
    let mut found = BTreeMap::new();
    for section in ["limits", "requests"] {
        let amounts = resources.get(section).and_then(YamlNode::map);
        for (name, entry) in amounts.into_iter().flatten() {
            let Some(kind) = device_kind(name) else { continue };
            let path = format!("{}.{name}", resources.path_of(section));
            let fail = |message: &str| resources.log.error(entry.key, format!("{path}: {message}"));
            let count = entry.node.text().filter(|text| text.parse::<u64>().is_ok());
            match count.map(|count| DeviceRequest::counted(kind, count)) {
                None => fail("must be a whole number of devices"),
                Some(Err(message)) => fail(&message),
                Some(Ok(request)) => {
                    if *found.entry(name).or_insert_with(|| request.clone()) != request {
                        fail("must equal the limit, because devices are not shared");
                    }
                }
            }
        }
    }
    found.into_values().flatten().collect()
}

pub(super) enum ResourceFieldValue {
    /// The `resourceFieldRef` resolves to a fixed amount from the manifest, in units of the reference's `divisor`.
    Number(i64),
    /// The `resourceFieldRef` refers to a limit that is not set, so it resolves to a template that expands to the
    /// capacity of the task's node.
    Template(String),
}

/// Resolves a `resourceFieldRef`. As in Kubernetes, a missing request is the limit or else 0, and a missing limit is the
/// capacity of the node.
pub(super) fn resolve_field_ref(
    source: &YamlMappingReader<'_>,
    container: &YamlMappingReader<'_>,
    pod: &PodContext<'_>,
) -> Option<ResourceFieldValue> {
    let resource = source.text("resource").unwrap_or_default();
    let (member, name) = resource.split_once('.').unwrap_or_default();
    let read = if name == "cpu" { quantity::cpus } else { quantity::bytes };
    let unit =
        source.parsed("divisor", read).filter(|unit| *unit > 0).or_else(|| read("1").ok())?;
    let container_name = source.text("containerName").filter(|name| !name.is_empty());
    unused_fields::reject_unknown(source);
    if !matches!(name, "cpu" | "memory" | "ephemeral-storage") && !name.starts_with("hugepages-") {
        source.error(
            "resource",
            format_args!("{resource:?} is not a resource such as limits.cpu or requests.memory"),
        );
        return None;
    }
    let resources = match container_name {
        None => container.get("resources"),
        Some(wanted) => {
            let is_wanted =
                |it: &&&YamlNode| it.get("name").and_then(YamlNode::text) == Some(&wanted);
            let Some(other) = pod.containers.iter().find(is_wanted) else {
                source.error("containerName", format_args!("the pod has no container {wanted:?}"));
                return None;
            };
            other.get("resources")
        }
    };
    let amount = |member| read(resources?.get(member)?.get(name)?.text()?).ok();
    let in_units =
        |amount: i64| ResourceFieldValue::Number(amount / unit + i64::from(amount % unit > 0));
    let of_node = |field| {
        ResourceFieldValue::Template(format!("{{{{divCeil .Node.Resources.{field} {unit}}}}}"))
    };
    match (member, amount("limits").filter(|limit| *limit > 0), name) {
        ("requests", limit, _) => Some(in_units(amount("requests").or(limit).unwrap_or_default())),
        ("limits", Some(limit), _) => Some(in_units(limit)),
        ("limits", None, "cpu") => Some(of_node("NanoCPUs")),
        ("limits", None, "memory") => Some(of_node("MemoryBytes")),
        _ => {
            source.error(
                "resource",
                format_args!("the container has no {resource}: add it to its `resources`"),
            );
            None
        }
    }
}
