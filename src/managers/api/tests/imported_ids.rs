//! Tests of objects that keep the IDs that they had in Docker Swarm.

use serde_json::json;

use super::*;

/// An ID that fits into 16 bytes, and two that do not.
const IDS: [&str; 3] =
    ["f5lxx1zz5pnorynqglhzmsp33", "f5lxx1zz5pnorynqglhzmsp34", "zzzzzzzzzzzzzzzzzzzzzzzzz"];

/// Returns the bodies that create an object of each kind. The service refers to the others by `id`.
fn bodies(name: &str, id: &str) -> [(&'static str, Value); 4] {
    let file = |name: &str| json!({"Name": name, "UID": "0", "GID": "0"});
    let container = json!({
        "Image": "web:1", "Secrets": [{"SecretID": id, "SecretName": name, "File": file("key")}],
        "Configs": [{"ConfigID": id, "ConfigName": name, "File": file("/page")}],
    });
    [
        ("networks", json!({"Name": name, "Driver": "overlay"})),
        ("secrets", json!({"Name": name, "Data": "eA=="})),
        ("configs", json!({"Name": name, "Data": "eA=="})),
        (
            "services",
            json!({"Name": name, "TaskTemplate": {"ContainerSpec": container, "Networks": [{"Target": id}]}}),
        ),
    ]
}

#[tokio::test]
async fn objects_get_any_free_id_and_are_found_by_it() {
    let api = TestApi::manager().await;
    for (name, id) in ["one", "two", "three"].into_iter().zip(IDS) {
        for (kind, mut body) in bodies(name, id) {
            let path = format!("/{kind}/create?importId={id}");
            let created = api.post(&path, &body).await;
            assert_eq!(created.status, StatusCode::CREATED, "{kind}: {created:?}");
            body["Name"] = "other".into();
            assert_eq!(api.post(&path, &body).await.status, StatusCode::CONFLICT, "{kind}");
            let shown = api.get(&format!("/{kind}/{id}")).await.json();
            assert_eq!(shown.get("Spec").unwrap_or(&shown)["Name"], name);
        }
    }
}

#[tokio::test]
async fn an_id_needs_an_admin_and_a_valid_text() {
    let api = TestApi::manager().await;
    let deployer = api.account("ci", json!({"Role": "deployer"})).await;
    let creations =
        bodies("web", IDS[2]).map(|(kind, body)| (format!("/{kind}/create?importId=ID"), body));
    for (path, body) in
        creations.into_iter().chain([("/x/v1/nodes/ID/import".to_owned(), Value::Null)])
    {
        let valid = path.replace("ID", IDS[2]);
        let denied = api.remote_request(&deployer, Method::POST, &valid, &body).await;
        assert!(
            denied.status == StatusCode::FORBIDDEN && denied.message().contains("admin"),
            "{denied:?}"
        );
        for wrong in ["abc".to_owned(), "0".repeat(25), "Z".repeat(25)] {
            let refused = api.post(&path.replace("ID", &wrong), &body).await;
            assert_eq!(refused.status, StatusCode::BAD_REQUEST, "{refused:?}");
        }
    }
}

#[tokio::test]
async fn only_a_node_without_a_host_has_a_join_token() {
    let api = TestApi::manager().await;
    let import =
        async |id: NodeId| api.post(&format!("/x/v1/nodes/{id}/import"), &Value::Null).await;
    for _ in 0..2 {
        assert!(import(NodeId::MAX).await.json()["JoinToken"].as_str().unwrap().ends_with(IDS[2]));
    }
    assert_eq!(api.get(&format!("/nodes/{}", IDS[2])).await.json()["Spec"]["Role"], "worker");
    assert_eq!(import(NodeId::from_bytes(id(1))).await.status, StatusCode::CONFLICT);
}
