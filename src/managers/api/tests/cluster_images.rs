//! Tests of looking up, listing and removing cluster images. `tests/operator/images` covers pushes.

use serde_json::json;
use swarm_domain::cluster_image::ClusterImage;
use swarm_state::fixtures::cluster_image;

use super::*;

async fn manager_with_image() -> (TestApi, String) {
    let api = TestApi::manager().await;
    let tags = ["1".to_owned(), "latest".to_owned()].into();
    let holders = [NodeId::from_bytes(id(1))].into();
    let image = ClusterImage { tags, holders, ..cluster_image("shop/web", "{}", &[]) };
    let digest = image.digest.to_string();
    put(&api.store(), vec![Object::ClusterImage(Arc::new(image))]).await;
    (api, digest)
}

#[tokio::test]
async fn tags_of_cluster_images_are_resolved_without_an_engine() {
    let (api, digest) = manager_with_image().await;
    let path = "/v1.41/distribution/swarm.invalid/shop/web:1/json";
    let found = api.get(path).await.json();
    assert_eq!(
        (&found["Descriptor"]["digest"], &found["Platforms"][0]["architecture"]),
        (&json!(digest), &json!("amd64"))
    );
    assert_eq!(api.get(&path.replace(":1", ":2")).await.status, StatusCode::NOT_FOUND);
    let other = api.account("ci", json!({"Role": "deployer", "Stack": "blog"})).await;
    assert_eq!(
        api.remote_request(&other, Method::GET, path, &Value::Null).await.status,
        StatusCode::FORBIDDEN
    );
    let spec = json!({"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "swarm.invalid/shop/web"}}});
    assert_eq!(api.post("/services/create", &spec).await.status, StatusCode::CREATED);
    let stored = api.get("/services/web").await.json();
    assert_eq!(
        stored["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"],
        format!("swarm.invalid/shop/web:latest@{digest}")
    );
}

#[tokio::test]
async fn an_image_is_removed_with_its_last_tag() {
    let (api, _) = manager_with_image().await;
    let path = "/x/v1/repositories/images";
    assert_eq!(api.delete(&format!("{path}?name=nginx")).await.status, StatusCode::BAD_REQUEST);
    assert_eq!(
        api.delete(&format!("{path}?name=swarm.invalid/shop/web")).await.status,
        StatusCode::OK
    );
    let listed = api.get(path).await.json();
    assert_eq!((&listed[0]["Tags"], &listed[0]["Holders"]), (&json!(["1"]), &json!(["vm"])));
    assert_eq!(
        api.delete(&format!("{path}?name=swarm.invalid/shop/web:1")).await.status,
        StatusCode::OK
    );
    assert_eq!(api.get(path).await.json(), json!([]));
}
