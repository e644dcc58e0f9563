//! Tests of the resource usage of nodes and tasks.

use std::collections::BTreeSet;

use serde_json::json;
use swarm_domain::service::autoscale::AutoscaleState;

use super::*;

#[tokio::test]
async fn usage_is_shown_by_node_and_task_and_lists_unresponsive_nodes() {
    let api = TestApi::manager().await;
    let service = api.web().await;
    let tasks = [running(&service, 1), running(&service, 2)];
    let ids: BTreeSet<TaskId> = tasks.iter().map(|task| task.id).collect();
    let objects = tasks.map(|task| Object::Task(Arc::new(task)));
    let other = Object::Node(Arc::new(node(2, Role::Worker)));
    put(&api.store(), objects.into_iter().chain([other]).collect()).await;
    let used = |nano_cpus| Usage { nano_cpus, memory: 1 << 20, ..Usage::default() };
    let reading = NodeUsage {
        node: NodeId::from_bytes(id(1)),
        at: Timestamp(1_795_241_093_753_084_380),
        host: used(9),
        tasks: ids.iter().map(|task| (*task, used(7))).collect(),
        ..NodeUsage::default()
    };
    api.logs.usage.lock().unwrap().0 = vec![reading];
    let shown = api.get("/x/v1/usage").await.json();
    let at = |path: &str| shown.pointer(path).cloned().unwrap_or_default();
    assert_eq!(at("/Nodes/0/Usage/0/NanoCPUs"), 9);
    assert_eq!(at("/Tasks/1/Usage/0/MemoryBytes"), 1 << 20);
    assert_eq!((at("/Tasks/0/Name"), at("/Tasks/0/Service")), ("web.1".into(), "web".into()));
    assert_eq!(at("/Silent").as_array().unwrap().len(), 1);
    assert!(api.logs.usage.lock().unwrap().1.tasks.is_empty(), "all were asked");

    // The client asks for the tasks of one service, and for the past.
    let shown = api.get("/x/v1/usage?service=web&since=1795241000&step=60").await.json();
    assert_eq!(shown["Silent"], json!([]), "nobody asked the other node");
    let query = api.logs.usage.lock().unwrap().1.clone();
    assert_eq!((query.tasks, query.step), (ids, Duration::from_secs(60)));
    assert_eq!(query.since, Some(Timestamp(1_795_241_000_000_000_000)));
    let none = api.get("/x/v1/usage?service=nope").await;
    assert_eq!(none.status, StatusCode::NOT_FOUND);
    let wrong = api.get("/x/v1/usage?since=yesterday").await;
    assert_eq!(wrong.status, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn autoscaling_does_not_overwrite_the_replica_count_in_the_spec() {
    let api = TestApi::manager().await;
    api.web().await;
    let path = "/x/v1/services/web/autoscale";
    let wrong = api.post(path, &json!({"Max": 9, "Load": 70})).await;
    assert_eq!(wrong.status, StatusCode::BAD_REQUEST);
    assert!(wrong.message().contains("unknown field `Load`"), "{wrong:?}");
    let wrong = api.post(path, &json!({"Min": 10, "Max": 9, "CPU": 70})).await;
    assert!(wrong.message().contains("min <= max"), "{wrong:?}");
    let lower = api.post(path, &json!({"max": 9, "cpu": 70})).await;
    assert_eq!(lower.status, StatusCode::OK, "members may be in lower case");

    // The response shows the replica count that autoscaling has chosen; a client that writes it back does not set it.
    let service = |api: &TestApi| Arc::clone(api.store().view().service_named("web").unwrap());
    let scaled =
        AutoscaleState { replicas: 5, before: 3, spec_replicas: 3, ..AutoscaleState::default() };
    let found = Service { scaled: Some(scaled.clone()), ..(*service(&api)).clone() };
    put(&api.store(), vec![Object::Service(Arc::new(found))]).await;
    let replicas = |shown: &Value| shown.pointer("/Spec/Mode/Replicated/Replicas").cloned();
    let request = |api: &TestApi| {
        let view = api.store().view();
        view.current_spec(&service(api)).unwrap().replicas()
    };
    let write = async |change: &dyn Fn(&mut Value)| {
        let shown = api.get("/services/web").await.json();
        assert_eq!(shown["Autoscale"]["CPU"], 70);
        let mut spec = shown["Spec"].clone();
        change(&mut spec);
        let path = format!("/services/web/update?version={}", shown["Version"]["Index"]);
        assert_eq!(api.post(&path, &spec).await.status, StatusCode::OK);
        replicas(&api.get("/services/web").await.json())
    };
    let label = |spec: &mut Value| spec["Labels"] = json!({"a": "b"});
    assert_eq!((write(&label).await, request(&api)), (Some(json!(5)), Some(3)));
    assert_eq!(service(&api).scaled, Some(scaled));
    let scale = |spec: &mut Value| spec["Mode"]["Replicated"]["Replicas"] = json!(7);
    assert_eq!((write(&scale).await, request(&api)), (Some(json!(7)), Some(7)));

    // The end of autoscaling keeps the current tasks, or returns to the number in the spec.
    let found = AutoscaleState { replicas: 8, spec_replicas: 7, ..AutoscaleState::default() };
    let found = Service { scaled: Some(found), ..(*service(&api)).clone() };
    put(&api.store(), vec![Object::Service(Arc::new(found))]).await;
    let before = service(&api);
    assert_eq!(api.delete(&format!("{path}?replicas=5")).await.status, StatusCode::BAD_REQUEST);
    assert_eq!(api.delete(&format!("{path}?replicas=spec")).await.status, StatusCode::OK);
    assert_eq!((service(&api).autoscale.clone(), request(&api)), (None, Some(7)));
    assert_eq!(service(&api).current, before.current);
    put(&api.store(), vec![Object::Service(before)]).await;
    assert_eq!(api.delete(path).await.status, StatusCode::OK);
    assert_eq!((service(&api).autoscale.clone(), request(&api)), (None, Some(8)));
}

#[tokio::test]
async fn scaling_refuses_a_count_that_autoscaling_would_not_keep() {
    let api = TestApi::manager().await;
    api.web().await;
    let night = json!({"Start": "0 22 * * *", "End": "0 6 * * *", "Max": 12});
    let policy = json!({"Min": 2, "Max": 9, "CPU": 70, "Schedules": [night]});
    assert_eq!(api.post("/x/v1/services/web/autoscale", &policy).await.status, StatusCode::OK);
    let service = || Arc::clone(api.store().view().service_named("web").unwrap());
    let scaled = AutoscaleState { replicas: 5, spec_replicas: 3, ..AutoscaleState::default() };
    let found = Service { scaled: Some(scaled), ..(*service()).clone() };
    put(&api.store(), vec![Object::Service(Arc::new(found))]).await;

    let scale =
        async |count: u64| api.post("/api/containers/web/scale", &json!({"Replicas": count})).await;
    let before = service().current;
    for (count, kept) in [(1, "keeps 2 to 12 replicas"), (13, "keeps 2 to 12"), (3, "keeps 5")] {
        let refused = scale(count).await;
        assert!(refused.message().contains(kept), "{count}: {refused:?}");
        assert_eq!(service().current, before);
    }
    assert_eq!(scale(4).await.status, StatusCode::OK);
    assert_eq!(api.store().view().current_spec(&service()).unwrap().replicas(), Some(4));
}

#[tokio::test]
async fn service_capacity_is_reported_with_its_running_tasks() {
    let api = TestApi::manager().await;
    let service = api.web().await;
    put(&api.store(), vec![Object::Task(Arc::new(running(&service, 1)))]).await;
    let told = api.get("/x/v1/services/web/room").await.json();
    assert_eq!(told, json!({ "Running": 1, "Room": 1_000 }));
    assert_eq!(api.get("/x/v1/services/nope/room").await.status, StatusCode::NOT_FOUND);
}
