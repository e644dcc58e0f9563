//! Secrets and configs as Docker's JSON.

use serde_json::{Value, json};
use swarm_api_types::secrets_and_configs::SetValueStatus;
use swarm_domain::secret::set_value::SetValue;
use swarm_domain::text::base64;
use swarm_domain::{Config, Secret};

use super::{common_members, put, spec_value};
use crate::protocol::schemas;

/// A secret as `GET /secrets/{id}` shows it: never its data.
pub(crate) fn secret(secret: &Secret) -> Value {
    let mut members =
        common_members(secret.id.to_string(), &secret.meta, secret.meta.spec_revision);
    put(&mut members, "Spec", spec_value(&secret.spec, schemas::SECRET_OR_CONFIG));
    members.extend(secret.set_value.as_ref().map(set_value_member));
    Value::Object(members)
}

/// A config as `GET /configs/{id}` shows it, with its data.
pub(crate) fn config(config: &Config) -> Value {
    let mut members =
        common_members(config.id.to_string(), &config.meta, config.meta.spec_revision);
    let mut spec = spec_value(&config.spec, schemas::SECRET_OR_CONFIG);
    if let Some(members) = spec.as_object_mut() {
        put(members, "Data", Value::String(base64::encode(&config.data)));
    }
    put(&mut members, "Spec", spec);
    members.extend(config.set_value.as_ref().map(set_value_member));
    Value::Object(members)
}

fn set_value_member(record: &SetValue) -> (String, Value) {
    ("SetValue".to_owned(), json!(SetValueStatus { precedes_file: record.precedes_file }))
}
