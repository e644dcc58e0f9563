//! Tests that no update of the cluster loses a setting that its client does not know.

use serde_json::json;
use swarm_domain::Nanos;
use swarm_domain::cluster::{CaSpec, DispatcherSpec, EncryptionSpec, Orchestration};
use swarm_domain::labels::{API, LabelFamily, LabelTarget};

use super::*;

fn parsed<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// A spec in which every setting differs from its default. It names every field, so a new one must be added here.
fn every_setting() -> ClusterSpec {
    ClusterSpec {
        name: "default".to_owned(),
        labels: parsed(
            json!({API: "viewer", "swarm.placement": "pack", "swarm.rebalance": "true"}),
        ),
        orchestration: Orchestration { task_history_retention_limit: 2 },
        raft: parsed(json!({
            "SnapshotInterval": 7, "KeepOldSnapshots": 1, "LogEntriesForSlowFollowers": 9, "ElectionTick": 20, "HeartbeatTick": 2,
        })),
        dispatcher: DispatcherSpec::chosen(Nanos::from_secs(9)),
        ca: CaSpec {
            node_cert_expiry: Nanos::from_secs(86_400),
            renewal_grace: Some(Nanos::from_secs(7_200)),
            extra: parsed(json!({"ForceRotate": 2})),
        },
        task_defaults: parsed(json!({"LogDriver": {"Name": "local"}})),
        encryption_config: EncryptionSpec { auto_lock_managers: true },
        policy: Some(swarm_domain::SpecPolicy::nothing()),
        alerts: parsed(
            json!([{"Name": "team", "Webhook": "https://a.test", "Heartbeat": "https://b.test"}]),
        ),
        acme: parsed(json!({"Email": "admin@example.com"})),
        front: parsed(json!({"AccessLog": true})),
        dashboard_host: Some("swarm.example.com".to_owned()),
        encrypt_networks: Some(false),
        guard_hosts: Some(true),
        guard_own_host: Some(false),
        ingress_constraints: parsed(json!(["node.role==manager"])),
        worker_reads: Some(true),
        node_socket: Some(true),
        access: parsed(json!({})),
        admission_webhooks: parsed(json!([{"Name": "review", "URL": "https://review.test"}])),
        storage_classes: parsed(json!([{"Name": "fast", "Driver": "disks"}])),
        fencing_csi_plugins: parsed(json!(["disks"])),
        stacks: parsed(json!([{"Name": "shop", "Tasks": 9}])),
        clean_above: Some(85),
        former_managers: parsed(json!([{"Hostname": "host-9"}])),
        last_restore: parsed(json!({})),
        extra: parsed(json!({"OfALaterRelease": true})),
    }
}

impl TestApi {
    /// Updates the cluster, and returns the stored spec.
    pub(super) async fn update_settings(&self, body: &Value) -> ClusterSpec {
        let version = self.get("/swarm").await.json()["Version"]["Index"].clone();
        let response = self.post(&format!("/swarm/update?version={version}"), body).await;
        assert_eq!(response.status, StatusCode::OK, "{body}: {response:?}");
        self.store().view().cluster.as_ref().unwrap().spec.clone()
    }
}

#[tokio::test]
async fn an_update_keeps_every_setting_that_it_omits() {
    let (api, mut spec) = (TestApi::inactive().await, every_setting());
    for family in LabelFamily::all().filter(|it| it.targets().contains(&LabelTarget::Cluster)) {
        assert!(
            spec.labels.keys().any(|it| LabelFamily::of(it) == Some(family)),
            "no sample of {family:?}"
        );
    }
    api.control.init(InitRequest { spec: spec.clone(), ..InitRequest::default() }).await.unwrap();
    let shown = api.get("/swarm").await.json()["Spec"].take();
    let mut bodies = vec![
        json!({}),
        json!({"Labels": {}, "Orchestration": {}, "Raft": {}, "CAConfig": {}, "EncryptionConfig": {}}),
    ];
    for (name, value) in shown.as_object().unwrap() {
        let mut without = shown.clone();
        without.as_object_mut().unwrap().remove(name);
        bodies.extend([without, json!({name: value}), json!({name: null})]);
    }
    for body in bodies {
        assert_eq!(api.update_settings(&body).await, spec, "{body}");
    }

    // A client that sends back what it has read, with labels of its own.
    let mut relabelled = shown;
    relabelled["Labels"] = json!({"team": "a"});
    spec.labels.insert("team".to_owned(), "a".to_owned());
    assert_eq!(api.update_settings(&relabelled).await, spec);
    // Ansible.
    spec.orchestration.task_history_retention_limit = 8;
    assert_eq!(
        api.update_settings(&json!({"Orchestration": {"TaskHistoryRetentionLimit": 8}})).await,
        spec
    );
    // `swarm update --socket-mounts node`.
    let mut own: ClusterSpec = parsed(api.get("/swarm").await.json()["Spec"].take());
    own.set_socket_mounts("node");
    assert!(api.update_settings(&json!(own)).await.mounts_node_socket());
}
