//! What the templates in a task's spec can read and call, such as `{{.Task.Slot}}`.

use std::net::Ipv4Addr;

use serde_json::{Value, json};
use swarm_template::{ELSE, MissingFieldBehavior, Template, TemplateError, TemplateErrorKind};

use super::Slot;
use crate::container::resources::Resources;
use crate::node::Platform;
use crate::{Node, NodeId, ServiceSpec, Task};

/// The attributes of a task's node that templates can read.
#[derive(Clone, Copy, Debug)]
pub struct TemplateNode<'a> {
    pub id: NodeId,
    /// The node's host name.
    pub hostname: &'a str,
    pub platform: &'a Platform,
    /// The node's CPUs and memory.
    pub resources: &'a Resources,
    /// The address at which the task reaches its node.
    pub gateway: Option<Ipv4Addr>,
}

/// Returns the host name that a spec gives to a task on a node; `None` if it gives none, or its template is invalid.
pub fn hostname(task: &Task, spec: &ServiceSpec, node: &Node) -> Option<String> {
    let text = &spec.task_template.container_spec.hostname;
    if !text.contains("{{") {
        return Some(text.clone()).filter(|it| !it.is_empty());
    }
    let described = node.description.as_ref()?;
    let node = TemplateNode {
        id: node.id,
        hostname: &described.hostname,
        platform: &described.platform,
        resources: &described.resources,
        gateway: None,
    };
    let values = template_values(task, spec, node);
    Template::parse(text).ok()?.render_with(&values, MissingFieldBehavior::Refused, &function).ok()
}

/// Evaluates the template functions that are specific to Docker's service specs: those that the CLI's `--format`
/// templates lack or define differently.
pub fn function(name: &str, arguments: &[Value]) -> Option<Result<Value, TemplateError>> {
    match (name, arguments) {
        ("join", [Value::String(between), parts @ ..]) => {
            let parts: Option<Vec<_>> = parts.iter().map(Value::as_str).collect();
            let wrong = || {
                TemplateErrorKind::WrongType
                    .because("join takes only strings, the first of which is the separator")
            };
            Some(parts.map(|parts| parts.join(between).into()).ok_or_else(wrong))
        }
        ("divCeil", arguments) => {
            let numbers: Option<Vec<u64>> = arguments.iter().map(Value::as_u64).collect();
            Some(match numbers.as_deref() {
                Some(&[amount, divisor]) if divisor > 0 => Ok(amount.div_ceil(divisor).into()),
                _ => Err(TemplateErrorKind::WrongArguments
                    .because("wrong arguments of divCeil: expected two positive integers")),
            })
        }
        // Labels are the only map in the template context.
        ("index", [Value::Object(members), ..]) if !members.contains_key(ELSE) => {
            Some(Err(TemplateErrorKind::WrongType.because("only .Service.Labels can be indexed")))
        }
        _ => None,
    }
}

pub fn template_values(task: &Task, spec: &ServiceSpec, node: TemplateNode<'_>) -> Value {
    let mut labels = json!(spec.labels);
    labels[ELSE] = "".into();
    // A one-off task has the environment of the replica that it copies.
    let template = spec.one_off_template();
    let (name, slot) =
        template.as_ref().map_or((&spec.name, task.slot), |it| (&it.service, it.slot));
    // Kubernetes counts from 0.
    let ordinal = match slot {
        Slot::Number(number) => number.saturating_sub(1),
        Slot::Node(_) => 0,
    };
    let address = task.addresses.first().map(|it| it.addr.to_string());
    let host = node.gateway.map(|it| it.to_string());
    json!({
        "Service": {"ID": task.service.to_string(), "Name": name, "Labels": labels},
        "Node": {
            "ID": node.id.to_string(),
            "Hostname": node.hostname,
            "Address": host.unwrap_or_default(),
            "Platform": {"Architecture": node.platform.architecture, "OS": node.platform.os},
            "Resources": {"NanoCPUs": node.resources.nano_cpus, "MemoryBytes": node.resources.memory_bytes},
        },
        "Task": {
            "ID": task.id.to_string(),
            "Name": task.name(&spec.name),
            "Slot": slot.to_string(),
            "Ordinal": ordinal.to_string(),
            "Address": address.unwrap_or_default(),
        },
    })
}
