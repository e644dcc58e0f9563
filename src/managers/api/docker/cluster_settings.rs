//! The cluster's settings for clients that know only some of them. Docker's clients drop the settings that Docker lacks, and
//! Ansible sends only those that a play names, so an update keeps whatever it omits.

use serde_json::{Value, json};
use swarm_domain::cluster::ClusterSpec;
use swarm_domain::labels::{API, LabelFamily};

/// The members of Docker's `SwarmSpec`.
const DOCKER_MEMBERS: [&str; 8] = [
    "Name",
    "Labels",
    "Orchestration",
    "Raft",
    "Dispatcher",
    "CAConfig",
    "TaskDefaults",
    "EncryptionConfig",
];
/// The members that group independent settings. In all others, clients reset a field by omitting it.
const GROUPS: [&str; 4] = ["Orchestration", "Raft", "CAConfig", "EncryptionConfig"];

/// Adds the current settings that the body of an update omits. `nodes` is the number of the cluster's nodes.
pub(super) fn merge_into_update(sent: &mut Value, current: &ClusterSpec, nodes: usize) {
    // The API does not show `NodeSocket` beside the label, so a client that sends it means to replace the label.
    let chooses_node = sent["NodeSocket"] == true;
    if let Some(Value::Object(labels)) = sent.get_mut("Labels") {
        let is_setting =
            |key: &str| LabelFamily::of(key).is_some() && !(chooses_node && key == API);
        for (key, value) in current.labels.iter().filter(|(key, _)| is_setting(key)) {
            labels.entry(key).or_insert_with(|| value.as_str().into());
        }
    }
    let mut known = json!(current);
    known["Dispatcher"] = json!({"HeartbeatPeriod": current.dispatcher.shown_period(nodes)});
    add_omitted(sent, &known);
    for group in GROUPS {
        add_omitted(&mut sent[group], &known[group]);
    }
}

fn add_omitted(sent: &mut Value, known: &Value) {
    if let (Value::Object(sent), Value::Object(known)) = (sent, known) {
        for (name, value) in known {
            sent.entry(name).or_insert_with(|| value.clone());
        }
    }
}

/// Removes the alerts, and the settings that Docker Swarm lacks, from a cluster's description. They may have URLs with tokens.
pub(super) fn keep_docker_fields(cluster: &mut Value) {
    let Value::Object(members) = cluster else { return };
    members.remove("Firing");
    if let Some(Value::Object(spec)) = members.get_mut("Spec") {
        spec.retain(|name, _| DOCKER_MEMBERS.contains(&name.as_str()));
    }
}
