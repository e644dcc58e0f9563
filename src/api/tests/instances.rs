//! Tests of services with instances outside of the cluster.

use serde_json::json;

use super::*;
use crate::domain::service::instance::InstanceHealth;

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
    assert!(command.ends_with("swarm policy allow docker-socket bind-mount=/"), "{command}");
    assert_eq!(api.get("/services").await.json().as_array().unwrap().len(), 1);
}
