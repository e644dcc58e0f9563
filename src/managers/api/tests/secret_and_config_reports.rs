//! Tests of the dashboard's routes for secrets, configs and events: who uses an object, and what each account learns.

use futures::StreamExt as _;
use serde_json::json;
use swarm_domain::access::{SHARED, STACK};

use super::*;

/// The content `hunter2` in Base64.
const DATA: &str = "aHVudGVyMg==";

async fn create(api: &TestApi, kind: &str, name: &str, labels: Value) -> Value {
    let body = json!({"Name": name, "Labels": labels, "Data": DATA});
    let response = api.post(&format!("/x/v1/{kind}"), &body).await;
    assert_eq!(response.status, StatusCode::CREATED, "{response:?}");
    response.json()["ID"].clone()
}

fn service(stack: &str, secrets: &[(&Value, &str)]) -> Value {
    let file = |name: &str| json!({"Name": name, "UID": "0", "GID": "0", "Mode": 256});
    let secrets = secrets
        .iter()
        .map(|(id, name)| json!({"SecretID": id, "SecretName": name, "File": file(name)}));
    json!({
        "Name": format!("{stack}_web"), "Labels": {STACK: stack},
        "TaskTemplate": {"ContainerSpec": {"Image": "web", "Secrets": secrets.collect::<Vec<_>>()}},
    })
}

async fn deploy(api: &TestApi, spec: &Value) {
    let created = api.post("/services/create", spec).await;
    assert_eq!(created.status, StatusCode::CREATED, "{created:?}");
}

#[tokio::test]
async fn a_replaced_secret_is_used_by_the_previous_version_and_can_be_removed() {
    let api = TestApi::manager().await;
    let key = create(&api, "secrets", "key", json!({})).await;
    deploy(&api, &service("shop", &[(&key, "key")])).await;
    let shown = api.get("/x/v1/secrets/key").await.json();
    assert_eq!(
        shown["Consumers"],
        json!([{"Kind": "service", "Name": "shop_web", "Current": true}])
    );
    assert_eq!(shown["Removal"], "in-use");
    assert!(!shown.to_string().contains("hunter2") && !shown.to_string().contains(DATA));

    let version = api.get("/services/shop_web").await.json()["Version"]["Index"].clone();
    let path = format!("/services/shop_web/update?version={version}");
    assert_eq!(api.post(&path, &service("shop", &[])).await.status, StatusCode::OK);
    let shown = api.get("/x/v1/secrets/key?stale=true").await.json();
    let previous = json!([{"Kind": "previous-version", "Name": "shop_web", "Current": false}]);
    assert_eq!((&shown["Consumers"], &shown["Removal"]), (&previous, &json!("possible")));
    assert_eq!(api.delete("/x/v1/secrets/key").await.status, StatusCode::NO_CONTENT);
    assert_eq!(api.get("/x/v1/secrets").await.json(), json!([]));
}

#[tokio::test]
async fn a_stack_account_learns_nothing_of_the_services_of_other_stacks() {
    let api = TestApi::manager().await;
    let own = create(&api, "secrets", "shop_key", json!({STACK: "shop"})).await;
    let shared = create(&api, "secrets", "common", json!({SHARED: "true"})).await;
    create(&api, "secrets", "blog_key", json!({STACK: "blog"})).await;
    for stack in ["shop", "blog"] {
        deploy(&api, &service(stack, &[(&own, "shop_key"), (&shared, "common")])).await;
    }
    let anna = api.account("anna", json!({"Role": "deployer", "Stack": "shop"})).await;
    let ask = async |method, path| api.remote_request(&anna, method, path, &Value::Null).await;
    let rows = ask(Method::GET, "/x/v1/secrets").await.json();
    assert_eq!((&rows[0]["Name"], &rows[1]["Name"]), (&json!("common"), &json!("shop_key")));
    assert_eq!(rows[0]["Consumers"][0]["Name"], "shop_web");
    assert_eq!(rows[1]["ConsumersHidden"], true);
    assert_eq!(ask(Method::GET, "/x/v1/secrets/common").await.json()["Removal"], "forbidden");
    for (method, path, status) in [
        (Method::GET, "/x/v1/secrets", StatusCode::OK),
        (Method::GET, "/x/v1/secrets/shop_key", StatusCode::OK),
        (Method::GET, "/x/v1/secrets/common", StatusCode::OK),
        (Method::GET, "/secrets/shop_key?users=true", StatusCode::OK),
        (Method::DELETE, "/x/v1/secrets/shop_key?force=true", StatusCode::BAD_REQUEST),
    ] {
        let response = ask(method, path).await;
        assert_eq!(response.status, status, "{path}: {response:?}");
        assert!(!response.json().to_string().contains("blog"), "{path}: {response:?}");
    }
}

#[tokio::test]
async fn only_accounts_that_may_change_a_config_read_its_content() {
    let api = TestApi::manager().await;
    create(&api, "configs", "shop_page", json!({STACK: "shop", SHARED: "true"})).await;
    for (name, grant, text) in [
        ("anna", json!({"Role": "deployer", "Stack": "shop"}), json!("hunter2")),
        ("ben", json!({"Role": "deployer", "Stack": "blog"}), Value::Null),
        ("cleo", json!({"Role": "viewer"}), Value::Null),
    ] {
        let account = api.account(name, grant).await;
        let path = "/x/v1/configs/shop_page";
        let shown = api.remote_request(&account, Method::GET, path, &Value::Null).await.json();
        assert_eq!(
            (&shown["Name"], &shown["Content"]["Text"]),
            (&json!("shop_page"), &text),
            "{name}"
        );
    }
}

#[tokio::test]
async fn the_event_stream_has_only_the_events_of_the_callers_stack() {
    let api = TestApi::manager().await;
    let anna = api.account("anna", json!({"Role": "viewer", "Stack": "shop"})).await;
    let (mut sender, _connection) = api.connect_remote(None).await;
    let request =
        Request::get("/x/v1/events").header("host", "docker").header("authorization", anna);
    let response = sender.send_request(request.body(Body::empty()).unwrap()).await.unwrap();
    let mut lines = Body::new(response.into_body()).into_data_stream();
    create(&api, "secrets", "blog_key", json!({STACK: "blog"})).await;
    create(&api, "secrets", "shop_key", json!({STACK: "shop"})).await;
    let mut text = String::new();
    while !text.contains("shop_key") {
        text.push_str(&String::from_utf8_lossy(&lines.next().await.unwrap().unwrap()));
    }
    assert!(text.contains(r#""Stack":"shop""#) && !text.contains("blog"), "{text}");
}

#[tokio::test]
async fn the_list_of_accounts_marks_the_key_of_the_caller() {
    let api = TestApi::manager().await;
    let anna = api.account("anna", json!({"Role": "admin"})).await;
    api.account("ben", json!({"Role": "admin"})).await;
    let all = api.remote_request(&anna, Method::GET, "/x/v1/users", &Value::Null).await.json();
    assert_eq!(all[0]["Keys"][0]["Current"], true);
    assert_eq!(all[1]["Keys"][0]["Current"], Value::Null);
}
