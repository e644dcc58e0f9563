//! The defaults that Docker fills into a service's spec. They are added to responses only, never to the stored spec, and
//! `TaskTemplate::settled` treats each of them as absent, so a client that writes them back replaces no task.

use serde_json::{Map, Value, json};

/// Adds the defaults that Docker always shows in the task template of a service or a task. Docker stores specs as protobuf,
/// where the fields of a message that is present always have a value.
pub(super) fn fill_in_task_template(template: &mut Value) {
    if let Some(policy) = template.get_mut("RestartPolicy") {
        merge(policy, json!({"Condition": "any", "MaxAttempts": 0}));
    }
    let Some(container) = template.get_mut("ContainerSpec") else { return };
    merge(container, json!({"Isolation": "default"}));
    let Some(privileges) = container.get_mut("Privileges") else { return };
    merge(privileges, json!({"CredentialSpec": null, "SELinuxContext": null}));
    if let Some(selinux) = privileges.get_mut("SELinuxContext") {
        merge(selinux, json!({"Disable": false, "User": "", "Role": "", "Type": "", "Level": ""}));
    }
}

/// Adds the defaults that Docker always shows in a service's spec, but not in the spec of a task.
pub(super) fn fill_in_service(spec: &mut Value) {
    merge(spec, json!({"TaskTemplate": {"Runtime": "container"}}));
}

/// Adds the defaults for `insertDefaults=true` to a service: every default that applies where the user set nothing.
pub(crate) fn insert_defaults(shown: &mut Value) {
    let Some(spec) = shown.get_mut("Spec") else { return };
    let policy = json!({
        "Parallelism": 1, "FailureAction": "pause", "Monitor": 5_000_000_000u64,
        "MaxFailureRatio": 0, "Order": "stop-first",
    });
    // A rollback uses the order of the update, unless the user sets another one.
    let mut back = policy.clone();
    if let Some(order) = spec.pointer("/UpdateConfig/Order") {
        back["Order"] = order.clone();
    }
    let has_resources = spec.pointer("/TaskTemplate/Resources").is_some();
    let resources =
        if has_resources { json!({}) } else { json!({"Limits": {}, "Reservations": {}}) };
    let defaults = json!({
        "TaskTemplate": {
            "ContainerSpec": {"StopGracePeriod": 10_000_000_000u64, "DNSConfig": {}},
            "Resources": resources,
            "RestartPolicy": {"Condition": "any", "Delay": 5_000_000_000u64, "MaxAttempts": 0},
            "Placement": {},
        },
        "UpdateConfig": policy,
        "RollbackConfig": back,
        "EndpointSpec": {"Mode": "vip"},
    });
    merge(spec, defaults);
}

/// Recursively copies default values into a JSON object. A field is copied only if it is missing from the target object
/// or is an empty string there.
fn merge(into: &mut Value, defaults: Value) {
    match (into, defaults) {
        (Value::Object(into), Value::Object(defaults)) => merge_fields(into, defaults),
        (Value::String(text), Value::String(default)) if text.is_empty() => *text = default,
        _ => {}
    }
}

fn merge_fields(into: &mut Map<String, Value>, defaults: Map<String, Value>) {
    for (name, default) in defaults {
        match into.get_mut(&name) {
            Some(field) => merge(field, default),
            None => drop(into.insert(name, default)),
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::ServiceSpec;
    use swarm_domain::service::TaskTemplate;
    use swarm_domain::service::versions::{TaskSpecDifference, is_one_version};

    use super::super::service::spec_json;
    use super::*;

    fn read(spec: &Value) -> ServiceSpec {
        serde_json::from_value(spec.clone()).unwrap()
    }

    /// A spec with empty objects, as the Terraform provider sends them and earlier releases stored them.
    fn stored() -> ServiceSpec {
        let privileges = json!({"SELinuxContext": {"Level": "s0"}});
        let container = json!({"Image": "a", "Isolation": "", "Privileges": privileges});
        read(&json!({
            "TaskTemplate": {"ContainerSpec": container, "RestartPolicy": {}, "Resources": {}},
            "UpdateConfig": {}, "EndpointSpec": {},
        }))
    }

    #[test]
    fn objects_that_are_present_have_dockers_defaults() {
        let shown = spec_json(&stored());
        let (template, container) =
            (&shown["TaskTemplate"], &shown["TaskTemplate"]["ContainerSpec"]);
        assert_eq!(template["RestartPolicy"], json!({"Condition": "any", "MaxAttempts": 0}));
        assert_eq!(template["Runtime"], "container");
        assert_eq!(container["Isolation"], "default");
        let selinux = json!({"Disable": false, "User": "", "Role": "", "Type": "", "Level": "s0"});
        assert_eq!(
            container["Privileges"],
            json!({"CredentialSpec": null, "SELinuxContext": selinux})
        );
        assert_eq!(shown["UpdateConfig"]["Order"], "stop-first");
        assert_eq!(shown["EndpointSpec"], json!({"Mode": "vip"}));
        let bare = spec_json(&ServiceSpec::default());
        assert!(bare["TaskTemplate"].get("RestartPolicy").is_none(), "absent objects stay absent");
    }

    #[test]
    fn defaults_that_are_written_back_change_no_task_and_no_rollback_target() {
        for stored in [stored(), ServiceSpec::default()] {
            let mut shown = json!({ "Spec": spec_json(&stored) });
            assert!(is_one_version(&stored, &read(&shown["Spec"])));
            insert_defaults(&mut shown);
            let written = read(&shown["Spec"]);
            assert_eq!(
                TaskSpecDifference::after_update(&stored, &written),
                TaskSpecDifference::Same
            );
            // Managers of earlier releases compare what is stored literally, apart from the placement.
            let kept = written.task_template.spelled_like(&stored.task_template);
            assert_eq!(TaskTemplate { placement: None, ..kept }, stored.task_template);
        }
    }
}
