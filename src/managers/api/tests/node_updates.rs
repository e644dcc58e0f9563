//! Tests of the routes below `/x/v1/nodes`: summaries, the plan of an update, and the progress of a drain.

use serde_json::json;
use swarm_domain::access::STACK;
use swarm_domain::labels::{DISRUPTION_MAX_UNAVAILABLE, DISRUPTION_MIN_AVAILABLE, SSH};
use swarm_domain::node::usage::{DataDirectoryKind, DirectoryDiskSpace, Disk};
use swarm_domain::text::url;
use swarm_domain::volume::ReportedVolume;
use swarm_domain::{ClaimId, VolumeClaim};

use super::*;

/// Creates a cluster in which the manager `vm` has the label `disk=ssd` and the volume `shop_data`, beside the empty
/// worker `vm2`.
async fn two_nodes() -> TestApi {
    let api = TestApi::manager().await;
    let mut first = node(1, Role::Manager);
    first.spec.labels = [("disk".into(), "ssd".into()), (SSH.into(), "ssh://vm".into())].into();
    let volume = ReportedVolume { name: "shop_data".into(), ..ReportedVolume::default() };
    first.description.as_mut().unwrap().volumes.push(volume);
    let nodes = [first, node(2, Role::Worker)].map(|it| Object::Node(Arc::new(it)));
    put(&api.store(), nodes.into()).await;
    api
}

/// Creates a service from a spec without an image, with running tasks on `vm`.
async fn run_on_manager(api: &TestApi, mut spec: Value, replicas: u8) {
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!("nginx");
    let is_global = !spec["Mode"].is_null();
    if !is_global {
        spec["Mode"] = json!({"Replicated": {"Replicas": replicas}});
    }
    let created = api.post("/services/create", &spec).await;
    assert_eq!(created.status, StatusCode::CREATED, "{created:?}");
    let view = api.store().view();
    let service = view.service_named(spec["Name"].as_str().unwrap()).unwrap();
    let known = u8::try_from(view.tasks.len()).unwrap();
    let task = |slot: u8| {
        let number = Slot::Number(u32::from(slot));
        let slot_of_task = if is_global { Slot::Node(NodeId::from_bytes(id(1))) } else { number };
        Object::Task(Arc::new(Task { slot: slot_of_task, ..running(service, known + slot) }))
    };
    put(&api.store(), (1..=replicas).map(task).collect()).await;
}

async fn run_database(api: &TestApi) {
    let labels = json!({"swarm.backup.schedule": "0 3 * * *", "swarm.backup.to": "/mnt/backup"});
    let mount = json!({"Type": "volume", "Source": "shop_data", "Target": "/data", "VolumeOptions": {"Labels": labels}});
    let template = json!({"ContainerSpec": {"Mounts": [mount]}});
    run_on_manager(
        api,
        json!({"Name": "shop_db", "Labels": {STACK: "shop"}, "TaskTemplate": template}),
        1,
    )
    .await;
    let owner = ("shop_db", Slot::Number(1));
    let claim =
        VolumeClaim::new(ClaimId::from_bytes(id(50)), owner, "shop_data", &node(1, Role::Manager));
    put(&api.store(), vec![Object::Claim(Arc::new(claim))]).await;
}

fn plan_path(update: &Value) -> String {
    format!("/x/v1/nodes/vm/plan?update={}", url::escape(&update.to_string()))
}

/// Formats each task of a plan or a drain with its outcome and its destination.
fn outcomes(response: &TestResponse) -> Vec<String> {
    let line = |it: &Value| {
        let words =
            ["Task", "Outcome", "Destination"].into_iter().filter_map(|key| it[key].as_str());
        words.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(response.status, StatusCode::OK, "{response:?}");
    response.json()["Tasks"].as_array().unwrap().iter().map(line).collect()
}

fn needs_ssd() -> Value {
    json!({"Placement": {"Constraints": ["node.labels.disk==ssd"]}})
}

#[tokio::test]
async fn drain_plan_names_what_happens_to_each_task_and_changes_nothing() {
    let api = two_nodes().await;
    let start_first = json!({"Order": "start-first"});
    for (spec, replicas) in [
        (json!({"Name": "web"}), 1),
        (json!({"Name": "pinned", "TaskTemplate": needs_ssd()}), 1),
        (json!({"Name": "gentle", "UpdateConfig": start_first}), 1),
        (json!({"Name": "stuck", "UpdateConfig": start_first, "TaskTemplate": needs_ssd()}), 1),
        (json!({"Name": "queue", "Labels": {DISRUPTION_MAX_UNAVAILABLE: "1"}}), 2),
        (json!({"Name": "solo", "Labels": {DISRUPTION_MIN_AVAILABLE: "1"}}), 1),
        (json!({"Name": "agent", "Mode": {"Global": {}}}), 1),
        (json!({"Name": "once", "TaskTemplate": {"RestartPolicy": {"Condition": "none"}}}), 1),
    ] {
        run_on_manager(&api, spec, replicas).await;
    }
    run_database(&api).await;
    let before = api.store().view();

    let plan = api.get(&plan_path(&json!({"Availability": "drain"}))).await;
    let expected = [
        "solo.1 blocked",
        "stuck.1 blocked",
        "pinned.1 unschedulable",
        "shop_db.1 waits-for-volume",
        "queue.2 waits-for-budget vm2",
        "gentle.1 waits-for-replacement vm2",
        "agent stops",
        "once.1 stops",
        "queue.1 moves vm2",
        "web.1 moves vm2",
    ];
    assert_eq!(outcomes(&plan), expected);
    let reasons =
        ["never allows a task to stop", "start-first", "no suitable node", "vm/shop_data"];
    for (row, words) in plan.json()["Tasks"].as_array().unwrap().iter().zip(reasons) {
        assert!(row["Reason"].as_str().unwrap().contains(words), "{row}");
    }
    let after = api.store().view();
    assert!(after.tasks == before.tasks && after.nodes == before.nodes);
}

#[tokio::test]
async fn label_plan_names_the_tasks_that_stop_and_start() {
    let api = two_nodes().await;
    run_on_manager(&api, json!({"Name": "web"}), 1).await;
    run_on_manager(&api, json!({"Name": "pinned", "TaskTemplate": needs_ssd()}), 1).await;
    let template = json!({"Placement": {"Constraints": ["node.labels.gpu==yes"]}});
    run_on_manager(
        &api,
        json!({"Name": "gpu", "Mode": {"Global": {}}, "TaskTemplate": template}),
        0,
    )
    .await;
    let plan = async |update: Value| outcomes(&api.get(&plan_path(&update)).await);
    assert_eq!(plan(json!({"RemoveLabels": ["disk"]})).await, ["pinned.1 unschedulable"]);
    assert_eq!(plan(json!({"AddLabels": {"gpu": "yes"}})).await, ["gpu starts"]);
    assert_eq!(plan(json!({"Availability": "pause"})).await, [""; 0]);
}

#[tokio::test]
async fn drain_progress_shows_what_is_left_until_the_node_is_empty() {
    let api = two_nodes().await;
    run_on_manager(&api, json!({"Name": "solo", "Labels": {DISRUPTION_MIN_AVAILABLE: "1"}}), 1)
        .await;
    for node in ["vm", "vm2"] {
        let drained = api
            .post(&format!("/x/v1/nodes/{node}/update"), &json!({"Availability": "drain"}))
            .await;
        assert_eq!(drained.status, StatusCode::OK, "{drained:?}");
    }
    let waiting = api.get("/x/v1/nodes/vm/drain").await;
    assert_eq!(outcomes(&waiting), ["solo.1 blocked"]);
    assert_eq!(waiting.json()["Completion"], Value::Null);
    let empty = api.get("/x/v1/nodes/vm2/drain").await.json();
    assert_eq!(empty["Completion"], "vm2 is drained: its host can be switched off");

    let anna = api.account("anna", json!({"Role": "viewer", "Stack": "shop"})).await;
    let hidden = api.remote_request(&anna, Method::GET, "/x/v1/nodes/vm/drain", &Value::Null).await;
    assert_eq!((outcomes(&hidden).len(), &hidden.json()["Completion"]), (0, &Value::Null));
}

#[tokio::test]
async fn labels_follow_the_rules_of_node_update() {
    let api = two_nodes().await;
    let olga = api.account("olga", json!({"Role": "operator"})).await;
    let details =
        api.remote_request(&olga, Method::GET, "/x/v1/nodes/vm", &Value::Null).await.json();
    assert_eq!(
        (&details["MayUpdate"], &details["RemovableLabels"]),
        (&json!(true), &json!(["disk"]))
    );
    for (update, status) in [
        (json!({"RemoveLabels": [SSH]}), StatusCode::FORBIDDEN),
        (json!({"AddLabels": {SSH: "ssh://other"}}), StatusCode::FORBIDDEN),
        (json!({"RemoveLabels": ["none"]}), StatusCode::BAD_REQUEST),
        (json!({"AddLabels": {"": "x"}}), StatusCode::BAD_REQUEST),
        (json!({"Availability": "off"}), StatusCode::BAD_REQUEST),
        (json!({"Role": "worker"}), StatusCode::BAD_REQUEST),
        (json!({"AddLabels": {"zone": "a"}, "RemoveLabels": ["disk"]}), StatusCode::OK),
    ] {
        let planned =
            api.remote_request(&olga, Method::GET, &plan_path(&update), &Value::Null).await;
        let updated =
            api.remote_request(&olga, Method::POST, "/x/v1/nodes/vm/update", &update).await;
        assert_eq!([planned.status, updated.status], [status; 2], "{update}");
    }
    let labels = api.get("/x/v1/nodes/vm").await.json()["Labels"].take();
    assert_eq!(labels, json!({SSH: "ssh://vm", "zone": "a"}));
}

#[tokio::test]
async fn nodes_with_the_same_name_keep_their_own_alarms_and_usage() {
    let api = two_nodes().await;
    let template = json!({"Resources": {"Reservations": {"MemoryBytes": 64 << 20}}});
    run_on_manager(&api, json!({"Name": "web", "TaskTemplate": template}), 2).await;
    let mut twin = node(3, Role::Worker);
    twin.description.as_mut().unwrap().hostname = "vm2".to_owned();
    twin.status.reachability = Reachability::Unreachable;
    let twin_id = twin.id;
    put(&api.store(), vec![Object::Node(Arc::new(twin))]).await;
    let disk = Disk { size: 100, free: 40 };
    let directories =
        vec![DirectoryDiskSpace { kind: DataDirectoryKind::Engine, path: "/data".into(), disk }];
    let usage = |number| NodeUsage {
        node: NodeId::from_bytes(id(number)),
        disk: Some(disk),
        ..NodeUsage::default()
    };
    api.logs.usage.lock().0 = vec![NodeUsage { directories, ..usage(1) }, usage(2)];

    let nodes = api.get("/x/v1/nodes").await.json();
    assert_eq!(
        (&nodes[0]["RunningTasks"], &nodes[0]["Reserved"]["MemoryBytes"]),
        (&json!(2), &json!(128 << 20))
    );
    assert_eq!(
        nodes[0]["Disks"],
        json!([{"Kind": "engine", "Path": "/data", "SizeBytes": 100, "FreeBytes": 40}])
    );
    assert_eq!(
        nodes[1]["Disks"][0]["FreeBytes"], 40,
        "an earlier release reports its fullest disk"
    );
    assert_eq!(
        (&nodes[1]["Alarms"], &nodes[2]["Alarms"][0]["Name"]),
        (&json!([]), &json!("node-down"))
    );
    assert_eq!(api.get(&format!("/x/v1/nodes/{twin_id}")).await.json()["State"], "down");
}

#[tokio::test]
async fn volume_details_show_the_schedule_the_alarms_and_who_may_back_up() {
    let api = two_nodes().await;
    run_database(&api).await;
    let mut host = Node::clone(api.store().view().node(NodeId::from_bytes(id(1))).unwrap());
    host.description.as_mut().unwrap().volumes[0].backup.error = "no space left".to_owned();
    put(&api.store(), vec![Object::Node(Arc::new(host))]).await;
    let path = "/x/v1/volumes/shop_data/details";

    let details = api.get(path).await.json();
    assert_eq!(details["MountedBy"], json!([{"Service": "shop_db", "ReadOnly": false}]));
    assert_eq!(details["Copies"][0]["BackupSchedule"]["Destination"], "/mnt/backup");
    assert_eq!(details["Copies"][0]["Alarms"][0]["Name"], "volume-backup");
    assert_eq!(api.get("/x/v1/volumes/none/details").await.status, StatusCode::NOT_FOUND);

    let anna = api.account("anna", json!({"Role": "deployer", "Stack": "shop"})).await;
    let shown = api.remote_request(&anna, Method::GET, path, &Value::Null).await.json();
    let refused = api
        .remote_request(&anna, Method::POST, "/x/v1/volumes/shop_data/backup", &Value::Null)
        .await;
    assert_eq!(shown["BackupRefusal"], refused.message());
    let refused =
        api.remote_request(&anna, Method::POST, "/x/v1/volumes/shop_data/move", &Value::Null).await;
    assert_eq!(shown["TransferRefusal"], refused.message());
    assert_eq!(details["TransferRefusal"], Value::Null);
    let ben = api.account("ben", json!({"Role": "deployer", "Stack": "blog"})).await;
    let foreign = api.remote_request(&ben, Method::GET, path, &Value::Null).await;
    assert_eq!(foreign.status, StatusCode::FORBIDDEN);
}
