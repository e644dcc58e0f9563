//! Tests of the volumes of all nodes.

use serde_json::json;
use swarm_domain::volume::ReportedVolume;
use swarm_domain::{ClaimId, VolumeClaim};

use super::*;

/// Node 1 has the data of `db.1`, and node 2 a copy.
async fn with_data(api: &TestApi) {
    let held = |number: u8, name: &str| {
        let mut node = node(number, if number == 1 { Role::Manager } else { Role::Worker });
        let volume = ReportedVolume { name: name.to_owned(), ..ReportedVolume::default() };
        node.description.as_mut().unwrap().volumes.push(volume);
        node
    };
    let (first, second) = (held(1, "db-data"), held(2, "db-data"));
    let claim =
        VolumeClaim::new(ClaimId::from_bytes(id(50)), ("db", Slot::Number(1)), "db-data", &first);
    let objects = [Object::Node(Arc::new(first)), Object::Node(Arc::new(second))];
    put(&api.store(), objects.into_iter().chain([Object::Claim(Arc::new(claim))]).collect()).await;
}

#[tokio::test]
async fn volume_is_detached_and_used_again() {
    let api = TestApi::manager().await;
    with_data(&api).await;
    let states = async || {
        let listed = api.get("/x/v1/volumes").await.json();
        let rows = listed.as_array().unwrap().iter();
        let row = |it: &Value| format!("{} {}", it["Hostname"], it["State"]).replace('"', "");
        rows.map(row).collect::<Vec<_>>()
    };
    assert_eq!(states().await, ["vm unused", "vm2 unused copy"]);
    let req = async |what: &str, volume: &str| {
        api.post(&format!("/x/v1/volumes/{what}"), &json!({ "Volume": volume })).await
    };
    let unclear = req("detach", "db-data").await;
    assert_eq!(
        unclear.message(),
        "volume db-data is on several nodes: name one of vm/db-data, vm2/db-data"
    );
    let foreign = req("detach", "vm2/db-data").await;
    assert_eq!(foreign.message(), "no service has its data in volume db-data of vm2");
    assert_eq!(req("detach", "vm/db-data").await.status, StatusCode::OK);
    assert_eq!(states().await[0], "vm detached");
    assert_eq!(req("use", "vm2/db-data").await.status, StatusCode::OK);
    let view = api.store().view();
    let claim = view.claims.values().next().unwrap();
    assert_eq!((claim.host.as_str(), claim.generation, claim.detached), ("vm2", 2, false));
    assert_eq!(req("use", "vm3/db-data").await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn volume_that_a_service_needs_is_not_removed() {
    let api = TestApi::manager().await;
    with_data(&api).await;
    let service = json!({
        "Name": "db", "Mode": {"Replicated": {"Replicas": 0}},
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox:latest"}},
    });
    assert_eq!(api.post("/services/create", &service).await.status, StatusCode::CREATED);
    let remove = async |volume: &str, force: bool| {
        let request = json!({ "Volume": volume, "Force": force });
        api.post("/x/v1/volumes/remove", &request).await
    };
    let refused = remove("vm/db-data", true).await;
    assert_eq!(refused.status, StatusCode::CONFLICT);
    let ways = ["has the data of db", "swarm service rm db", "swarm volume detach vm/db-data"];
    assert!(ways.iter().all(|way| refused.message().contains(way)), "{}", refused.message());
    assert_eq!(remove("none", false).await.status, StatusCode::NOT_FOUND);
    assert_eq!(remove("none", true).await.status, StatusCode::OK);
}

#[tokio::test]
async fn import_claims_the_named_copy_and_refuses_wrong_replicas() {
    let api = TestApi::manager().await;
    with_data(&api).await;
    let import = async |replicas: Value| {
        let container =
            json!({"Image": "busybox", "Mounts": [{"Source": "db-data", "Target": "/data"}]});
        let spec = json!({"Name": "old", "Mode": {"Replicated": {"Replicas": 2}}, "TaskTemplate": {"ContainerSpec": container}});
        api.post("/x/v1/services/import", &json!({"Spec": spec, "Replicas": replicas})).await
    };
    let replica = |slot: Value, node: u8| json!({"Slot": slot, "Node": NodeId::from_bytes(id(node)), "State": "running"});
    for (replicas, expected) in [
        (json!([replica(json!(0), 2)]), "Replicas.Slot"),
        (json!([replica(Value::Null, 2)]), "Replicas.Slot"),
        (json!([replica(json!(1), 1), replica(json!(1), 2)]), "Replicas.Slot"),
        ((1..=3).map(|slot| replica(json!(slot), 2)).collect(), "at most as many"),
        (json!([replica(json!(1), 9)]), "not found"),
    ] {
        let message = import(replicas).await.message();
        assert!(message.contains(expected), "{message}");
    }
    assert!(api.store().view().service_named("old").is_none());
    assert_eq!(
        import(json!([replica(json!(1), 2), replica(json!(3), 2)])).await.status,
        StatusCode::CREATED
    );
    let view = api.store().view();
    let claims: Vec<_> =
        view.claim_table.of_service("old").map(|it| (it.host.as_str(), it.data_set)).collect();
    assert!(claims.len() == 2 && claims[0] == claims[1] && claims[0].0 == "vm2", "{claims:?}");
}
