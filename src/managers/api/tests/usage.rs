//! Tests of the resource usage of nodes and tasks.

use std::collections::BTreeSet;

use serde_json::json;
use swarm_domain::service::autoscale::AutoscaleState;
use swarm_domain::stack::labels::LABEL_LAST_DEPLOY;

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
    api.logs.usage.lock().0 = vec![reading];
    let shown = api.get("/x/v1/usage").await.json();
    let at = |path: &str| shown.pointer(path).cloned().unwrap_or_default();
    assert_eq!(at("/Nodes/0/Usage/0/NanoCPUs"), 9);
    assert_eq!(at("/Tasks/1/Usage/0/MemoryBytes"), 1 << 20);
    assert_eq!((at("/Tasks/0/Name"), at("/Tasks/0/Service")), ("web.1".into(), "web".into()));
    assert_eq!(at("/Silent").as_array().unwrap().len(), 1);
    assert!(api.logs.usage.lock().1.tasks.is_empty(), "all were asked");

    // The client asks for the tasks of one service, and for the past.
    let shown = api.get("/x/v1/usage?service=web&since=1795241000&step=60").await.json();
    assert_eq!(shown["Silent"], json!([]), "nobody asked the other node");
    let query = api.logs.usage.lock().1.clone();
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
    assert_eq!((write(&scale).await, request(&api)), (Some(json!(7)), Some(3)));

    // The end of autoscaling keeps the current tasks, or returns to the number in the spec.
    let found = AutoscaleState { replicas: 8, spec_replicas: 3, ..AutoscaleState::default() };
    let found = Service { scaled: Some(found), ..(*service(&api)).clone() };
    put(&api.store(), vec![Object::Service(Arc::new(found))]).await;
    let before = service(&api);
    assert_eq!(api.delete(&format!("{path}?replicas=5")).await.status, StatusCode::BAD_REQUEST);
    assert_eq!(api.delete(&format!("{path}?replicas=spec")).await.status, StatusCode::OK);
    assert_eq!((service(&api).autoscale.clone(), request(&api)), (None, Some(3)));
    assert_eq!(service(&api).current, before.current);
    put(&api.store(), vec![Object::Service(before)]).await;
    assert_eq!(api.delete(path).await.status, StatusCode::OK);
    assert_eq!((service(&api).autoscale.clone(), request(&api)), (None, Some(8)));
}

impl TestApi {
    /// Autoscales `web`, whose spec has 3 replicas, between 2 and 9. The autoscaler has gone from 4 to 5 at the given time.
    async fn autoscale_web(&self, at: Timestamp) {
        let policy = json!({"Min": 2, "Max": 9, "CPU": 70});
        assert_eq!(self.post("/x/v1/services/web/autoscale", &policy).await.status, StatusCode::OK);
        let scaled =
            AutoscaleState { replicas: 5, before: 4, spec_replicas: 3, at, message: String::new() };
        let service = Service::clone(self.store().view().service_named("web").unwrap());
        put(
            &self.store(),
            vec![Object::Service(Arc::new(Service { scaled: Some(scaled), ..service }))],
        )
        .await;
    }

    async fn write_web_back(&self, count: u64, edit: fn(&mut Value)) -> TestResponse {
        let mut shown = self.get("/services/web").await.json();
        shown["Spec"]["Mode"]["Replicated"]["Replicas"] = json!(count);
        edit(&mut shown["Spec"]);
        self.post(
            &format!("/services/web/update?version={}", shown["Version"]["Index"]),
            &shown["Spec"],
        )
        .await
    }

    async fn replicas_of_web(&self) -> Value {
        self.get("/services/web").await.json()["Spec"]["Mode"]["Replicated"]["Replicas"].clone()
    }
}

fn force_update(spec: &mut Value) {
    let counter = &mut spec["TaskTemplate"]["ForceUpdate"];
    *counter = json!(counter.as_u64().unwrap_or_default() + 1);
}

#[tokio::test]
async fn an_explicit_scale_of_an_autoscaled_service_is_alike_on_every_route() {
    let api = TestApi::manager().await;
    api.web().await;
    for (route, count) in (0..4).flat_map(|route| (0..=10).map(move |count| (route, count))) {
        api.autoscale_web(Timestamp(1)).await;
        let action = json!({"Action": {"Kind": "scale", "Replicas": count}});
        let response = match route {
            0 => api.post("/api/containers/web/scale", &json!({"Replicas": count})).await,
            1 => api.post("/x/v1/services/web/apply", &action).await,
            2 => api.write_web_back(count, |_| {}).await,
            _ => api.write_web_back(count, force_update).await,
        };
        let is_allowed = (2..=9).contains(&count);
        assert_eq!(response.status.is_success(), is_allowed, "{route} {count}: {response:?}");
        assert_eq!(api.replicas_of_web().await, if is_allowed { count } else { 5 }, "{route}");
        if !is_allowed {
            assert!(response.message().contains("keeps 2 to 9 replicas"), "{response:?}");
        } else if count != 5 {
            let audited = api.audit_events("update").pop().unwrap();
            assert_eq!(audited.values["Replicas"], count.to_string(), "{route}");
        }
    }
}

#[tokio::test]
async fn a_deployment_or_an_unrelated_update_is_no_explicit_scale() {
    let api = TestApi::manager().await;
    api.web().await;
    api.autoscale_web(api.control.env.clock.now().after(Duration::from_secs(3600))).await;
    let outdated = api.write_web_back(4, force_update).await;
    assert!(outdated.json().to_string().contains("is ignored"), "{outdated:?}");
    assert_eq!(api.replicas_of_web().await, 5);
    api.write_web_back(4, |_| {}).await;
    let deployments: [fn(&mut Value); 2] = [
        |spec| spec["TaskTemplate"]["Runtime"] = json!(""),
        |spec| spec["Labels"] = json!({LABEL_LAST_DEPLOY: "2"}),
    ];
    for deploy in deployments {
        assert_eq!(api.write_web_back(3, deploy).await.status, StatusCode::OK);
        assert_eq!(api.replicas_of_web().await, 4);
    }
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
