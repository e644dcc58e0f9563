//! The differences between two specs of a service, field by field, with the names of the Engine API.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::image::RESOLVED_DIGEST_FIELD;
use crate::ServiceSpec;
use crate::collections::DynSort as _;
use crate::secret::masking::is_credential_name;
use crate::service::DEPENDS_ON;
use crate::service::policy::UpdatePolicy;
use crate::stack::labels::{BOOKKEEPING_LABELS, LABEL_DEPENDENCY_CONDITIONS, LABEL_LAST_DEPLOY};
use crate::text::units;

/// A field of a service spec that a deployment changes, with its old and new value. A value is `None` where the field is
/// absent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct FieldChange {
    /// The field's path in the spec, as a plan shows it.
    pub field: String,
    /// The value before the deployment.
    pub from: Option<String>,
    /// The value after the deployment.
    pub to: Option<String>,
}

/// The names of the fields that identify an item of a list in a service spec, such as a mount's `Target`. The item's key
/// appears in the field paths of a plan.
const ITEM_KEY_FIELDS: [&str; 6] =
    ["Target", "File", "TargetPort", "Name", "Spread", "PathInContainer"];
/// The prefixes that are stripped from the paths of changed service spec fields in a deployment plan, since they add no
/// information.
const OMITTED_PATH_PREFIXES: [&str; 2] = ["TaskTemplate.ContainerSpec.", "TaskTemplate."];

/// Returns the fields that differ between two service specs; `networks` maps network IDs to names.
pub fn changes(
    from: &ServiceSpec,
    to: &ServiceSpec,
    networks: &BTreeMap<&str, &str>,
) -> Vec<FieldChange> {
    // Docker's client drops labels that are not in the file, so their absence after its deployment is not a change.
    let is_ours = from.labels.contains_key(LABEL_LAST_DEPLOY);
    let (mut from, mut to) = (normalized(from), normalized(to));
    if !is_ours {
        to.labels.remove(DEPENDS_ON);
    }
    // Version 0.8 stores no conditions, and other dependencies show in their own label.
    if from.labels.get(DEPENDS_ON) != to.labels.get(DEPENDS_ON)
        || [&from, &to].iter().any(|it| !it.labels.contains_key(LABEL_DEPENDENCY_CONDITIONS))
    {
        from.labels.remove(LABEL_DEPENDENCY_CONDITIONS);
        to.labels.remove(LABEL_DEPENDENCY_CONDITIONS);
    }
    // Most services of a stack are unchanged, and comparing specs is much faster than comparing their fields.
    if from == to {
        return Vec::new();
    }
    let (from, to) = (fields(from, networks), fields(to, networks));
    let all: BTreeSet<&String> = from.keys().chain(to.keys()).collect();
    let differ = all.into_iter().filter(|field| from.get(*field) != to.get(*field));
    let change = |field: &String| {
        let shown = |value: &String| {
            let is_variable = field.starts_with("Env.");
            // Plans end up in CI logs.
            if is_variable && is_credential_name(field) { "***".to_owned() } else { value.clone() }
        };
        FieldChange {
            from: from.get(field).map(shown),
            to: to.get(field).map(shown),
            field: field.clone(),
        }
    };
    differ.map(change).collect()
}

/// Returns the fields of a service spec that have a value, by the paths that [`changes`] uses; `networks` maps network
/// IDs to names.
pub fn spec_fields(
    spec: &ServiceSpec,
    networks: &BTreeMap<&str, &str>,
) -> BTreeMap<String, String> {
    fields(normalized(spec), networks)
}

/// Normalizes a spec for comparison: fills in defaults and removes a deployment's bookkeeping labels.
fn normalized(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    spec.task_template = spec.task_template.settled();
    spec.task_template.container_spec.pull_options = None;
    spec.endpoint_spec.get_or_insert_default().ports.dyn_sort();
    spec.fill_in();
    UpdatePolicy::write_out(&mut spec.update_config, &mut spec.rollback_config);
    for own in BOOKKEEPING_LABELS {
        spec.labels.remove(own);
    }
    // The digest in the image reference shows the same change.
    spec.extra.remove(RESOLVED_DIGEST_FIELD);
    spec
}

/// Flattens a spec into a map from field path to value, omitting empty fields.
fn fields(mut spec: ServiceSpec, networks: &BTreeMap<&str, &str>) -> BTreeMap<String, String> {
    for network in &mut spec.task_template.networks {
        if let Some(name) = networks.get(network.target.as_str()) {
            (*name).clone_into(&mut network.target);
        }
    }
    let mut fields = BTreeMap::new();
    if let Ok(value) = serde_json::to_value(&spec) {
        flatten(&value, "", &mut fields);
    }
    fields
}

fn flatten(value: &Value, path: &str, fields: &mut BTreeMap<String, String>) {
    let below =
        |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
    match value {
        Value::Object(members) => {
            for (name, member) in members {
                // The name of a secret or config identifies the reference, so its ID is omitted.
                if !matches!(name.as_str(), "SecretID" | "ConfigID") {
                    flatten(member, &below(name), fields);
                }
            }
        }
        Value::Array(items) if path.ends_with(".Env") => {
            for item in items.iter().filter_map(Value::as_str) {
                let (name, value) =
                    item.split_once('=').unwrap_or((item, "(unsets the image's value)"));
                put(&below(name), value.to_owned(), fields);
            }
        }
        Value::Array(items) if items.iter().any(Value::is_object) => {
            let mut uses: BTreeMap<String, usize> = BTreeMap::new();
            for (number, item) in items.iter().enumerate() {
                let key = ITEM_KEY_FIELDS.iter().find_map(|key| key_text(item.get(key)?));
                let key = key.unwrap_or_else(|| number.to_string());
                // Items may share a key, such as the ports 53/tcp and 53/udp, and must not hide each other.
                let nth = *uses.entry(key.clone()).and_modify(|it| *it += 1).or_insert(1);
                let key = if nth == 1 { key } else { format!("{key}#{nth}") };
                flatten(item, &below(&key), fields);
            }
        }
        Value::Array(items) if items.is_empty() => {}
        Value::Null | Value::Bool(false) => {}
        Value::String(text) if text.is_empty() => {}
        Value::String(text) => put(path, text.clone(), fields),
        Value::Number(number) => {
            if number.as_f64() != Some(0.0) || path.ends_with(".Replicas") {
                put(path, format_number(path, number), fields);
            }
        }
        Value::Array(_) | Value::Bool(true) => put(path, value.to_string(), fields),
    }
}

/// Returns the key that identifies an item of a list in a service spec, such as a mount's target.
fn key_text(key: &Value) -> Option<String> {
    match key {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Object(file) => file.get("Name")?.as_str().map(str::to_owned),
        _ => None,
    }
}

fn put(path: &str, value: String, fields: &mut BTreeMap<String, String>) {
    let strip =
        |prefix: &&str| path.strip_prefix(*prefix).filter(|rest| !rest.starts_with("Labels."));
    let shown = OMITTED_PATH_PREFIXES.iter().find_map(strip).unwrap_or(path);
    fields.insert(shown.to_owned(), value);
}

/// Formats a number from a service spec for display, in the unit of its field.
fn format_number(path: &str, number: &serde_json::Number) -> String {
    const DURATION_FIELDS: [&str; 8] = [
        "Delay",
        "Monitor",
        "Window",
        "Interval",
        "Timeout",
        "StartPeriod",
        "StartInterval",
        "StopGracePeriod",
    ];
    let name = path.rsplit('.').next().unwrap_or_default();
    match (name, number.as_i64()) {
        ("MemoryBytes" | "SizeBytes", Some(bytes)) => units::bytes_size(bytes),
        ("NanoCPUs", Some(nano)) => units::cpus(nano),
        ("Mode", Some(mode)) if path.contains("File") => format!("{mode:04o}"),
        (name, Some(nanos)) if DURATION_FIELDS.contains(&name) => {
            units::go_duration(u64::try_from(nanos).unwrap_or_default())
        }
        _ => number.to_string(),
    }
}
