//! Tests that a spec that no node can run is refused, and that a service which has one stays usable.

use serde_json::json;
use swarm_domain::text::base64;

use super::*;

const UNKNOWN_FIELD: &str = "T=private {{ .Summary }}";

fn spec(variables: &[&str]) -> Value {
    json!({"Name": "app", "TaskTemplate": {"ContainerSpec": {"Image": "app:1", "Env": variables}}})
}

async fn update(api: &TestApi, spec: &Value, query: &str) -> TestResponse {
    let version = api.get("/services/app").await.json()["Version"]["Index"].take();
    api.post(&format!("/services/app/update?version={version}{query}"), spec).await
}

#[track_caller]
fn assert_refused(response: &TestResponse, part: &str) {
    assert_eq!(response.status, StatusCode::BAD_REQUEST, "{part}: {response:?}");
    let message = response.message();
    assert!(message.contains(part) && !message.contains("private"), "{message}");
}

#[tokio::test]
async fn a_refusal_names_the_field_and_changes_nothing() {
    let api = TestApi::manager().await;
    assert_refused(
        &api.post("/services/create", &spec(&[UNKNOWN_FIELD])).await,
        "ContainerSpec.Env: \"T\"",
    );
    api.post("/services/create", &spec(&[])).await;
    let before = api.get("/services/app").await.json();
    assert_refused(&update(&api, &spec(&[UNKNOWN_FIELD]), "").await, r#"{{"{{"}}"#);
    let (mut sidecar, mut hook) = (spec(&[]), spec(&[]));
    sidecar["TaskTemplate"]["Companions"] =
        json!([{"Name": "logs", "ContainerSpec": {"Image": "a", "Dir": "b"}}]);
    assert_refused(&update(&api, &sidecar, "").await, "Companions.logs.ContainerSpec.Dir");
    hook["Labels"] = json!({"swarm.hook.post-start": "http://:80/"});
    hook["TaskTemplate"]["Networks"] = json!([{"Target": "none"}]);
    assert_refused(&update(&api, &hook, "").await, "without a network");
    assert_eq!(api.get("/services/app").await.json(), before);
}

#[tokio::test]
async fn an_imported_spec_can_be_scaled_and_corrected_but_not_restored() {
    let api = TestApi::manager().await;
    let mut stored = spec(&[UNKNOWN_FIELD, "U={{"]);
    let imported =
        api.post("/x/v1/services/import", &json!({"Spec": stored, "Replicas": []})).await;
    assert_eq!(imported.status, StatusCode::CREATED, "{imported:?}");
    stored["Mode"] = json!({"Replicated": {"Replicas": 0}});
    let scaled = update(&api, &stored, "").await.json();
    assert!(
        scaled["Warnings"].to_string().contains("no node can start new tasks of app"),
        "{scaled}"
    );
    assert_refused(&update(&api, &spec(&[UNKNOWN_FIELD, "V={{"]), "").await, "\"V\"");
    for variables in [&[UNKNOWN_FIELD][..], &[]] {
        assert_eq!(update(&api, &spec(variables), "").await.status, StatusCode::OK);
    }
    assert_refused(&update(&api, &spec(&[]), "&rollback=previous").await, "\"T\"");
}

#[tokio::test]
async fn templated_configs_and_their_targets_are_checked() {
    let api = TestApi::manager().await;
    api.post("/services/create", &spec(&[])).await;
    let cases = [
        ("private {{ .Summary }}", "/a", Some("no field .Summary")),
        ("{{ private }}", "/a", Some("unknown function")),
        (r#"{{ secret "key" }}"#, "/a", Some("secret target key not found")),
        (r#"{{ secret (print "key-" .Node.Hostname) }}"#, "/a", None),
        (r#"{{ index (split (config "/file") ":") 1 }} {{ env "A" }}"#, "/a", None),
        ("text", "/file", Some("also the target")),
        ("text", "/file/a", Some("below the file")),
    ];
    for (number, (text, target, refusal)) in cases.into_iter().enumerate() {
        let name = format!("c{number}");
        let config = json!({"Name": name, "Data": base64::encode(text.as_bytes()), "Templating": {"Name": "golang"}});
        let id = api.post("/configs/create", &config).await.json()["ID"].take();
        let mut spec = spec(&[]);
        let container = &mut spec["TaskTemplate"]["ContainerSpec"];
        container["Configs"] =
            json!([{"ConfigID": id, "ConfigName": name, "File": {"Name": "/file"}}]);
        container["Mounts"] = json!([{"Type": "tmpfs", "Target": target}]);
        let response = update(&api, &spec, "").await;
        match refusal {
            Some(part) => assert_refused(&response, part),
            None => assert_eq!(response.status, StatusCode::OK, "{text}: {response:?}"),
        }
    }
}

#[tokio::test]
async fn a_manager_does_not_finish_a_template_that_takes_too_long() {
    let api = TestApi::manager().await;
    let loops = format!("T={}{}{{{{.Summary}}}}", "{{range $}}".repeat(12), "{{end}}".repeat(12));
    let doubling =
        format!("T={{{{$a := 1}}}}{}{{{{.Summary}}}}", "{{$a := print $a $a}}".repeat(25));
    api.post("/services/create", &spec(&[])).await;
    for variable in [loops, doubling] {
        assert_eq!(update(&api, &spec(&[&variable]), "").await.status, StatusCode::OK);
    }
}
