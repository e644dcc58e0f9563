//! Imported replicas get the cluster volumes that they had, although any volume of their group would do.

use std::collections::BTreeSet;

use serde_json::json;
use swarm_app::{ChangeOrigin, services};
use swarm_domain::TaskState;
use swarm_domain::service::import::{ImportedReplica, ImportedReplicaState};

use super::{HOSTS, Operator, VOLUMES, block_on, host_id, parsed, service, volume};

async fn import(shift: usize, mode: &str) {
    let is_global = mode == "global";
    let (operator, root) = (Operator::with_csi_plugin(0).await, ChangeOrigin::daemon());
    let zones = ["a", "b"].map(|it| json!({"Segments": {"zone": it}}));
    let options = json!({"Group": "pool", "AccessibilityRequirements": {"Requisite": zones}});
    for name in VOLUMES {
        operator.create_cluster_volume(&root, volume(name, &options)).await.unwrap();
    }
    operator.pause(5).await;
    let mut spec = service("db", HOSTS, "group:pool");
    if is_global {
        spec["Mode"] = json!({"Global": {}});
    }
    let before: BTreeSet<_> =
        (0..HOSTS).map(|host| (host_id(host), VOLUMES[(host + shift) % HOSTS])).collect();
    let replicas = before.iter().zip(1..).map(|((node, name), slot)| ImportedReplica {
        slot: (!is_global).then_some(slot),
        node: *node,
        state: ImportedReplicaState::Running,
        not_before: None,
        cluster_volumes: [("group:pool".to_owned(), (*name).to_owned())].into(),
    });
    let import = services::ServiceImport { replicas: replicas.collect(), ..Default::default() };
    let app = operator.cluster.app();
    let draft = services::draft(&app, &root).await.unwrap().importing(&root, import).unwrap();
    services::create(&app, &root, &draft, parsed(spec)).await.unwrap();
    operator.pause(10).await;
    let view = operator.cluster.view();
    let after = view.tasks_of(view.service_named("db").unwrap().id).map(|task| {
        assert_eq!(task.status.state, TaskState::Running);
        let volume = view.cluster_volumes.get(&task.cluster_volumes[0].volume).unwrap();
        (task.node.unwrap(), volume.spec.name.as_str())
    });
    assert_eq!(after.collect::<BTreeSet<_>>(), before);
}

#[test]
fn imported_replicas_keep_their_volumes_of_a_group() {
    for shift in 0..HOSTS {
        block_on(import(shift, "replicated"));
        block_on(import(shift, "global"));
    }
}
