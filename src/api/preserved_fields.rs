//! Preserves settings that Docker clients do not know. Such clients read a service's spec, change a part and write it
//! back without these settings, which must not remove them.

use serde_json::{Value, json};

use crate::domain::ServiceSpec;

/// Copies the sidecar and init containers and the secret environment variables from a service's current spec into the
/// body of an update that omits them. Returns the merged body.
pub(super) fn merge_into_update(body: &[u8], current: &ServiceSpec) -> Option<Vec<u8>> {
    let template = &current.task_template;
    let variables: Vec<_> =
        template.container_spec.secrets.iter().filter(|it| it.env.is_some()).collect();
    if template.companions.is_empty() && variables.is_empty() {
        return None;
    }
    let mut wanted: Value = serde_json::from_slice(body).ok()?;
    let task = wanted.get_mut("TaskTemplate")?.as_object_mut()?;
    if !template.companions.is_empty() {
        task.entry("Companions").or_insert_with(|| json!(template.companions));
    }
    let secrets = task.get_mut("ContainerSpec").and_then(|it| it.get_mut("Secrets"));
    let secrets = secrets.and_then(Value::as_array_mut).into_iter().flatten();
    for secret in secrets.filter_map(Value::as_object_mut) {
        let is_file = secret.get("File").is_some_and(|it| !it.is_null());
        let id = secret.get("SecretID").and_then(Value::as_str).unwrap_or_default();
        let known = variables.iter().find(|it| it.secret_id.to_string() == id);
        if let Some(known) = known.filter(|_| !is_file) {
            secret.entry("Env").or_insert_with(|| json!(known.env));
        }
    }
    serde_json::to_vec(&wanted).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_unknown_to_the_client_are_preserved() {
        let id = "0123456789abcdefghijklmno";
        let secret = json!({"SecretID": id, "SecretName": "db", "Env": "PASSWORD"});
        let container = json!({"Image": "app", "Secrets": [secret]});
        let companion = json!({"Name": "logs", "ContainerSpec": {"Image": "logs"}});
        let full = json!({"Name": "web", "TaskTemplate": {"ContainerSpec": container, "Companions": [companion]}});
        let current: ServiceSpec = serde_json::from_value(full).unwrap();
        let said = |companions: Option<Value>| {
            let secret = json!({"SecretID": id, "SecretName": "db", "File": null});
            let mut body = json!({"TaskTemplate": {"ContainerSpec": {"Secrets": [secret]}}});
            if let Some(companions) = companions {
                body["TaskTemplate"]["Companions"] = companions;
            }
            let restored = merge_into_update(body.to_string().as_bytes(), &current).unwrap();
            serde_json::from_slice::<Value>(&restored).unwrap()["TaskTemplate"].take()
        };
        assert_eq!(said(None)["Companions"][0]["Name"], "logs");
        assert_eq!(said(None)["ContainerSpec"]["Secrets"][0]["Env"], "PASSWORD");
        assert_eq!(said(Some(json!([])))["Companions"], json!([]), "removed on purpose");
    }
}
