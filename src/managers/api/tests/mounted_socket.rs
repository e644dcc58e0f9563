//! Tests of what a container gets at a mount of the engine's socket.

use serde_json::json;
use swarm_domain::SpecPolicy;
use swarm_domain::access::audit::{AuditEvent, CallingContainer};

use super::*;

fn container(id_digit: &str, name: &str) -> CallingContainer {
    CallingContainer {
        node: Some(NodeId::from_bytes(id(1))),
        id: id_digit.repeat(64),
        name: name.to_owned(),
    }
}

impl TestApi {
    pub(crate) async fn worker() -> Self {
        let api = Self::inactive().await;
        *api.control.state.lock() = LocalNodeInfo { is_manager: false, ..active() };
        api
    }

    /// Sends a request such as `GET /info` from the standalone container `panel`.
    pub(crate) async fn at_node_socket(&self, call: &str, body: &Value) -> http::Response<Body> {
        let (near, far) = UnixStream::pair().unwrap();
        let client = NodeSocketClient {
            container: container("c", "panel"),
            audit_queue: mpsc::channel(1).0,
        };
        self.handle.as_ref().unwrap().remote().serve_node_socket(far, client);
        let (method, path) = call.split_once(' ').unwrap();
        let body = if body.is_null() { Body::empty() } else { body.to_string().into() };
        let request = Request::builder().method(method).uri(path).header("host", "docker");
        self.send_over(near, request.body(body).unwrap()).await.map(Body::new)
    }

    pub(super) async fn audit_event(&self, action: &str, name: &str) -> AuditEvent {
        let find = |view: &swarm_state::View| {
            view.audit
                .values()
                .map(|it| AuditEvent::read(&it.text))
                .find(|it| it.action == action && it.name == name)
        };
        let mut views = self.store().watch();
        let recorded = views.wait_for(|view| find(view).is_some());
        drop(self.control.env.clock.timeout(Duration::from_secs(60), recorded).await);
        find(&self.store().view()).unwrap_or_else(|| panic!("no record of {action} {name}"))
    }

    async fn with_socket_mounts(setting: &str, policy: SpecPolicy) -> Self {
        let (api, mut spec) = (
            Self::inactive().await,
            ClusterSpec { policy: Some(policy), ..ClusterSpec::default() },
        );
        spec.set_socket_mounts(setting);
        api.control.init(InitRequest { spec, ..InitRequest::default() }).await.unwrap();
        api
    }

    async fn update_proxy(&self, spec: &Value, client: &str) -> TestResponse {
        let version = self.get("/services/proxy").await.json()["Version"]["Index"].clone();
        let request = Request::post(format!("/services/proxy/update?version={version}"))
            .header("user-agent", client);
        self.send_and_read(request.body(spec.to_string().into()).unwrap()).await
    }

    async fn api_label(&self, service: &str) -> Value {
        self.get(&format!("/services/{service}")).await.json()["Spec"]["Labels"]["swarm.api"]
            .clone()
    }
}

fn proxy(source: &str, role: Option<&str>) -> Value {
    let mount = json!({"Type": "bind", "Source": source, "Target": "/tmp/docker.sock"});
    let labels = role.map_or_else(|| json!({}), |it| json!({"swarm.api": it}));
    json!({"Name": "proxy", "Labels": labels, "TaskTemplate": {"ContainerSpec": {"Image": "proxy", "Mounts": [mount]}}})
}

#[tokio::test]
async fn requests_for_the_containers_of_other_nodes_end_at_the_local_engine() {
    let (api, seen) = engine::with_engine().await;
    let web = api.web().await;
    let task = Task { node: Some(NodeId::from_bytes(id(2))), ..running(&web, 1) };
    let slot = format!("{}.1", web.name);
    let names = [
        task.name(&web.name),
        task.id.to_string(),
        "f".repeat(64),
        format!("{slot}/sidecar"),
        slot.clone(),
    ];
    put(
        &api.store(),
        vec![Object::Node(Arc::new(node(2, Role::Worker))), Object::Task(Arc::new(task))],
    )
    .await;
    let is_local = |call: &str| seen.lock().iter().any(|it| it.starts_with(call));
    api.get(&format!("/containers/{slot}/archive")).await;
    assert!(!is_local("GET /containers/"), "root's request goes to the task's node");
    let reads =
        ["json", "archive", "export", "logs", "top", "stats", "changes"].map(|it| ("GET", it));
    let writes = ["exec", "attach", "kill", "stop", "restart", "pause"].map(|it| ("POST", it));
    for (method, action) in reads.into_iter().chain(writes).chain([("PUT", "archive")]) {
        for name in &names {
            let call = format!("{method} /containers/{name}/{action}");
            api.at_node_socket(&call, &Value::Null).await;
            assert!(is_local(&call), "{call}");
        }
    }
    let killed = api.audit_event("kill", &slot).await;
    assert_eq!([killed.who, killed.from], ["container panel", "container cccccccccccc on vm"]);
}

#[tokio::test]
async fn info_shows_no_webhook_of_an_alert() {
    let api = TestApi::manager().await;
    api.update_settings(
        &json!({"Alerts": [{"Name": "a", "CPU": 90, "Webhook": "https://chat.test/hunter2"}]}),
    )
    .await;
    assert!(api.get("/info").await.json().to_string().contains("hidden:json"));
    let body = api.at_node_socket("GET /info", &Value::Null).await.into_body();
    let text = format!("{:?}", axum::body::to_bytes(body, usize::MAX).await.unwrap());
    assert!(text.contains("TaskHistoryRetentionLimit") && !text.contains("Webhook"), "{text}");
}

#[tokio::test]
async fn only_the_containers_of_its_tasks_act_as_a_service() {
    let api = TestApi::manager().await;
    let image = json!({"Image": "app"});
    let template =
        json!({"ContainerSpec": image, "Companions": [{"Name": "logs", "ContainerSpec": image}]});
    api.post("/services/create", &json!({"Name": "web", "TaskTemplate": template})).await;
    let task = running(api.store().view().service_named("web").unwrap(), 1);
    let name = task.name("web");
    put(&api.store(), vec![Object::Task(Arc::new(task))]).await;
    let who = |container: CallingContainer| api.store().view().audit_names(&container).0;
    assert_eq!(who(container("f", "")), "service web");
    assert_eq!(who(container("a", &format!("{name}.logs"))), "service web");
    for imitation in ["web", &name, &format!("{name}.other")] {
        assert_eq!(who(container("a", imitation)), format!("container {imitation}"));
    }
    let elsewhere =
        CallingContainer { node: Some(NodeId::from_bytes(id(2))), ..container("f", "") };
    assert_eq!(who(elsewhere), "container ffffffffffff");
}

#[tokio::test]
async fn the_default_role_holds_for_the_init_container_of_a_manifest() {
    let api = TestApi::with_socket_mounts("viewer", SpecPolicy::default()).await;
    let init = json!({"name": "first", "image": "app", "volumeMounts": [{"name": "s", "mountPath": "/s"}]});
    let pod = json!({
        "initContainers": [init], "containers": [{"name": "web", "image": "app"}],
        "volumes": [{"name": "s", "hostPath": {"path": "/run//docker.sock", "type": "Socket"}}],
    });
    let manifest = format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: web}}\nspec: {{template: {{spec: {pod}}}}}"
    );
    let created = api.post("/services/create", &labels::stack_specs(&manifest)[0]).await;
    assert_eq!(created.status, StatusCode::CREATED, "{created:?}");
    assert_eq!(api.api_label("shop_web").await, "viewer");
}

#[tokio::test]
async fn a_role_never_gives_the_engine_in_silence() {
    for source in ["/", "/var", "/var/run/", "/run", "/run/containerd", "/run/swarm/swarm.sock"] {
        let api = TestApi::with_socket_mounts("viewer", SpecPolicy::everything()).await;
        let expected = "more than the API role viewer";
        let refused = api.post("/services/create", &proxy(source, Some("viewer"))).await;
        assert!(refused.message().contains(expected), "{refused:?}");
        let warned = api.post("/services/create", &proxy(source, None)).await;
        assert!(warned.json()["Warnings"].to_string().contains(expected), "{warned:?}");
        assert!(
            api.update_proxy(&proxy(source, Some("viewer")), "swarm/1")
                .await
                .message()
                .contains(expected)
        );
        let chosen = api.update_proxy(&proxy(source, Some("engine")), "swarm/1").await;
        let stored = api.get("/services/proxy").await.json()["Spec"].clone();
        assert_eq!(chosen.json(), json!({"Spec": stored, "Warnings": null}));
    }
    let standalone = json!({"Labels": {"swarm.api": "viewer"}, "HostConfig": {"Binds": ["/run/docker.sock:/s"]}});
    let refused = TestApi::manager().await.post("/containers/create", &standalone).await;
    assert!(refused.message().contains("only services can have an API role"), "{refused:?}");
}

#[tokio::test]
async fn only_a_client_that_knows_the_role_removes_it_and_only_within_the_policy() {
    for (policy, label) in
        [(SpecPolicy::everything(), Value::Null), (SpecPolicy::default(), json!("viewer"))]
    {
        let api = TestApi::with_socket_mounts("node", policy).await;
        api.post("/services/create", &proxy("/var/run/docker.sock", Some("viewer"))).await;
        let unlabelled = proxy("/var/run/docker.sock", None);
        let kept = api.update_proxy(&unlabelled, "Docker-Client/28.0.0").await;
        assert!(kept.json()["Warnings"].to_string().contains("keeps the label"), "{kept:?}");
        assert_eq!(api.api_label("proxy").await, "viewer");
        api.update_proxy(&unlabelled, "swarm/1").await;
        assert_eq!(api.api_label("proxy").await, label);
    }
}

#[tokio::test]
async fn a_rollback_to_a_version_from_before_the_default_role_keeps_the_role() {
    let api = TestApi::with_socket_mounts("node", SpecPolicy::everything()).await;
    let spec = proxy("/var/run/docker.sock", None);
    api.post("/services/create", &spec).await;
    api.update_settings(&json!({"Labels": {"swarm.api": "viewer"}})).await;
    api.update_proxy(&spec, "swarm/1").await;
    assert!(api.post("/x/v1/services/proxy/rollback", &json!({})).await.status.is_success());
    assert_eq!(api.api_label("proxy").await, "viewer");
}
