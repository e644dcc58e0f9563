//! Tests of images and their registries: builds without a registry, credentials.

use serde_json::json;
use swarm_domain::container::RegistryAuth;
use swarm_domain::node::LocalImage;

use super::*;

/// Records what nodes have under the name of a service's image.
async fn built(api: &TestApi, images: &[(u8, &str, bool)]) {
    let nodes = images.iter().map(|(number, id, is_outdated)| {
        let mut node = node(*number, Role::Manager);
        let image = LocalImage {
            id: format!("sha256:{id}"),
            is_outdated: *is_outdated,
            outdated_until: None,
        };
        node.description.as_mut().unwrap().local_images.insert("web".to_owned(), image);
        Object::Node(Arc::new(node))
    });
    put(&api.store(), nodes.collect()).await;
}

#[tokio::test]
async fn new_local_build_replaces_tasks_after_a_registry_lookup() {
    let api = TestApi::manager().await;
    let task = running(&*api.web().await, 1);
    put(&api.store(), vec![Object::Task(Arc::new(task))]).await;
    built(&api, &[(1, "new", true)]).await;
    let update = async |asks: bool| {
        let shown = api.get("/services/web").await.json();
        assert_eq!(shown["NewerImage"], true);
        let image = shown["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"].as_str().unwrap();
        if asks {
            let asked = api.get(&format!("/v1.41/distribution/{image}/json")).await;
            assert_eq!(asked.status, StatusCode::SERVICE_UNAVAILABLE, "there is no engine");
        }
        let path = format!("/services/web/update?version={}", shown["Version"]["Index"]);
        let response = api.post(&path, &shown["Spec"]).await.json();
        let shown = api.get("/services/web").await.json();
        (shown["Spec"]["TaskTemplate"]["ForceUpdate"].clone(), response["Warnings"].clone())
    };
    assert_eq!(update(false).await, (json!(0), Value::Null), "another change starts nothing new");
    assert_eq!(update(true).await, (json!(1), Value::Null));
    built(&api, &[(1, "new", true), (2, "old", false)]).await;
    let (count, warnings) = update(true).await;
    assert_eq!(count, 2);
    let text = warnings[0].as_str().unwrap();
    assert!(text.contains("new on vm") && text.contains("old on vm2"), "{text}");
}

#[tokio::test]
async fn credentials_are_renewed_without_a_new_version() {
    let api = TestApi::manager().await;
    let mut body = sample("POST services/create (docker CLI 28)");
    for (name, image) in [("app", "r.io/app:1"), ("api", "r.io/api:1"), ("web", "busybox:1")] {
        body["Name"] = json!(name);
        body["TaskTemplate"]["ContainerSpec"]["Image"] = json!(image);
        assert_eq!(api.post("/services/create", &body).await.status, StatusCode::CREATED);
    }
    let before = api.get("/services/app").await.json();
    let renew = async |auth: &str| {
        let request = Request::post("/x/v1/registry-auth").header("x-registry-auth", auth);
        api.send_and_read(request.body(Body::from("{}")).unwrap()).await
    };
    let auth = RegistryAuth::of(&json!({"serveraddress": "https://r.io/v1/", "password": "new"}));
    let response = renew(auth.expose()).await;
    assert_eq!(response.json(), json!({"Services": ["api", "app"]}));
    assert_eq!(api.get("/services/app").await.json(), before, "nothing that anybody can see");
    let view = api.store().view();
    let known = |name: &str| {
        let spec = view.current_spec(view.service_named(name).unwrap()).unwrap();
        spec.task_template.container_spec.registry_auth().cloned()
    };
    assert_eq!((known("app"), known("web")), (Some(auth), None));
    let wrong = renew("e30=").await;
    assert_eq!(wrong.status, StatusCode::BAD_REQUEST);
    assert!(wrong.message().contains("serveraddress"), "{}", wrong.message());
}
