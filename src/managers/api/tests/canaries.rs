//! Tests of a managed canary's life cycle: it is listed, changed and removed with its primary service.

use http::StatusCode;
use serde_json::{Value, json};
use swarm_domain::ServiceSpec;
use swarm_domain::access::STACK;
use swarm_domain::labels::API;
use swarm_domain::text::url;

use super::{TestApi, TestResponse};

fn web() -> ServiceSpec {
    serde_json::from_value(json!({
        "Name": "shop_web",
        "Labels": {STACK: "shop", API: "operator"},
        "TaskTemplate": {"ContainerSpec": {"Image": "web:1"}},
        "Mode": {"Replicated": {"Replicas": 4}},
    }))
    .unwrap()
}

async fn with_canary() -> TestApi {
    let api = TestApi::manager().await;
    for spec in [web(), web().into_managed_canary(50, 4)] {
        let created = api.post("/services/create", &json!(spec)).await;
        assert_eq!(created.status, StatusCode::CREATED, "{created:?}");
    }
    api
}

async fn update(api: &TestApi, name: &str, query: &str, edit: fn(&mut Value)) -> TestResponse {
    let mut shown = api.get(&format!("/services/{name}")).await.json();
    edit(&mut shown["Spec"]);
    let path = format!("/services/{name}/update?version={}{query}", shown["Version"]["Index"]);
    api.post(&path, &shown["Spec"]).await
}

async fn count(api: &TestApi, query: &str) -> usize {
    api.get(&format!("/services?{query}")).await.json().as_array().unwrap().len()
}

#[tokio::test]
async fn a_canary_is_hidden_from_pruning_and_removed_with_its_service() {
    let api = with_canary().await;
    let filter = json!({"label": [format!("{STACK}=shop")]}).to_string();
    let stack = format!("filters={}", url::escape(&filter));
    assert_eq!(count(&api, &stack).await, 1);
    assert_eq!(count(&api, &format!("{stack}&status=true")).await, 2);
    assert_eq!(count(&api, "").await, 2);
    assert_eq!(api.delete("/services/shop_web").await.status, StatusCode::OK);
    assert_eq!(count(&api, "").await, 0);
    assert_eq!(api.delete("/services/shop_web-canary").await.status, StatusCode::OK);
}

#[tokio::test]
async fn a_canary_loses_api_access_with_its_service_and_is_removed_by_a_rollback() {
    let api = with_canary().await;
    let updated = update(&api, "shop_web", "", |spec| spec["Labels"][API] = "viewer".into()).await;
    assert_eq!(updated.status, StatusCode::OK, "{updated:?}");
    let canary = api.get("/services/shop_web-canary").await.json();
    assert_eq!(canary["Spec"]["Labels"][API], "viewer");
    let rolled_back = update(&api, "shop_web", "&rollback=previous", |_| {}).await.json();
    let warning = "the rollback of shop_web has removed its canary shop_web-canary";
    assert_eq!(rolled_back["Warnings"][0], warning, "{rolled_back}");
    assert_eq!(count(&api, "").await, 1);
}

#[tokio::test]
async fn changes_that_a_canary_would_ignore_are_refused() {
    let api = with_canary().await;
    let policy = json!({"Max": 9, "CPU": 70});
    let rule = json!({"Rule": "allow shop_web-canary --to outside:443"});
    let nested = web().into_managed_canary(50, 4).into_managed_canary(50, 2);
    let scale_down = |spec: &mut Value| spec["Mode"]["Replicated"]["Replicas"] = 1.into();
    let scaled = update(&api, "shop_web-canary", "", scale_down).await;
    assert_eq!(api.post("/x/v1/services/shop_web/autoscale", &policy).await.status, StatusCode::OK);
    for (refused, reason) in [
        (scaled, "at least 2 replicas"),
        (api.post("/x/v1/services/shop_web-canary/rules", &rule).await, "name shop_web in the"),
        (api.post("/services/create", &json!(nested)).await, "cannot have a canary"),
        (api.delete("/x/v1/services/shop_web-canary/autoscale").await, "disable it there"),
    ] {
        assert!(refused.message().contains(reason), "{reason}: {refused:?}");
    }
}
