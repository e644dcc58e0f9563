//! Tests of a service's details, and of planning and applying actions on it.

use serde_json::json;
use swarm_domain::ServiceSpec;
use swarm_domain::access::STACK;
use swarm_domain::labels::SCHEDULE;

use super::*;

const WEB: &str = "/x/v1/services/shop_web";

fn web() -> ServiceSpec {
    let volume = json!({"Type": "volume", "Source": "shop_data", "Target": "/data"});
    let container =
        json!({"Image": "web:1", "Env": ["MODE=blue", "DB_PASSWORD=hunter2"], "Mounts": [volume]});
    serde_json::from_value(json!({
        "Name": "shop_web",
        "Labels": {STACK: "shop"},
        "TaskTemplate": {"ContainerSpec": container},
        "Mode": {"Replicated": {"Replicas": 4}},
        "FromALaterRelease": 7,
    }))
    .unwrap()
}

async fn with_services(specs: &[ServiceSpec]) -> TestApi {
    let api = TestApi::manager().await;
    for spec in specs {
        let created = api.post("/services/create", &json!(spec)).await;
        assert_eq!(created.status, StatusCode::CREATED, "{created:?}");
    }
    api
}

fn stored(api: &TestApi, name: &str) -> (Arc<Service>, Arc<ServiceSpec>) {
    let view = api.store().view();
    let service = view.service_named(name).unwrap();
    (Arc::clone(service), Arc::clone(view.current_spec(service).unwrap()))
}

async fn plan(api: &TestApi, action: Value) -> String {
    let response = api.post(&format!("{WEB}/plan"), &json!({ "Action": action })).await;
    assert_eq!(response.status, StatusCode::OK, "{response:?}");
    response.json().to_string()
}

async fn apply(api: &TestApi, action: Value) {
    let response = api.post(&format!("{WEB}/apply"), &json!({ "Action": action })).await;
    assert_eq!(response.status, StatusCode::OK, "{response:?}");
}

#[tokio::test]
async fn plans_warn_and_change_nothing() {
    let api = with_services(&[web()]).await;
    apply(&api, json!({"Kind": "update", "SetEnv": ["MODE=green"]})).await;
    let before = stored(&api, "shop_web");
    for (action, expected) in [
        (json!({"Kind": "scale", "Replicas": 1}), "3 of the 4 tasks of shop_web stop"),
        (json!({"Kind": "scale", "Replicas": 5}), "All replicas use the same volume (shop_data)"),
        (json!({"Kind": "scale", "Replicas": 9_000}), "would stay pending"),
        (json!({"Kind": "stop"}), "All tasks of shop_web stop"),
        (json!({"Kind": "rollback"}), r#"{"Field":"Env.MODE","From":"green","To":"blue"}"#),
        (json!({"Kind": "rollback"}), "The data in volumes is not rolled back"),
        (json!({"Kind": "update", "Image": "web:2"}), "the stack shop undoes this change"),
        (json!({"Kind": "update", "Image": "web:2"}), "The digest of web:2 could not be read"),
        (json!({"Kind": "remove"}), "Volumes stay, with their data: shop_data."),
    ] {
        let plan = plan(&api, action).await;
        assert!(plan.contains(expected), "{expected}: {plan}");
    }
    assert_eq!(stored(&api, "shop_web"), before);
}

#[tokio::test]
async fn an_update_keeps_other_fields_and_refuses_a_stale_version_or_a_placeholder() {
    let api = with_services(&[web()]).await;
    let version = api.get(WEB).await.json()["Version"].take();
    let mut expected = ServiceSpec::clone(&stored(&api, "shop_web").1);
    let edit = json!({"Kind": "update", "Image": "web", "SetEnv": ["A=1"], "RemoveEnv": ["MODE"]});
    let (path, body) = (format!("{WEB}/apply"), json!({"Action": edit, "Version": version}));
    assert_eq!(api.post(&path, &body).await.status, StatusCode::OK);
    let container = &mut expected.task_template.container_spec;
    container.image = "web:latest".to_owned();
    container.env = vec!["DB_PASSWORD=hunter2".to_owned(), "A=1".to_owned()];
    assert!(expected.extra.contains_key("FromALaterRelease"));
    assert_eq!(api.post(&path, &body).await.status, StatusCode::CONFLICT);
    for (action, reason) in [
        (json!({"Kind": "update", "SetEnv": ["DB_PASSWORD=(hidden)"]}), "is the placeholder"),
        (json!({"Kind": "update", "Image": "../containers"}), "mage"),
        (json!({"Kind": "update"}), "the update is empty"),
        (json!({"Kind": "run"}), "is not a job"),
        (json!({"Kind": "promote-canary"}), "has no canary"),
        (json!({"Kind": "scale", "Replicas": -1}), "Action"),
    ] {
        let refused = api.post(&path, &json!({ "Action": action })).await;
        assert!(refused.status.is_client_error(), "{refused:?}");
        assert!(refused.message().contains(reason), "{reason}: {refused:?}");
    }
    assert_eq!(*stored(&api, "shop_web").1, expected);
}

#[tokio::test]
async fn a_stopped_service_offers_start_and_a_cron_job_offers_run() {
    let job = json!({
        "Name": "report",
        "Labels": {SCHEDULE: "@daily"},
        "TaskTemplate": {"ContainerSpec": {"Image": "report"}},
        "Mode": {"GlobalJob": {}},
    });
    let api = with_services(&[web(), serde_json::from_value(job).unwrap()]).await;
    apply(&api, json!({"Kind": "stop"})).await;
    let offered = json!(["start", "scale", "update", "rollback", "remove"]);
    assert_eq!(api.get(WEB).await.json()["Actions"], offered);
    apply(&api, json!({"Kind": "start"})).await;
    assert_eq!(api.get(WEB).await.json()["Replicas"], 4);
    let detail = api.get("/x/v1/services/report").await.json();
    assert_eq!(detail["Actions"], json!(["run", "update", "remove"]));
    let (before, run) = (stored(&api, "report").0.job, json!({"Action": {"Kind": "run"}}));
    assert_eq!(api.post("/x/v1/services/report/apply", &run).await.status, StatusCode::OK);
    assert_ne!(stored(&api, "report").0.job, before);
}

#[tokio::test]
async fn viewers_get_redacted_values_and_no_plan() {
    // Only an admin may change a service that has an unknown field.
    let mut spec = web();
    spec.extra.clear();
    let api = with_services(&[spec]).await;
    apply(&api, json!({"Kind": "update", "SetEnv": ["MODE=green", "NEW=yellow"]})).await;
    let path = format!("{WEB}/configuration");
    for (role, value) in [("viewer", "(hidden)"), ("deployer", "green")] {
        let account = api.account(role, json!({"Role": role, "Stack": "shop"})).await;
        let shown = api.remote_request(&account, Method::GET, &path, &Value::Null).await.json();
        assert_eq!(shown["Fields"]["Env.MODE"], value, "{shown}");
        let leaks = ["blue", "green", "yellow", "hunter2"].map(|it| shown.to_string().contains(it));
        assert_eq!(leaks, [role == "deployer"; 4], "{shown}");
        let (plan, body) = (format!("{WEB}/plan"), json!({"Action": {"Kind": "rollback"}}));
        let planned = api.remote_request(&account, Method::POST, &plan, &body).await;
        assert_eq!(planned.status.is_success(), role == "deployer", "{planned:?}");
    }
}

#[tokio::test]
async fn a_failure_counts_until_a_later_task_of_its_slot_serves() {
    let api = with_services(&[web()]).await;
    let service = stored(&api, "shop_web").0;
    let mut failed = running(&service, 1);
    (failed.status.state, failed.status.error) = (TaskState::Failed, "exit 3".to_owned());
    failed.status.container.as_mut().unwrap().exit_code = Some(3);
    let id = failed.id.to_string();
    put(&api.store(), vec![Object::Task(Arc::new(failed))]).await;
    let detail = api.get(WEB).await.json();
    assert_eq!(detail["Condition"]["FailedTasks"], json!([id]));
    assert_eq!(detail["Condition"]["Problem"], "exit 3");
    assert_eq!(detail["Tasks"][0]["ExitCode"], 3);
    let later = Task { slot: Slot::Number(1), ..running(&service, 2) };
    put(&api.store(), vec![Object::Task(Arc::new(later))]).await;
    let detail = api.get(WEB).await.json();
    assert_eq!(detail["Condition"]["FailedTasks"], json!([]));
    assert_eq!([&detail["Tasks"][0]["Role"], &detail["Tasks"][1]["Role"]], ["serving", "ended"]);
}

#[tokio::test]
async fn a_promoted_canary_is_removed_once_the_service_runs_its_version() {
    let mut primary = web();
    primary.task_template.container_spec.mounts.clear();
    let mut next = primary.clone();
    next.task_template.container_spec.image = "web:2".to_owned();
    let api = with_services(&[primary, next.into_managed_canary(25, 4)]).await;
    apply(&api, json!({"Kind": "set-canary-share", "Percent": 50})).await;
    assert_eq!(stored(&api, "shop_web-canary").1.replicas(), Some(2));
    apply(&api, json!({"Kind": "promote-canary"})).await;
    let canary =
        json!({"Name": "shop_web-canary", "Percent": 50, "Managed": true, "Promoted": true});
    assert_eq!(api.get(WEB).await.json()["Canaries"], json!([canary]));
    let (service, spec) = stored(&api, "shop_web");
    assert_eq!(spec.task_template.container_spec.image, "web:2");
    let tasks = (1..=4).map(|slot| Object::Task(Arc::new(running(&service, slot))));
    put(&api.store(), tasks.collect()).await;
    let mut views = api.store().watch();
    views.wait_for(|view| view.managed_canary("shop_web").is_none()).await.unwrap();
}
