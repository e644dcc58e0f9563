//! Tests of what an admin sets for a team's stack (quotas, labels), and of the check of a whole deployment.

use serde_json::json;
use swarm_domain::access::STACK;

use super::*;

fn service(name: &str, replicas: u64, nano_cpus: u64) -> Value {
    json!({
        "Name": name,
        "Labels": {STACK: name.split('_').next().unwrap()},
        "Mode": {"Replicated": {"Replicas": replicas}},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "app", "Mounts": [{"Type": "volume", "Source": "shop_data", "Target": "/data"}]},
            "Resources": {"Reservations": {"NanoCPUs": nano_cpus}},
        },
    })
}

impl TestApi {
    pub(super) async fn limit_stack(&self, limits: Value) {
        let cluster = self.get("/swarm").await.json();
        let mut spec = cluster["Spec"].clone();
        spec["Stacks"] = json!([limits]);
        let path = format!("/swarm/update?version={}", cluster["Version"]["Index"]);
        let response = self.post(&path, &spec).await;
        assert_eq!(response.status, StatusCode::OK, "{response:?}");
    }

    async fn update_path(&self, name: &str) -> String {
        let version =
            self.get(&format!("/services/{name}")).await.json()["Version"]["Index"].take();
        format!("/services/{name}/update?version={version}")
    }
}

#[tokio::test]
async fn a_quota_limits_every_way_to_more_tasks() {
    let api = TestApi::manager().await;
    api.limit_stack(json!({"Name": "shop", "NanoCPUs": 2_000_000_000, "Tasks": 6})).await;
    let ci = api.account("ci", json!({"Role": "deployer", "Stack": "shop"})).await;
    let post =
        async |path: &str, body: Value| api.remote_request(&ci, Method::POST, path, &body).await;
    let created = post("/services/create", service("shop_web", 3, 500_000_000)).await;
    assert_eq!(created.status, StatusCode::CREATED, "{created:?}");
    let update = api.update_path("shop_web").await;
    for (path, body, expected) in [
        (
            "/services/create",
            service("shop_db", 1, 600_000_000),
            "2.1 CPUs, which exceeds its quota of 2 CPUs",
        ),
        ("/services/create", service("shop_db", 4, 0), "7 tasks"),
        (&update, service("shop_web", 5, 500_000_000), "2.5 CPUs"),
        ("/api/containers/shop_web/scale", json!({"Replicas": 5}), "2.5 CPUs"),
        ("/x/v1/services/shop_web/autoscale", json!({"Min": 1, "Max": 8, "CPU": 70}), "4 CPUs"),
    ] {
        let refused = post(path, body).await;
        assert_eq!(refused.status, StatusCode::FORBIDDEN, "{path}: {refused:?}");
        assert!(refused.message().contains(expected), "{refused:?}");
    }
    let other = api.post("/services/create", &service("blog_web", 9, 500_000_000)).await;
    assert_eq!(other.status, StatusCode::CREATED, "other stacks have no quota");
    // A stack above a lowered quota can still shrink.
    api.limit_stack(json!({"Name": "shop", "Tasks": 1})).await;
    assert_eq!(post(&update, service("shop_web", 2, 500_000_000)).await.status, StatusCode::OK);
}

#[tokio::test]
async fn concurrent_requests_share_a_quota() {
    let api = TestApi::manager().await;
    api.limit_stack(json!({"Name": "shop", "Tasks": 3})).await;
    let specs: Vec<_> = (0..8).map(|number| service(&format!("shop_{number}"), 1, 0)).collect();
    let requests = specs.iter().map(|spec| api.post("/services/create", spec));
    let responses = futures::future::join_all(requests).await;
    assert_eq!(responses.iter().filter(|it| it.status == StatusCode::CREATED).count(), 3);
}

#[tokio::test]
async fn an_admins_labels_neither_block_a_deployer_nor_get_lost() {
    let api = TestApi::manager().await;
    let ci = api.account("ci", json!({"Role": "deployer", "Stack": "shop"})).await;
    let post =
        async |path: &str, body: &Value| api.remote_request(&ci, Method::POST, path, body).await;
    let plain = service("shop_db", 1, 0);
    assert_eq!(post("/services/create", &plain).await.status, StatusCode::CREATED);
    let mut labelled = plain.clone();
    let backup =
        json!({"swarm.backup.schedule": "0 3 * * *", "swarm.backup.to": "s3://backups/shop"});
    labelled["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["VolumeOptions"] =
        json!({"Labels": backup});
    labelled["Labels"]["swarm.priority"] = "10".into();
    let update = async |body: &Value| post(&api.update_path("shop_db").await, body).await;
    assert_eq!(update(&labelled).await.status, StatusCode::FORBIDDEN);
    let by_admin = api.post(&api.update_path("shop_db").await, &labelled).await;
    assert_eq!(by_admin.status, StatusCode::OK, "{by_admin:?}");
    let assert_kept = async |response: TestResponse| {
        assert_eq!(response.status, StatusCode::OK, "{response:?}");
        let spec = api.get("/services/shop_db").await.json()["Spec"].take();
        let mount = &spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0];
        assert_eq!(mount["VolumeOptions"]["Labels"], backup);
        assert_eq!(spec["Labels"]["swarm.priority"], "10");
    };
    assert_kept(post("/x/v1/services/shop_db/rollback", &json!({})).await).await;
    assert_kept(update(&labelled).await).await;
    let omitted = update(&plain).await;
    assert!(omitted.json()["Warnings"][0].as_str().unwrap().contains("keeps the labels"));
    assert_kept(omitted).await;
    for (pointer, value) in [
        ("/Labels/swarm.priority", "99"),
        (
            "/TaskTemplate/ContainerSpec/Mounts/0/VolumeOptions/Labels/swarm.backup.to",
            "s3://elsewhere/shop",
        ),
        ("/TaskTemplate/ContainerSpec/Mounts/0/Source", "shop_other"),
    ] {
        let mut changed = labelled.clone();
        *changed.pointer_mut(pointer).unwrap() = value.into();
        assert_eq!(update(&changed).await.status, StatusCode::FORBIDDEN, "{pointer}");
    }
    assert_eq!(api.post(&api.update_path("shop_db").await, &plain).await.status, StatusCode::OK);
    assert!(
        api.get("/services/shop_db").await.json()["Spec"]["Labels"]["swarm.priority"].is_null()
    );
}

#[tokio::test]
async fn the_check_of_a_deployment_names_every_rejected_service_and_changes_nothing() {
    let api = TestApi::manager().await;
    api.limit_stack(json!({"Name": "shop", "Tasks": 3})).await;
    let ci = api.account("ci", json!({"Role": "deployer", "Stack": "shop"})).await;
    let labels = json!({STACK: "shop"});
    let mut web = service("shop_web", 2, 0);
    web["TaskTemplate"]["Networks"] = json!([{"Target": "shop_default"}]);
    web["TaskTemplate"]["ContainerSpec"]["Secrets"] = json!([{
        "SecretID": "0".repeat(25), "SecretName": "shop_key",
        "File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 292},
    }]);
    let mut agent = service("shop_agent", 1, 0);
    agent["TaskTemplate"]["ContainerSpec"]["Mounts"] =
        json!([{"Type": "bind", "Source": "/", "Target": "/h"}]);
    let steps = json!({"Steps": [
        {"Name": "shop_default", "Change": {"CreateNetwork": {"Name": "shop_default", "Driver": "overlay", "Labels": labels}}},
        {"Name": "shop_key", "Change": {"CreateSecret": {"Name": "shop_key", "Data": "eA==", "Labels": labels}}},
        {"Name": "shop_web", "Change": {"CreateService": web}},
        {"Name": "shop_agent", "Change": {"CreateService": agent}},
        {"Name": "shop_db", "Change": {"CreateService": service("shop_db", 2, 0)}},
    ]});
    let response = api.remote_request(&ci, Method::POST, "/x/v1/stacks/check", &steps).await;
    let rejections = response.json()["Rejections"].take();
    let names: Vec<_> = rejections.as_array().unwrap().iter().map(|it| &it["Name"]).collect();
    assert_eq!(names, ["shop_agent", "shop_db"], "{rejections}");
    assert!(rejections[1]["Message"].as_str().unwrap().contains("4 tasks"), "{rejections}");
    let view = api.store().view();
    assert!(view.services.is_empty() && view.secrets.is_empty());
    assert!(view.networks_named("shop_default").is_none());
}

#[tokio::test]
async fn only_an_admin_changes_limits_and_those_that_are_not_named_stay() {
    let (api, path) = (TestApi::manager().await, "/x/v1/stacks/shop/limits");
    api.limit_stack(json!({"Name": "shop", "Tasks": 3, "Domains": ["shop.test"]})).await;
    let ci = api.account("ci", json!({"Role": "deployer", "Stack": "shop"})).await;
    let change = json!({"BackupLocations": ["/b"]});
    assert_eq!(
        api.remote_request(&ci, Method::POST, path, &change).await.status,
        StatusCode::FORBIDDEN
    );
    assert_eq!(api.post(path, &change).await.status, StatusCode::NO_CONTENT);
    for wrong in
        [json!({"BackupLocations": ["b"]}), json!({"Domains": ["a b"]}), json!({"Task": 1})]
    {
        assert_eq!(api.post(path, &wrong).await.status, StatusCode::BAD_REQUEST, "{wrong}");
    }
    assert_eq!(
        api.remote_request(&ci, Method::GET, path, &Value::Null).await.json(),
        json!({"Name": "shop", "Tasks": 3, "Domains": ["shop.test"], "BackupLocations": ["/b"]})
    );
}
