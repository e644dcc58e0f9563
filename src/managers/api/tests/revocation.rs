//! Tests of streams whose service leaves the scope of a grant, and of the audit records for access to a service.

use http_body_util::BodyExt as _;
use serde_json::json;
use swarm_domain::access::STACK;
use swarm_domain::access::audit::AuditEvent;
use tokio_util::sync::CancellationToken;

use super::*;

/// The time in which every connection is revalidated at least once.
const REVALIDATION_TIME: Duration = Duration::from_millis(1_500);

fn spec(name: &str, labels: &Value) -> Value {
    json!({"Name": name, "Labels": labels, "TaskTemplate": {"ContainerSpec": {"Image": "nginx"}}})
}

pub(super) struct OpenRequest {
    pub(super) response: http::Response<hyper::body::Incoming>,
    connection: CancellationToken,
    _sender: hyper::client::conn::http1::SendRequest<Body>,
}

impl TestApi {
    pub(super) async fn create_labelled_service(&self, name: &str, labels: &Value, task: u8) {
        let created = self.post("/services/create", &spec(name, labels)).await;
        assert_eq!(created.status, StatusCode::CREATED, "{created:?}");
        let task = running(self.store().view().service_named(name).unwrap(), task);
        put(&self.store(), vec![Object::Task(Arc::new(task))]).await;
    }

    pub(super) async fn replace_labels(&self, name: &str, labels: &Value) {
        let version = &self.get(&format!("/services/{name}")).await.json()["Version"]["Index"];
        let path = format!("/services/{name}/update?version={version}");
        let updated = self.post(&path, &spec(name, labels)).await;
        assert_eq!(updated.status, StatusCode::OK, "{updated:?}");
    }

    pub(super) async fn open_remote(&self, token: &str, method: Method, path: &str) -> OpenRequest {
        let (mut sender, connection) = self.connect_remote(None).await;
        let request = Request::builder().method(method).uri(path).header("host", "docker");
        let request = request.header("authorization", token).body(Body::empty()).unwrap();
        let response = sender.send_request(request).await.unwrap();
        OpenRequest { response, connection, _sender: sender }
    }

    pub(super) fn audit_events(&self, action: &str) -> Vec<AuditEvent> {
        let view = self.store().view();
        let events = view.audit.values().map(|record| AuditEvent::read(&record.text));
        events.filter(|event| event.action == action).collect()
    }
}

#[tokio::test]
async fn streams_close_when_their_service_loses_its_label_or_leaves_its_stack() {
    for (grant, inside, outside) in [
        (json!({"Role": "deployer", "Label": "team=a"}), json!({"team": "a"}), json!({})),
        (
            json!({"Role": "deployer", "Stack": "shop"}),
            json!({STACK: "shop"}),
            json!({STACK: "blog"}),
        ),
    ] {
        let api = TestApi::manager().await;
        api.create_labelled_service("shop_web", &inside, 1).await;
        api.create_labelled_service("shop_db", &inside, 2).await;
        let anna = api.account("anna", grant).await;
        let viewer = api.account("panel", json!({"Role": "viewer"})).await;
        let get = async |token: &str, path: &str| {
            let open = api.open_remote(token, Method::GET, path).await;
            assert_eq!(open.response.status(), StatusCode::OK, "{path}");
            open
        };
        let logs = |object: &str| format!("/{object}/logs?stdout=1&follow=1");
        let task = format!("tasks/{}", TaskId::from_bytes(id(101)));
        let revoked = [
            get(&anna, &logs("services/shop_web")).await,
            get(&anna, &logs(&task)).await,
            get(&anna, "/x/v1/map").await,
            get(&anna, "/x/v1/ports/shop_web.1/80").await,
        ];
        let kept = [get(&anna, &logs("services/shop_db")).await, get(&viewer, "/x/v1/map").await];
        api.replace_labels("shop_web", &outside).await;
        let clock = &api.control.env.clock;
        for open in &revoked {
            clock.timeout(Duration::from_secs(10), open.connection.cancelled()).await.unwrap();
        }
        clock.sleep(REVALIDATION_TIME).await;
        assert!(kept.iter().all(|open| !open.connection.is_cancelled()));
    }
}

#[tokio::test]
async fn exec_and_run_connections_close_when_only_the_permission_for_exec_is_lost() {
    let api = TestApi::manager().await;
    api.create_labelled_service("web", &json!({"team": "a"}), 1).await;
    let anna = api.account("anna", json!({"Role": "deployer"})).await;
    let grant = json!({"Grant": {"Role": "deployer", "Label": "team=a", "Exec": true}});
    assert_eq!(api.post("/x/v1/users/anna/update", &grant).await.status, StatusCode::OK);
    let exec = api.open_remote(&anna, Method::GET, "/containers/web.1/json").await;
    let port = api.open_remote(&anna, Method::GET, "/x/v1/ports/web/80").await;
    assert_eq!([exec.response.status(), port.response.status()], [StatusCode::OK; 2]);
    // The newest request of a connection is watched, also if it lacks the upgrade that would start a task.
    let run = api.open_remote(&anna, Method::POST, "/x/v1/services/web/run").await;
    assert_eq!(run.response.status(), StatusCode::BAD_REQUEST);
    api.replace_labels("web", &json!({})).await;
    let clock = &api.control.env.clock;
    for open in [&exec, &run] {
        clock.timeout(Duration::from_secs(10), open.connection.cancelled()).await.unwrap();
    }
    clock.sleep(REVALIDATION_TIME).await;
    assert!(!port.connection.is_cancelled());
}

#[tokio::test]
async fn map_replaces_its_rows_when_a_service_leaves_the_scope() {
    let api = TestApi::manager().await;
    api.create_labelled_service("web", &json!({"team": "a"}), 1).await;
    let anna = api.account("anna", json!({"Role": "viewer", "Label": "team=a"})).await;
    let next_line = async |open: &mut OpenRequest| {
        let frame = open.response.body_mut().frame().await.unwrap().unwrap();
        let line: Value = serde_json::from_slice(&frame.into_data().unwrap()).unwrap();
        (line["Whole"] == true, line.to_string().contains("nginx"), line["Revision"].clone())
    };
    let mut open = api.open_remote(&anna, Method::GET, "/x/v1/map").await;
    let (_, shows_web, revision) = next_line(&mut open).await;
    assert!(shows_web);
    api.replace_labels("web", &json!({})).await;
    let mut open =
        api.open_remote(&anna, Method::GET, &format!("/x/v1/map?since={revision}")).await;
    assert!(matches!(next_line(&mut open).await, (true, false, _)));
    api.replace_labels("web", &json!({"team": "a"})).await;
    while !matches!(next_line(&mut open).await, (true, true, _)) {}
}

#[tokio::test]
async fn port_forwards_and_reads_of_logs_are_audited() {
    let api = TestApi::manager().await;
    api.create_labelled_service("shop_db", &json!({STACK: "shop"}), 1).await;
    let anna = api.account("anna", json!({"Role": "deployer", "Stack": "shop"})).await;
    api.open_remote(&anna, Method::POST, "/x/v1/ports/shop_db/5432").await;
    let [forward] = &api.audit_events("port-forward")[..] else { panic!("one record is expected") };
    let fields =
        [&forward.who, &forward.name, &forward.stack, &forward.values["Port"], &forward.result];
    assert_eq!(fields, ["anna", "shop_db", "shop", "5432", "begun"]);
    for _ in 0..3 {
        api.remote_request(&anna, Method::GET, "/services/shop_db/logs?stdout=1", &Value::Null)
            .await;
    }
    let mut views = api.store().watch();
    while api.audit_events("logs").is_empty() {
        api.control
            .env
            .clock
            .timeout(Duration::from_secs(10), views.changed())
            .await
            .unwrap()
            .unwrap();
    }
    let [read] = &api.audit_events("logs")[..] else { panic!("duplicates are suppressed") };
    assert_eq!([&read.who, &read.name, &read.stack], ["anna", "shop_db", "shop"]);
}

#[tokio::test]
async fn only_a_caller_that_gets_the_join_tokens_is_audited_as_having_seen_them() {
    let api = TestApi::manager().await;
    let mut views = api.store().watch();
    for (name, role) in [("vera", "viewer"), ("dora", "deployer"), ("anna", "admin")] {
        let token = api.account(name, json!({"Role": role})).await;
        let cluster = api.remote_request(&token, Method::GET, "/swarm", &Value::Null).await.json();
        let is_shown = cluster["JoinTokens"]["Worker"].as_str().unwrap().starts_with("SWMTKN");
        assert_eq!(is_shown, role == "admin");
    }
    let readers = || api.audit_events("see").into_iter().map(|it| it.who).collect::<Vec<_>>();
    // Records are written in the order of the requests.
    while !readers().contains(&"anna".to_owned()) {
        let changed = api.control.env.clock.timeout(Duration::from_secs(10), views.changed());
        changed.await.unwrap().unwrap();
    }
    assert!(readers().iter().all(|it| it != "vera" && it != "dora"), "{:?}", readers());
}
