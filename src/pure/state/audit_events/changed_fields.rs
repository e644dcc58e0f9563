//! Names the fields that differ between two specs, without their values.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;
use swarm_domain::ServiceSpec;

/// The spec fields for which an audit event names each changed nested field. In all other fields, nested names could be
/// arbitrary user data.
const EXPANDED_FIELDS: [&str; 16] = [
    "TaskTemplate",
    "ContainerSpec",
    "Mode",
    "Replicated",
    "Resources",
    "Limits",
    "Reservations",
    "Placement",
    "EndpointSpec",
    "Labels",
    "Orchestration",
    "CAConfig",
    "EncryptionConfig",
    "Policy",
    "Front",
    "Acme",
];
/// The parent fields that are left out when an audit event shows the path of a changed nested field.
const ELIDED_FIELDS: [&str; 5] =
    ["TaskTemplate", "ContainerSpec", "Mode", "Replicated", "EndpointSpec"];
/// The maximum length of a field name in an audit record, and also the maximum number of fields per record.
const MAX_NAME: usize = 120;
const MAX_MEMBERS: usize = 40;

pub(super) fn json(value: &impl Serialize) -> Value {
    serde_json::to_value(value).unwrap_or_default()
}

/// Returns the names of the fields that differ between two service specs, as audit events show them.
pub fn changed_spec_fields(before: &ServiceSpec, after: &ServiceSpec) -> Vec<String> {
    differences(&json(before), &json(after))
}

/// The names of the fields that differ between two specs.
pub(super) fn differences(before: &Value, after: &Value) -> Vec<String> {
    let mut found = Vec::new();
    compare(before, after, "", &mut found);
    let more = found.len().saturating_sub(MAX_MEMBERS);
    if more > 0 {
        found.truncate(MAX_MEMBERS);
        found.push(format!("and {more} more"));
    }
    found
}

fn compare(before: &Value, after: &Value, path: &str, found: &mut Vec<String>) {
    let members = |it: &Value| it.as_object().cloned().unwrap_or_default();
    let (old, new) = (members(before), members(after));
    for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        let (was, is) = (old.get(name), new.get(name));
        if was == is {
            continue;
        }
        let fits = name.len() <= MAX_NAME && name.bytes().all(|it| it.is_ascii_graphic());
        let shown = if fits { name.as_str() } else { "…" };
        let nothing = Value::Null;
        let (left, right) = (was.unwrap_or(&nothing), is.unwrap_or(&nothing));
        let below = match ELIDED_FIELDS.contains(&name.as_str()) {
            true => path.to_owned(),
            false => format!("{path}{shown}."),
        };
        if name == "Env" {
            found.extend(variables(left, right));
        } else if EXPANDED_FIELDS.contains(&name.as_str()) {
            compare(left, right, &below, found);
        } else {
            let sign = match (was, is) {
                (None, _) => "+",
                (_, None) => "-",
                _ => "",
            };
            found.push(format!("{sign}{path}{shown}"));
        }
    }
}

/// The names of the environment variables that differ. An entry without `=` is not named, since it could be a misplaced
/// secret.
fn variables(before: &Value, after: &Value) -> Vec<String> {
    let all = |it: &Value| -> BTreeSet<String> {
        it.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
    };
    let (old, new) = (all(before), all(after));
    let name = |entry: &String| match entry.split_once('=') {
        Some((name, _)) if name.len() <= MAX_NAME => format!("Env.{name}"),
        _ => "Env".to_owned(),
    };
    old.symmetric_difference(&new).map(name).collect::<BTreeSet<_>>().into_iter().collect()
}
