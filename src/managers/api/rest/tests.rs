//! Tests that all routes in the OpenAPI document exist and respond as described.

use std::collections::BTreeSet;

use http::Method;
use serde_json::Value;
use swarm_state::Object;

use super::document::{document, routes, schema};
use super::*;
use crate::server::route_entry::ApiRoute;
use crate::server::table;
use crate::tests::{TestApi, node_usage, put, running};

/// Whether a value fits a schema. Members of the schema may be missing, and others may be present.
fn fits(value: &Value, schema: &Value) -> bool {
    let members = || value.as_object().into_iter().flatten();
    match schema["type"].as_str() {
        None => true,
        Some("boolean") => value.is_boolean(),
        Some("integer") => value.is_u64() || value.is_i64(),
        Some("number") => value.is_number(),
        Some("string") => value.is_string(),
        Some("array") => {
            value.as_array().is_some_and(|all| all.iter().all(|item| fits(item, &schema["items"])))
        }
        Some(_) => {
            let each = schema.get("additionalProperties");
            value.is_object()
                && members().all(|(name, member)| {
                    let known = each.or_else(|| schema["properties"].get(name));
                    known.is_none_or(|known| member.is_null() || fits(member, known))
                })
        }
    }
}

#[test]
fn all_routes_below_api_are_described_and_no_others() {
    for route in table::all().iter() {
        let is_described = !route.about.is_empty();
        assert_eq!(is_described, route.path().starts_with("/api/"), "{:?}", route.access);
    }
}

#[tokio::test]
async fn every_documented_path_responds_as_described() {
    let api = TestApi::manager().await;
    let shown = api.get("/api/openapi.json").await.json();
    assert_eq!(shown, document(table::all()));
    let mut routes: Vec<_> = routes(table::all()).copied().collect();
    // Routes that create objects come first and those that remove them last; a service with
    // autoscaling cannot be stopped.
    let order = |route: &ApiRoute| match (route.method(), route.path()) {
        ("POST", path) if !path.contains("{id}") => 0,
        ("GET", _) => 1,
        ("PUT", "/api/scaling/policies/{id}") => 2,
        ("DELETE", "/api/scaling/policies/{id}") => 3,
        ("POST", path) if path.ends_with("pause") || path.ends_with("resume") => 4,
        ("POST" | "PUT", _) => 5,
        _ => 6,
    };
    routes.sort_by_key(order);
    let mut operations = BTreeSet::new();
    let mut has_task = false;
    for route in &routes {
        let documented = &shown["paths"][route.path()][route.method().to_lowercase()];
        assert!(operations.insert(documented["operationId"].as_str().unwrap().to_owned()));
        if order(route) == 1 && !std::mem::replace(&mut has_task, true) {
            let view = api.store().view();
            let task = running(view.service_named("web").unwrap(), 1);
            *api.logs.usage.lock() = (vec![node_usage(&task)], Default::default());
            put(&api.store(), vec![Object::Task(std::sync::Arc::new(task))]).await;
        }
        // Containers, policies and metrics belong to the service `web`, the registered instance to
        // `db`.
        let is_outside = route.path() == "/api/services/{id}";
        let path = route.path().replace("{id}", if is_outside { "db" } else { "web" });
        let method = Method::from_bytes(route.method().as_bytes()).unwrap();
        let (body, example) = ((route.body)(), (route.response)());
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = api.request(method, &path, body).await;
        let place = format!("{} {path}", route.method());
        assert!(response.status.is_success(), "{place}: {response:?}");
        if !example.is_null() {
            let value = response.json();
            assert!(fits(&value, &schema(&example)), "{place}: {value} is not as documented");
            assert!(value != json!([]) && value != json!({}), "{place} says nothing");
        }
    }
    assert_eq!(api.get("/services").await.json(), json!([]), "all was removed");
}

#[tokio::test]
async fn a_container_is_stopped_started_scaled_and_restarted_by_any_of_its_names() {
    let api = TestApi::manager().await;
    let wrong = api.post("/api/containers", &json!({ "Name": "web", "Imgae": "a" })).await;
    assert_eq!(wrong.message(), "invalid Imgae: there is no such member");
    let wrong = json!({ "Name": "web", "Image": "a", "Replicas": "two" });
    let wrong = api.post("/api/containers", &wrong).await;
    assert_eq!(wrong.message(), "invalid Replicas: a number such as 3 is expected");
    let web = json!({ "Name": "web", "Image": "a", "Replicas": 3, "Networks": ["default"] });
    assert_eq!(api.post("/api/containers", &web).await.status, StatusCode::CREATED);
    let task = running(api.store().view().service_named("web").unwrap(), 2);
    let id = task.id.to_string();
    put(&api.store(), vec![Object::Task(std::sync::Arc::new(task))]).await;
    let spec = || {
        let view = api.store().view();
        view.current_spec(view.service_named("web").unwrap()).unwrap().clone()
    };
    for (act, body, replicas) in [
        ("web.2/scale", json!({ "Replicas": 5 }), 5),
        ("web/stop", json!({}), 0),
        ("web/start", json!({}), 5),
        ("web/start", json!({}), 5),
    ] {
        let response = api.post(&format!("/api/containers/{act}"), &body).await;
        assert_eq!((response.status, spec().replicas()), (StatusCode::OK, Some(replicas)), "{act}");
    }
    let restart = api.post("/api/containers/web/restart", &json!({})).await;
    assert_eq!(restart.status, StatusCode::OK);
    assert_eq!(spec().task_template.force_update, 1);
    assert_eq!(api.get("/api/containers/web.2").await.json()["ID"], id);
    let wrong = api.post("/api/containers/web/scale", &json!({ "Count": 1 })).await;
    assert!(wrong.message().contains("{\"Replicas\": 3} is expected"), "{wrong:?}");
    assert_eq!(api.get("/api/containers/web.7").await.message(), "container web.7 not found");
    assert_eq!(api.delete("/api/containers/web").await.status, StatusCode::OK);
    assert_eq!(api.get("/services/web").await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn one_container_is_acted_on_alone() {
    use swarm_domain::service::slot_command::ReplicaCommandKind::{
        Remove, Restart, Start, Stopped,
    };
    let api = TestApi::manager().await;
    let web = json!({ "name": "web", "image": "a", "replicas": 3, "labels": {"team": "a"} });
    assert_eq!(api.post("/api/containers", &web).await.status, StatusCode::CREATED);
    let task = running(api.store().view().service_named("web").unwrap(), 2);
    let (id, slot) = (task.id, task.slot);
    put(&api.store(), vec![Object::Task(std::sync::Arc::new(task))]).await;
    let service = || api.store().view().service_named("web").unwrap().clone();
    let [by_id, by_name] = [format!("{id}/restart"), format!("web.2.{id}/stop")];
    for (method, act, request) in [
        (Method::POST, "web.2/stop", Stopped),
        (Method::PUT, "web.2/stop", Stopped),
        (Method::PUT, "web.2/start", Start),
        (Method::POST, &*by_id, Restart),
        (Method::PUT, &*by_name, Stopped),
        (Method::DELETE, "web.2", Remove),
    ] {
        let response = api.request(method, &format!("/api/containers/{act}"), String::new()).await;
        assert_eq!(response.status, StatusCode::OK, "{act}: {response:?}");
        let orders: Vec<_> =
            service().slot_commands.iter().map(|it| (it.slot, it.action)).collect();
        assert_eq!(orders, [(slot, request)], "{act}");
    }
    let view = api.store().view();
    assert_eq!(view.current_spec(&service()).unwrap().replicas(), Some(2), "one less");
    for (act, paused) in [("pause", true), ("resume", false), ("pause", true), ("unpause", false)] {
        let response = api.post(&format!("/api/containers/web.2/{act}"), &json!({})).await;
        assert_eq!(response.status, StatusCode::OK, "{act}: {response:?}");
        assert_eq!(api.store().view().task(id).unwrap().paused, paused, "{act}");
    }
    let missing = api.post("/api/containers/web.7/stop", &json!({})).await;
    assert_eq!(
        (missing.status, &*missing.message()),
        (StatusCode::NOT_FOUND, "container web.7 not found")
    );
    let scaled = api.post("/api/containers/web/scale", &json!({ "replicas": 4 })).await;
    assert_eq!(scaled.status, StatusCode::OK, "members may be in lower case");
}

#[tokio::test]
async fn map_shows_dependencies_and_lists_show_stopped_slots() {
    let api = TestApi::manager().await;
    let labels = json!({ "com.docker.stack.depends-on": "db cache" });
    let web = json!({ "Name": "web", "Image": "a", "Replicas": 2, "Labels": labels });
    assert_eq!(api.post("/api/containers", &web).await.status, StatusCode::CREATED);
    let task = running(api.store().view().service_named("web").unwrap(), 2);
    put(&api.store(), vec![Object::Task(std::sync::Arc::new(task))]).await;
    let stopped = api.post("/api/containers/web.2/stop", &json!({})).await;
    assert_eq!(stopped.status, StatusCode::OK, "{stopped:?}");
    let map = api.get("/api/services/map").await.json();
    let web = map["Services"].as_object().unwrap().values().next().unwrap();
    assert_eq!(web["DependsOn"], json!(["db", "cache"]));
    assert_eq!(web["Progress"], "0/1 (1 stopped)");
    let listed = api.get("/services?status=true").await.json();
    assert_eq!((&listed[0]["Progress"], &listed[0]["Stopped"]), (&web["Progress"], &json!(["2"])));
    assert_eq!(api.get("/tasks").await.json()[0]["Status"]["Err"], "stopped manually");
}
