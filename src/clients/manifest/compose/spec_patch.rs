//! `x-spec`: a JSON merge patch (RFC 7386) for a service's spec, in which networks, secrets and configs are given by name.

use serde_json::{Value, json};
use swarm_domain::container::ConfigReference;
use swarm_domain::labels::extensions;
use swarm_domain::{ConfigId, SecretId, ServiceSpec};
use swarm_values::files::SecretOrConfigRef;

use crate::fields::YamlMappingReader;
use crate::{NAMESPACE, StackService, render};

/// The fields with the name and with the ID in a reference to a secret or config.
const REFERENCE_FIELDS: [(&str, &str); 2] =
    [("SecretName", "SecretID"), ("ConfigName", "ConfigID")];

/// Applies a service's `x-spec`.
pub(super) fn read(fields: &YamlMappingReader<'_>, service: &mut StackService) {
    let Some(patch) = fields.get(extensions::SPEC) else { return };
    let mut spec = to_json(&whole_spec(service));
    merge(&mut spec, &render::json(patch, "$"));
    match from_json(spec) {
        Ok(spec) if spec.labels.get(NAMESPACE) != service.spec.labels.get(NAMESPACE) => {
            fields.error(
                extensions::SPEC,
                format_args!("the label {NAMESPACE} keeps the service in its stack: leave it out"),
            );
        }
        Ok(spec) => set_whole_spec(service, spec),
        Err(error) => fields.error(
            extensions::SPEC,
            format_args!("{error}: use the fields of `swarm service inspect`"),
        ),
    }
}

/// Returns the spec of a service that has no auxiliary containers, with its secrets and configs.
pub(crate) fn whole_spec(service: &StackService) -> ServiceSpec {
    let mut spec = service.spec.clone();
    let container = &mut spec.task_template.container_spec;
    let secret = |it: &SecretOrConfigRef| it.secret(SecretId::default(), it.source.clone());
    container.secrets = service.secrets.iter().map(secret).collect();
    let config = |it: &SecretOrConfigRef| ConfigReference {
        file: Some(it.file.clone()),
        config_id: ConfigId::default(),
        config_name: it.source.clone(),
    };
    container.configs = service.configs.iter().map(config).collect();
    spec
}

fn set_whole_spec(service: &mut StackService, mut spec: ServiceSpec) {
    (service.secrets, service.configs) = Default::default();
    let task = &mut spec.task_template;
    let auxiliaries =
        task.companions.iter_mut().map(|it| (it.name.as_str(), &mut it.container_spec));
    for (name, container) in auxiliaries.chain([("", &mut task.container_spec)]) {
        let reference = |source, file: Option<_>, env| SecretOrConfigRef {
            source,
            file: file.unwrap_or_default(),
            env,
            auxiliary: name.to_owned(),
        };
        service.secrets.extend(
            container.secrets.drain(..).map(|it| reference(it.secret_name, it.file, it.env)),
        );
        service
            .configs
            .extend(container.configs.drain(..).map(|it| reference(it.config_name, it.file, None)));
    }
    service.spec = spec;
}

/// Returns a spec as JSON, without the IDs of its secrets and configs.
pub(crate) fn to_json(spec: &ServiceSpec) -> Value {
    let mut value = json!(spec);
    set_reference_ids(&mut value, None);
    value
}

/// Reads a spec whose references to secrets and configs need no valid IDs; they all get the ID 0.
pub(crate) fn from_json(mut value: Value) -> serde_json::Result<ServiceSpec> {
    set_reference_ids(&mut value, Some(&SecretId::default().to_string()));
    swarm_domain::text::from_json::service_spec_value(value)
}

fn set_reference_ids(value: &mut Value, id: Option<&str>) {
    match value {
        Value::Object(members) => members.values_mut().for_each(|it| set_reference_ids(it, id)),
        Value::Array(items) => {
            for item in items.iter_mut() {
                set_reference_ids(item, id);
                let fields = REFERENCE_FIELDS.iter().find(|(name, _)| item.get(name).is_some());
                if let Some((_, field)) = fields {
                    merge(item, &json!({ *field: id }));
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Applies a JSON merge patch.
pub(crate) fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else { return target.clone_from(patch) };
    let mut members =
        if let Value::Object(members) = target.take() { members } else { serde_json::Map::new() };
    for (name, value) in patch {
        if value.is_null() {
            members.remove(name);
        } else {
            merge(members.entry(name).or_insert(Value::Null), value);
        }
    }
    *target = members.into();
}
