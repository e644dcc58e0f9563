//! Tests of the routes for the dashboard's task page: a task's details, and the rules for its terminal.

use serde_json::json;
use swarm_domain::access::STACK;

use super::*;

impl TestApi {
    /// Creates the service `shop_web`, with two probes and a volume for each slot, and returns its running task.
    async fn probed_task(&self) -> Task {
        let labels = json!({
            STACK: "shop",
            "swarm.probe.readiness": "tcp://:80",
            "swarm.probe.liveness": "check postgres://app:hunter2@db/shop",
        });
        let mount = json!({"Type": "volume", "Source": "shop_data{{.Task.Slot}}", "Target": "/d"});
        let template = json!({"ContainerSpec": {"Image": "nginx", "Mounts": [mount]}});
        let spec = json!({"Name": "shop_web", "Labels": labels, "TaskTemplate": template});
        let created = self.post("/services/create", &spec).await;
        assert_eq!(created.status, StatusCode::CREATED, "{created:?}");
        running(self.store().view().service_named("shop_web").unwrap(), 1)
    }
}

#[tokio::test]
async fn details_explain_a_failed_task_and_its_successor() {
    let api = TestApi::manager().await;
    let mut failed = api.probed_task().await;
    let mut next = Task { id: TaskId::from_bytes(id(102)), ..failed.clone() };
    next.status.error = "not ready: readiness probe: connection refused".to_owned();
    (failed.desired, failed.status.state) = (TaskState::Shutdown, TaskState::Failed);
    failed.status.error = "task: non-zero exit (137): liveness probe: exit code 1".to_owned();
    let container = failed.status.container.as_mut().unwrap();
    (container.exit_code, container.oom_killed) = (Some(137), true);
    let paths = [&failed, &next].map(|task| format!("/x/v1/tasks/{}", task.id));
    for task in [failed, next] {
        put(&api.store(), vec![Object::Task(Arc::new(task))]).await;
    }
    let viewer = api.account("vera", json!({"Role": "viewer", "Stack": "shop"})).await;
    let get = async |path: &str| {
        api.remote_request(&viewer, Method::GET, path, &Value::Null).await.json()
    };
    let (failed, next) = (get(&paths[0]).await, get(&paths[1]).await);
    let verdicts = |task: &Value| {
        let probes = task["Probes"].as_array().unwrap().iter();
        probes.map(|it| json!([it["Kind"], it["State"], it["Reason"]])).collect::<Value>()
    };
    assert_eq!(
        verdicts(&failed),
        json!([["readiness", "inactive", ""], ["liveness", "failing", "exit code 1"]])
    );
    assert_eq!(
        verdicts(&next),
        json!([["readiness", "failing", "connection refused"], ["liveness", "passing", ""]])
    );
    assert_eq!(failed["Exit"]["OutOfMemory"], true);
    assert_eq!(failed["Actions"], json!([]), "an action would affect the successor");
    assert_eq!(next["Actions"], json!(["restart", "pause", "stop"]));
    assert_eq!(next["History"][1]["ID"], failed["ID"]);
    assert_eq!(next["Containers"][0]["Mounts"][0]["Volume"], "shop_data1");
    assert!(next["TerminalDenial"].as_str().unwrap().contains("--exec"), "{next}");
    assert!(!next.to_string().contains("hunter2"), "{next}");
}

#[tokio::test]
async fn a_terminal_needs_the_exec_grant_and_is_audited_before_it_starts() {
    let api = TestApi::manager().await;
    let task = api.probed_task().await;
    let path = format!("/x/v1/tasks/{}/terminal", task.id);
    put(&api.store(), vec![Object::Task(Arc::new(task))]).await;
    let begun = || {
        let events = api.audit_events("exec").into_iter().filter(|it| it.result == "begun");
        events.map(|it| [it.who, it.name, it.stack].join(" ")).collect::<Vec<_>>()
    };
    for (name, grant) in [
        ("vera", json!({"Role": "viewer"})),
        ("dora", json!({"Role": "deployer", "Stack": "shop"})),
        ("bert", json!({"Role": "deployer", "Stack": "blog", "Exec": true})),
    ] {
        let token = api.account(name, grant).await;
        let response = api.remote_request(&token, Method::GET, &path, &Value::Null).await;
        assert_eq!(response.status, StatusCode::FORBIDDEN, "{name}");
    }
    assert_eq!(begun(), [""; 0]);
    let anna =
        api.account("anna", json!({"Role": "deployer", "Stack": "shop", "Exec": true})).await;
    let pause = format!("{path}?container=pause");
    let response = api.remote_request(&anna, Method::GET, &pause, &Value::Null).await;
    assert_eq!(response.status, StatusCode::NOT_FOUND, "{response:?}");
    assert_eq!(begun(), ["anna shop_web.1 shop"]);
}
