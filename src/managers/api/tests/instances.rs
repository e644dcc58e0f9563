//! Tests of services with instances outside of the cluster.

use serde_json::json;
use swarm_app::ChangeOrigin;
use swarm_app::services::instances;
use swarm_dispatcher::Dispatcher;
use swarm_domain::service::instance::{ExternalInstanceIdAndUrl, InstanceHealth, Registration};
use swarm_state::ObjectKey;

use super::*;

#[tokio::test]
async fn instances_are_registered_listed_and_deregistered() {
    let api = TestApi::manager().await;
    api.web().await;
    let path = "/api/services/register";
    let said = |last: u8| {
        json!({ "Name": "db", "Address": format!("192.0.2.{last}:5432"), "Labels": {"a": "b"},
                "Version": "17", "Healthcheck": {"Test": ["TCP"]} })
    };
    for last in [6, 5, 5] {
        let response = api.post(path, &said(last)).await;
        assert_eq!(response.status, StatusCode::OK, "{response:?}");
    }
    let position = api.store().view().position;
    assert_eq!(api.post(path, &said(5)).await.status, StatusCode::OK);
    assert_eq!(api.store().view().position, position, "what is known is not written again");

    // Docker's client counts and lists the instances; they serve once their check has passed.
    let shown = async |path: &str| api.get(path).await.json();
    let service = shown("/services/db").await;
    let first = &service["Instances"][0];
    assert_eq!((&first["Address"], &first["Version"]), (&json!("192.0.2.5:5432"), &json!("17")));
    assert_eq!(first["Health"], "starting");
    let mut db = (**api.store().view().service_named("db").unwrap()).clone();
    db.instances[1].health = InstanceHealth::Healthy;
    put(&api.store(), vec![Object::Service(Arc::new(db))]).await;
    let counted = shown("/services?status=true&filters=%7B%22name%22%3A%5B%22db%22%5D%7D").await;
    assert_eq!(counted[0]["ServiceStatus"]["RunningTasks"], 1);
    assert_eq!(counted[0]["ServiceStatus"]["DesiredTasks"], 2);
    let tasks = shown("/tasks?filters=%7B%22service%22%3A%5B%22db%22%5D%7D").await;
    assert_eq!(tasks[1]["Spec"]["ContainerSpec"]["Image"], "192.0.2.6:5432");
    assert_eq!((&tasks[0]["Status"]["State"], &tasks[1]["Slot"]), (&json!("starting"), &json!(2)));

    // The service refuses to run tasks; its labels can be changed like those of others.
    let mut spec = service["Spec"].clone();
    let update = format!("/services/db/update?version={}", service["Version"]["Index"]);
    spec["Mode"]["Replicated"]["Replicas"] = json!(3);
    let refused = api.post(&update, &spec).await;
    assert!(refused.message().contains("swarm service register db --address"), "{refused:?}");
    spec["Mode"]["Replicated"]["Replicas"] = json!(0);
    spec["TaskTemplate"]["ForceUpdate"] = json!(1);
    let refused = api.post(&update, &spec).await;
    assert!(refused.message().contains("has no tasks"), "{refused:?}");
    spec["TaskTemplate"]["ForceUpdate"] = json!(0);
    spec["Labels"] = json!({"c": "d"});
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!("external:latest");
    assert_eq!(api.post(&update, &spec).await.status, StatusCode::OK);
    let service = shown("/services/db").await;
    assert_eq!(service["Instances"].as_array().unwrap().len(), 2);
    assert_eq!(service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"], "external");

    let gone = api.delete("/api/services/db?address=192.0.2.7:5432").await;
    assert_eq!(gone.message(), "instance of db 192.0.2.7:5432 not found");
    for last in [5, 6] {
        let path = format!("/api/services/db?address=192.0.2.{last}:5432");
        assert_eq!(api.delete(&path).await.status, StatusCode::OK);
    }
    assert_eq!(api.get("/services/db").await.status, StatusCode::NOT_FOUND);
}

/// Removes a service as the planner does when the last instance has expired: marks it, and deletes it after a pause. Without a
/// pause, both take one commit. Does nothing if the service has been written since it was read.
async fn expire(env: &Env, store: &Store, service: &Service, pause: Option<u64>) {
    let propose = |changes| store.propose(None, changes, Duration::from_secs(1));
    let object = Object::Service(Arc::new(Service { removing: true, ..service.clone() }));
    let mark = Change::Put { object, expect: Precondition::At(service.meta.revision) };
    let delete = |expect| Change::Delete { key: ObjectKey::Service(service.id), expect };
    let Some(pause) = pause else {
        propose(vec![delete(Precondition::At(service.meta.revision))]).await.ok();
        return;
    };
    if propose(vec![mark]).await.is_ok() {
        env.clock.sleep(Duration::from_millis(pause)).await;
        propose(vec![delete(Precondition::Any)]).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn registration_that_races_with_the_removal_of_its_service_takes_effect() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let sleep = |millis| env.clock.sleep(Duration::from_millis(millis));
    for (start, pause) in
        (0..8).flat_map(|it| [None, Some(0), Some(100)].map(|pause| (it * 5, pause)))
    {
        let store = Store::in_memory_with_latency(env.clone(), Duration::from_millis(10));
        fill(&store, ClusterSpec::default()).await;
        let dispatcher = Dispatcher::simulated(&env, &store, &scope);
        let app = swarm_app::fixtures::app_without_engine(
            &env,
            &store,
            dispatcher,
            NodeId::from_bytes(id(1)),
            &scope,
        );
        let register = async |address: &str| {
            let registration =
                Registration { name: "db".into(), address: address.into(), ..Default::default() };
            let alias = ExternalInstanceIdAndUrl::default();
            instances::register(&app, &ChangeOrigin::daemon(), &registration, &alias).await
        };
        register("192.0.2.5:80").await.unwrap();
        let before = Arc::clone(store.view().service_named("db").unwrap());

        let registration = async {
            sleep(start).await;
            register("192.0.2.6:80").await
        };
        let removal = async {
            sleep(12).await;
            expire(&env, &store, &before, pause).await;
        };
        let (registered, ()) = tokio::join!(registration, removal);

        let view = store.view();
        let after = view.service_named("db").filter(|it| !it.removing);
        let case = format!("start {start} ms, pause {pause:?}");
        assert_eq!(registered.map(Some), Ok(after.map(|it| it.id)), "{case}");
        assert_eq!(after.unwrap().instances.last().unwrap().at.to_string(), "192.0.2.6:80");
    }
}

#[tokio::test]
async fn unroutable_registration_is_rejected_with_its_field() {
    let api = TestApi::manager().await;
    api.web().await;
    let told = async |said: Value| {
        let response = api.post("/api/services/register", &said).await;
        assert!(response.status.is_client_error(), "{response:?}");
        response.message()
    };
    let at = "192.0.2.5:80";
    let taken = told(json!({ "Name": "web", "Address": at })).await;
    assert_eq!(taken, "invalid Name: web is a service of the swarm: choose another name");
    let inside = told(json!({ "Name": "db", "Address": "10.0.0.9:80" })).await;
    assert!(
        inside.starts_with("invalid Address: 10.0.0.9 is in the swarm network default"),
        "{inside}"
    );
    let name = told(json!({ "Name": "d b", "Address": at })).await;
    assert_eq!(name, "invalid Name: name must be valid as a DNS name component");
    let network = told(json!({ "Name": "db", "Address": at, "Networks": ["nope"] })).await;
    assert!(network.contains("network nope not found"), "{network}");
    let command = json!({ "Test": ["CMD-SHELL", "true"] });
    let command = told(json!({ "Name": "db", "Address": at, "Healthcheck": command })).await;
    assert!(command.ends_with("`swarm policy allow docker-socket bind-mount=/`"), "{command}");
    assert_eq!(api.get("/services").await.json().as_array().unwrap().len(), 1);
}

fn registry_style(id: &str, last: u8) -> Value {
    json!({ "id": id, "name": "shop", "version": "1.0.0", "endpoint": format!("http://192.0.2.{last}:8080"),
            "health_check": "/health", "metadata": {"team": "a"} })
}

#[tokio::test]
async fn an_instance_with_an_id_is_listed_moved_and_deregistered_by_it() {
    let api = TestApi::manager().await;
    let web = api.web().await;
    for (id, last) in [("shop-1", 7), ("shop-2", 8), ("shop-1", 7), ("shop-2", 9)] {
        let response = api.post("/api/services/register", &registry_style(id, last)).await;
        assert_eq!(response.json()["InstanceID"], id, "{response:?}");
    }
    let instances = api.get("/api/services/shop-2").await.json()["Instances"].take();
    assert_eq!(instances.as_array().unwrap().len(), 2);
    let expected = json!({ "ID": "shop-2", "Endpoint": "http://192.0.2.9:8080", "Address": "192.0.2.9:8080",
        "Version": "1.0.0", "Labels": {"team": "a"}, "Healthcheck": {"Test": ["HTTP", "/health"]} });
    expected
        .as_object()
        .unwrap()
        .iter()
        .for_each(|(key, value)| assert_eq!(&instances[1][key], value));

    assert_eq!(api.delete("/api/services/shop-1").await.status, StatusCode::OK);
    assert_eq!(api.get("/api/services/shop").await.json()["Instances"][0]["ID"], "shop-2");
    // The ID of an instance that is gone may happen to begin the ID of a service.
    for gone in ["shop-1", &web.id.to_string()[..1]] {
        assert_eq!(
            api.delete(&format!("/api/services/{gone}")).await.status,
            StatusCode::NOT_FOUND
        );
    }
    assert_eq!(api.delete("/api/services/shop-2").await.status, StatusCode::OK);
    assert_eq!(api.get("/api/services").await.json().as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn errors_name_the_registry_style_field() {
    let api = TestApi::manager().await;
    api.web().await;
    for (key, value, expected) in [
        (
            "endpoint",
            json!("http://shop.example:80"),
            "invalid endpoint: \"shop.example:80\" is not an IPv4",
        ),
        ("endpoint", json!("tcp://192.0.2.7"), "invalid endpoint: the port is missing"),
        ("endpoint", json!("http://a:b@192.0.2.7"), "invalid endpoint: remove the user name"),
        ("endpoint", json!(null), "invalid endpoint: give a URL"),
        ("endpoint", json!("https://192.0.2.7"), "invalid health_check: HTTPS checks are not"),
        ("health_check", json!("health"), "invalid health_check: expected a path"),
        (
            "health_check",
            json!("http://192.0.2.8:8080/up"),
            "invalid health_check: expected a path",
        ),
        ("metadata", json!({"a": 1}), "invalid metadata: expected an object"),
        ("address", json!("192.0.2.7:80"), "invalid endpoint: Address sets the same thing"),
        ("id", json!("a/b"), "invalid id: use only"),
        ("id", json!("web"), "invalid id: web already identifies the service web"),
        ("port", json!(80), "invalid port: unknown field: expected one of id, name"),
    ] {
        let mut body = registry_style("shop-1", 7);
        body[key] = value;
        let message = api.post("/api/services/register", &body).await.message();
        assert!(message.starts_with(expected), "{body}: {message}");
    }
}
