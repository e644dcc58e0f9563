//! Tests that create, list, change and remove objects.

use serde_json::json;
use swarm_domain::Secret;
use swarm_domain::service::{UpdateState, UpdateStatus};

use super::*;

fn filters(value: &Value) -> String {
    let text = value.to_string();
    let escaped: String = text.bytes().map(|byte| format!("%{byte:02X}")).collect();
    format!("filters={escaped}")
}

async fn names(api: &TestApi, path: &str) -> Vec<String> {
    let response = api.get(path).await;
    assert_eq!(response.status, StatusCode::OK, "{path}: {}", response.message());
    let list = response.json();
    let name = |it: &Value| it["Spec"]["Name"].as_str().unwrap_or_default().to_owned();
    list.as_array().unwrap().iter().map(name).collect()
}

#[tokio::test]
async fn a_service_is_updated_scaled_and_rolled_back() {
    let api = TestApi::manager().await;
    let web = api.web().await;
    let path = format!("/v1.41/services/{}", web.id);
    let first = api.get(&path).await.json();
    assert!(first.get("PreviousSpec").is_none());

    let mut spec = first["Spec"].clone();
    spec["Mode"]["Replicated"]["Replicas"] = json!(5);
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!("busybox:2");
    let update = |version: &Value| format!("{path}/update?version={version}");
    let version = first["Version"]["Index"].clone();
    let response = api.post(&update(&version), &spec).await;
    assert_eq!((response.status, response.json()), (StatusCode::OK, json!({ "Warnings": null })));
    let second = api.get(&path).await.json();
    assert_eq!(second["Spec"], spec);
    assert_eq!(second["PreviousSpec"], first["Spec"]);
    assert!(second["Version"]["Index"].as_u64() > first["Version"]["Index"].as_u64());

    let again = api.post(&update(&version), &spec).await;
    assert_eq!(again.status, StatusCode::INTERNAL_SERVER_ERROR, "the version is stale");

    let rollback = format!("{}&rollback=previous", update(&second["Version"]["Index"]));
    let response = api.post(&rollback, &spec).await;
    assert_eq!(response.status, StatusCode::OK, "{}", response.message());
    let third = api.get(&path).await.json();
    // The number of tasks stays: it is no part of a version.
    let mut back = first["Spec"].clone();
    back["Mode"]["Replicated"]["Replicas"] = json!(5);
    assert_eq!((&third["Spec"], &third["PreviousSpec"]), (&back, &spec));
    assert_eq!(third["UpdateStatus"]["State"], "rollback_started");
    assert_eq!(third["UpdateStatus"]["Message"], "manually requested rollback");

    // A rollback makes a version of its own.
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!("busybox:3");
    let response = api.post(&update(&third["Version"]["Index"]), &spec).await;
    assert_eq!(response.status, StatusCode::OK, "{}", response.message());
    let view = api.store().view();
    let service = view.service(web.id).unwrap();
    assert_eq!((service.current, service.previous), (4, Some(3)));
}

#[tokio::test]
async fn instant_rollback_is_briefly_shown_as_started() {
    let api = TestApi::manager().await;
    let web = api.web().await;
    let reason = "update rolled back due to failure or early termination of task t";
    let shown = async |started_at: Timestamp| {
        let status = UpdateStatus {
            state: UpdateState::RollbackCompleted,
            target: web.current,
            started_at,
            completed_at: Some(started_at),
            message: format!("rollback completed: {reason}"),
            cause: Default::default(),
        };
        let service = Service { update: Some(status), ..(*web).clone() };
        put(&api.store(), vec![Object::Service(Arc::new(service))]).await;
        api.get("/services/web").await.json()["UpdateStatus"].clone()
    };
    let begun = shown(Env::system().clock.now()).await;
    assert_eq!((&begun["State"], &begun["Message"]), (&json!("rollback_started"), &json!(reason)));
    let over = shown(Timestamp(1)).await;
    assert_eq!(over["State"], "rollback_completed");
}

#[tokio::test]
async fn undecodable_members_from_earlier_releases_are_omitted() {
    let api = TestApi::manager().await;
    let web = api.web().await;
    let stored = br#"{"Name":"web","TaskTemplate":{"PluginSpec":"","ContainerSpec":{"Image":"a",
        "DNSConfig":{"Nameservers":["ns.example"],"Search":["corp.example"]},
        "Privileges":{"Seccomp":{"Mode":"custom","Profile":"{}"}},
        "Mounts":[{"Type":"tmpfs","Target":"/t","TmpfsOptions":{"SizeBytes":9,"Options":["ro"]}}]},
        "Resources":{"SwapBytes":"1g","MemorySwappiness":"high"}}}"#;
    let version = swarm_wire::types::SpecVersion {
        service: web.id.encode(),
        number: 2,
        spec_json: Bytes::from_static(stored),
        leads_anywhere: false,
        volume_limits_json: Bytes::new(),
        restricted_images: Vec::new(),
        route_claims_json: Bytes::new(),
        unmounted_json: Bytes::new(),
    };
    let secret: Secret = swarm_wire::types::SecretOrConfig {
        id: id(7).to_vec().into(),
        meta: None,
        spec_json: Bytes::from_static(br#"{"Name":"s","Templating":"golang"}"#),
        data: Bytes::new(),
        set_value: None,
        is_unconfirmed: false,
        protected_for_json: Bytes::new(),
    }
    .try_into()
    .unwrap();
    let mut cluster = Cluster::clone(api.store().view().cluster.as_ref().unwrap());
    cluster.spec.raft.insert("SnapshotInterval".to_owned(), json!("often"));
    let objects = vec![
        Object::SpecVersion(Arc::new(version.try_into().unwrap())),
        Object::Service(Arc::new(Service { current: 2, ..(*web).clone() })),
        Object::Secret(Arc::new(secret)),
        Object::Cluster(Arc::new(cluster)),
    ];
    put(&api.store(), objects).await;

    let template = api.get("/services").await.json()[0]["Spec"]["TaskTemplate"].clone();
    let container = &template["ContainerSpec"];
    assert_eq!(template.get("PluginSpec"), None);
    assert_eq!(template["Resources"], json!({}));
    assert_eq!(container["DNSConfig"], json!({"Search": ["corp.example"]}));
    let privileges =
        json!({"CredentialSpec": null, "SELinuxContext": null, "Seccomp": {"Mode": "custom"}});
    assert_eq!(container["Privileges"], privileges);
    assert_eq!(container["Mounts"][0]["TmpfsOptions"], json!({"SizeBytes": 9}));
    assert_eq!(api.get("/secrets").await.json()[0]["Spec"], json!({"Name": "s", "Labels": {}}));
    assert_eq!(api.get("/swarm").await.json()["Spec"]["Raft"]["SnapshotInterval"], 10_000);
}

#[tokio::test]
async fn a_first_version_cannot_be_rolled_back_nor_renamed_nor_change_its_mode() {
    let api = TestApi::manager().await;
    let web = api.web().await;
    let shown = api.get("/services/web").await.json();
    let update = format!("/services/web/update?version={}", shown["Version"]["Index"]);
    let response = api.post(&format!("{update}&rollback=previous"), &json!({})).await;
    let text = format!(
        "rpc error: code = FailedPrecondition desc = service {} does not have a previous spec",
        web.id
    );
    assert_eq!((response.status, response.message()), (StatusCode::BAD_REQUEST, text));
    let mut renamed = shown["Spec"].clone();
    renamed["Name"] = json!("other");
    let response = api.post(&update, &renamed).await;
    assert_eq!(response.status, StatusCode::NOT_IMPLEMENTED);
    assert!(response.message().ends_with("renaming services is not supported"));
    let mut global = shown["Spec"].clone();
    global["Mode"] = json!({"global": {}});
    let response = api.post(&update, &global).await;
    assert!(response.message().ends_with("service mode change is not allowed"));
}

#[tokio::test]
async fn label_that_would_break_a_route_is_rejected() {
    let api = TestApi::manager().await;
    api.web().await;
    let shown = api.get("/services/web").await.json();
    let mut spec = shown["Spec"].clone();
    spec["Labels"] = json!({"swarm.route": "shop.test", "swarm.route.limit": "fast"});
    let update = format!("/services/web/update?version={}", shown["Version"]["Index"]);
    let updated = api.post(&update, &spec).await;
    spec["Name"] = json!("other");
    for response in [updated, api.post("/services/create", &spec).await] {
        assert_eq!(response.status, StatusCode::BAD_REQUEST);
        assert!(
            response.message().contains("swarm.route.limit: \"fast\""),
            "{}",
            response.message()
        );
    }
    assert_eq!(api.get("/services/web").await.json()["Spec"], shown["Spec"]);
}

#[tokio::test]
async fn a_service_that_takes_a_port_from_routes_is_named() {
    let api = TestApi::manager().await;
    let create = async |name: &str, labels: Value, ports: &[u16]| {
        let ports = ports.iter().map(|port| json!({"TargetPort": 80, "PublishedPort": port}));
        let spec = json!({"Name": name, "Labels": labels, "EndpointSpec": {"Ports": ports.collect::<Vec<_>>()},
            "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}});
        let response = api.post("/services/create", &spec).await;
        assert_eq!(response.status, StatusCode::CREATED, "{}", response.message());
        response.json()["Warnings"].to_string()
    };
    let traefik = json!({"traefik.http.routers.old.rule": "Host(`old.test`)"});
    assert!(!create("old", traefik, &[]).await.contains("publishes"));
    assert!(!create("own", json!({}), &[80]).await.contains("publishes"));
    let said = create("shop", json!({"swarm.route": "shop.test"}), &[]).await;
    assert!(
        said.contains(
            "service own publishes port 80: it receives this port's traffic instead of a route"
        ),
        "{said}"
    );
    let said = create("tls", json!({}), &[443]).await;
    assert!(said.contains("service tls publishes port 443") && !said.contains("own"), "{said}");
    let notes = api.get("/x/v1/routes").await.json()["Notes"].to_string();
    assert!(notes.contains("port 80") && notes.contains("port 443"), "{notes}");
}

#[tokio::test]
async fn a_removed_service_is_gone_at_once_and_its_name_when_its_tasks_are() {
    let api = TestApi::manager().await;
    let web = api.web().await;
    assert_eq!(api.delete("/services/web").await.status, StatusCode::OK);
    assert_eq!(api.get("/services/web").await.status, StatusCode::NOT_FOUND);
    assert_eq!(api.get(&format!("/services/{}", web.id)).await.status, StatusCode::NOT_FOUND);
    assert_eq!(api.delete("/services/web").await.status, StatusCode::NOT_FOUND);
    assert_eq!(api.get("/services").await.json(), json!([]));
    assert!(api.store().view().service(web.id).unwrap().removing);

    // Creating a service waits for the name until the leader has removed the old service, whose
    // tasks have their grace period to stop.
    let store = api.store();
    let grace = store.view().current_spec(&web).unwrap().stop_grace().duration();
    let wait = |name| swarm_app::services::name_release_timeout(&store.view(), name);
    assert_eq!(wait("web"), wait("other") + grace);
    let keys =
        [swarm_state::ObjectKey::Service(web.id), swarm_state::ObjectKey::SpecVersion(web.id, 1)];
    let gone = async {
        Env::system().clock.sleep(Duration::from_millis(200)).await;
        let changes = keys.map(|key| Change::Delete { key, expect: Precondition::Any }).to_vec();
        store.propose(None, changes, Duration::from_secs(1)).await.unwrap();
    };
    let (again, ()) = tokio::join!(api.web(), gone);
    assert_ne!(again.id, web.id);
    assert_eq!(names(&api, "/services").await, ["web"]);
}

#[tokio::test]
async fn retry_with_an_idempotency_key_creates_one_service() {
    let api = TestApi::manager().await;
    let body = sample("POST services/create (docker CLI 28)").to_string();
    let mut ids = Vec::new();
    for _ in 0..2 {
        let request = Request::post("/services/create").header("idempotency-key", "k1");
        let response = api.send_and_read(request.body(Body::from(body.clone())).unwrap()).await;
        assert_eq!(response.status, StatusCode::CREATED, "{}", response.message());
        ids.push(response.json());
    }
    assert_eq!(ids[0], ids[1]);
    assert_eq!(names(&api, "/services").await, ["web"]);
    let secret = json!({"Name": "s", "Data": "czNjcmV0"}).to_string();
    for _ in 0..2 {
        let request = Request::post("/secrets/create").header("idempotency-key", "k1");
        let response = api.send_and_read(request.body(Body::from(secret.clone())).unwrap()).await;
        assert_eq!(response.status, StatusCode::CREATED, "{}", response.message());
    }
}

#[tokio::test]
async fn omitted_service_fields_are_generated_and_shown() {
    let api = TestApi::manager().await;
    let mut body = sample("POST services/create (docker CLI 28)");
    body["Name"] = json!("");
    body["Mode"] = json!({"Replicated": {}});
    let made = api.post("/services/create", &body).await;
    assert_eq!(made.status, StatusCode::CREATED, "{}", made.message());
    let id = made.json()["ID"].as_str().unwrap().to_owned();
    let shown = api.get(&format!("/services/{id}")).await.json();
    assert_eq!(shown["Spec"]["Mode"], json!({"Replicated": {"Replicas": 1}}));
    assert!(shown["Spec"]["Name"].as_str().unwrap().contains('_'), "{shown}");
}

#[tokio::test]
async fn keywords_are_case_insensitive_and_empty_means_default() {
    let api = TestApi::manager().await;
    let mut body = sample("POST services/create (docker CLI 28)");
    let port = json!({"TargetPort": 80, "Protocol": "TCP", "PublishMode": "Host"});
    body["EndpointSpec"] = json!({"Mode": "", "Ports": [port]});
    body["TaskTemplate"]["RestartPolicy"] = json!({"Condition": ""});
    body["UpdateConfig"] = json!({"Order": "", "FailureAction": ""});
    let made = api.post("/services/create", &body).await;
    assert_eq!(made.status, StatusCode::CREATED, "{}", made.message());
    let shown = api.get("/services/web").await.json();
    let port = &shown["Spec"]["EndpointSpec"]["Ports"][0];
    assert_eq!((&port["Protocol"], &port["PublishMode"]), (&json!("tcp"), &json!("host")));
}

#[tokio::test]
async fn lists_are_filtered() {
    let api = TestApi::manager().await;
    let web = api.web().await;
    let mut global = sample("POST services/create (docker CLI 28)");
    global["Name"] = json!("agent");
    global["Labels"] = json!({"com.docker.stack.namespace": "st"});
    global["Mode"] = json!({"global": {}});
    assert_eq!(api.post("/services/create", &global).await.status, StatusCode::CREATED);

    let services = async |value: Value| {
        let mut found = names(&api, &format!("/services?{}", filters(&value))).await;
        found.sort();
        found
    };
    assert_eq!(services(json!({})).await, ["agent", "web"]);
    assert_eq!(services(json!({"name": {"we": true}})).await, ["web"]);
    assert_eq!(services(json!({"name": ["web", "agent"]})).await, ["agent", "web"]);
    assert_eq!(services(json!({"id": [web.id.to_string()]})).await, ["web"]);
    assert_eq!(services(json!({"id": ["{'a': 1}"]})).await, Vec::<String>::new());
    assert_eq!(services(json!({"mode": ["global"]})).await, ["agent"]);
    assert_eq!(services(json!({"label": ["com.docker.stack.namespace"]})).await, ["agent"]);
    assert_eq!(services(json!({"label": ["com.docker.stack.namespace=x"]})).await, [""; 0]);

    let mut old = running(&web, 2);
    old.desired = TaskState::Shutdown;
    put(&api.store(), vec![Object::Task(Arc::new(running(&web, 1))), Object::Task(Arc::new(old))])
        .await;
    let tasks = async |value: Value| {
        let list = api.get(&format!("/tasks?{}", filters(&value))).await.json();
        list.as_array().unwrap().iter().map(|it| it["Slot"].as_u64().unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(tasks(json!({"service": ["web"]})).await, [1, 2]);
    assert_eq!(tasks(json!({"service": ["agent"]})).await, [0; 0]);
    assert_eq!(tasks(json!({"desired-state": ["running"]})).await, [1]);
    assert_eq!(tasks(json!({"name": ["web.2"]})).await, [2]);
    assert_eq!(tasks(json!({"node": ["vm"], "desired-state": ["shutdown"]})).await, [2]);
    assert_eq!(tasks(json!({"_up-to-date": {"true": true}})).await, [1, 2]);
    assert_eq!(tasks(json!({"label": ["x"]})).await, [0; 0]);
    let response = api.get(&format!("/tasks?{}", filters(&json!({"service": ["no"]})))).await;
    assert_eq!(response.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn tasks_of_an_older_template_are_not_up_to_date() {
    let api = TestApi::manager().await;
    let web = api.web().await;
    put(&api.store(), vec![Object::Task(Arc::new(running(&web, 1)))]).await;
    let up_to_date = async || {
        let query = filters(&json!({"_up-to-date": ["true"], "service": [web.id.to_string()]}));
        api.get(&format!("/tasks?{query}")).await.json().as_array().unwrap().len()
    };
    let change = async |change: fn(&mut Value)| {
        // docker-py sends all defaults back in this way.
        let shown = api.get("/services/web?insertDefaults=true").await.json();
        let mut spec = shown["Spec"].clone();
        change(&mut spec);
        let path = format!("/services/web/update?version={}", shown["Version"]["Index"]);
        assert_eq!(api.post(&path, &spec).await.status, StatusCode::OK);
    };
    change(|spec| spec["Mode"]["Replicated"]["Replicas"] = json!(9)).await;
    assert_eq!(up_to_date().await, 1, "scaling leaves tasks alone");
    change(|spec| spec["TaskTemplate"]["ForceUpdate"] = json!(1)).await;
    assert_eq!(up_to_date().await, 0);
}

#[tokio::test]
async fn defaults_are_inserted_only_where_asked_and_absent() {
    let api = TestApi::manager().await;
    api.web().await;
    let plain = api.get("/services/web").await.json();
    assert!(plain["Spec"].get("UpdateConfig").is_none());
    let full = api.get("/services/web?insertDefaults=true").await.json();
    assert_eq!(full["Spec"]["UpdateConfig"]["Order"], "stop-first");
    assert_eq!(full["Spec"]["TaskTemplate"]["RestartPolicy"]["Delay"], 5_000_000_000u64);
    let container = &full["Spec"]["TaskTemplate"]["ContainerSpec"];
    assert_eq!(container["StopGracePeriod"], 10_000_000_000u64);
    assert_eq!(container["Image"], "busybox:latest");
    assert_eq!(full["Spec"]["EndpointSpec"]["Mode"], "vip");
}

#[tokio::test]
async fn registry_credentials_are_kept_and_never_shown() {
    let api = TestApi::manager().await;
    let body = sample("POST services/create (docker CLI 28)").to_string();
    let request = Request::post("/services/create").header("x-registry-auth", "c2VjcmV0");
    let response = api.send_and_read(request.body(Body::from(body)).unwrap()).await;
    assert_eq!(response.status, StatusCode::CREATED);
    let shown = api.get("/services/web").await;
    assert!(!String::from_utf8_lossy(&shown.bytes).contains("c2VjcmV0"));
    let stored = || {
        let view = api.store().view();
        let service = view.service_named("web").unwrap();
        let container = &view.current_spec(service).unwrap().task_template.container_spec;
        container.registry_auth().map(|auth| auth.expose().to_owned())
    };
    assert_eq!(stored().as_deref(), Some("c2VjcmV0"));
    let shown = shown.json();
    let path =
        format!("/services/web/update?version={}&registryAuthFrom=spec", shown["Version"]["Index"]);
    let mut spec = shown["Spec"].clone();
    spec["TaskTemplate"]["ForceUpdate"] = json!(1);
    assert_eq!(api.post(&path, &spec).await.status, StatusCode::OK);
    assert_eq!(stored().as_deref(), Some("c2VjcmV0"));
    let view = api.store().view();
    let debug = format!("{:?}", view.current_spec(view.service_named("web").unwrap()));
    assert!(!debug.contains("c2VjcmV0"), "{debug}");
}

#[tokio::test]
async fn secrets_and_configs_are_created_labelled_and_removed() {
    let api = TestApi::manager().await;
    let body = sample("POST secrets/create (CLI)");
    for kind in ["secrets", "configs"] {
        let response = api.post(&format!("/v1.41/{kind}/create"), &body).await;
        assert_eq!(response.status, StatusCode::CREATED);
        let path = format!("/v1.41/{kind}/sec1");
        let shown = api.get(&path).await.json();
        assert_eq!(shown["ID"], response.json()["ID"]);
        let data = shown["Spec"].get("Data").and_then(Value::as_str);
        assert_eq!(data, (kind == "configs").then_some("czNjcmV0"), "secrets are not returned");
        let update = format!("{path}/update?version={}", shown["Version"]["Index"]);
        let labelled = json!({"Name": "sec1", "Labels": {"a": "b"}, "Data": "czNjcmV0"});
        let response = api.post(&update, &labelled).await;
        assert_eq!(response.status, StatusCode::OK, "{}", response.message());
        let query = filters(&json!({"label": ["a=b"], "names": ["sec1"]}));
        assert_eq!(names(&api, &format!("/{kind}?{query}")).await, ["sec1"]);
    }
    let id = api.get("/secrets/sec1").await.json()["ID"].clone();
    let mut web = sample("POST services/create (docker CLI 28)");
    web["TaskTemplate"]["ContainerSpec"]["Secrets"] = json!([{"SecretID": id, "SecretName": "sec1",
        "File": {"Name": "x", "UID": "0", "GID": "0", "Mode": 256}}]);
    let response = api.post("/services/create", &web).await;
    assert_eq!(response.status, StatusCode::CREATED, "{}", response.message());
    let response = api.delete("/secrets/sec1").await;
    let text = "rpc error: code = InvalidArgument desc = secret 'sec1' is in use by the following service: web";
    assert_eq!((response.status, response.message()), (StatusCode::BAD_REQUEST, text.to_owned()));
    assert_eq!(api.delete("/configs/sec1").await.status, StatusCode::NO_CONTENT);

    // Objects that only the previous spec uses may be removed; a rollback then fails.
    let update = async || {
        let shown = api.get("/services/web").await.json();
        format!("/services/web/update?version={}", shown["Version"]["Index"])
    };
    web["TaskTemplate"]["ContainerSpec"]["Secrets"] = json!([]);
    assert_eq!(api.post(&update().await, &web).await.status, StatusCode::OK);
    assert_eq!(api.delete("/secrets/sec1").await.status, StatusCode::NO_CONTENT);
    let back = api.post(&format!("{}&rollback=previous", update().await), &web).await;
    let text = "rpc error: code = InvalidArgument desc = secret not found: sec1";
    assert_eq!((back.status, back.message()), (StatusCode::BAD_REQUEST, text.to_owned()));
}

#[tokio::test]
async fn objects_are_found_by_name_id_and_id_prefix() {
    let api = TestApi::manager().await;
    for number in [2, 3] {
        put(&api.store(), vec![Object::Node(Arc::new(node(number, Role::Worker)))]).await;
    }
    let id2 = NodeId::from_bytes(id(2)).to_string();
    let id3 = NodeId::from_bytes(id(3)).to_string();
    let common: String =
        id2.chars().zip(id3.chars()).take_while(|(a, b)| a == b).map(|(a, _)| a).collect();
    let unique = &id2[..=common.len()];
    for text in [id2.as_str(), "vm2", unique] {
        assert_eq!(api.get(&format!("/nodes/{text}")).await.json()["ID"], id2.as_str());
    }
    if !common.is_empty() {
        let response = api.get(&format!("/nodes/{common}")).await;
        assert_eq!(response.status, StatusCode::BAD_REQUEST);
        assert!(response.message().starts_with(&format!("node {common} is ambiguous (")));
    }
}

#[tokio::test]
async fn degraded_node_shows_its_reason() {
    let api = TestApi::manager().await;
    let mut broken = node(2, Role::Manager);
    broken.manager.as_mut().unwrap().silent = true;
    broken.description.as_mut().unwrap().degraded = "no engine".to_owned();
    put(&api.store(), vec![Object::Node(Arc::new(broken))]).await;
    let shown = api.get("/nodes/vm2").await.json();
    assert_eq!(shown["Status"]["State"], "ready", "it is there");
    assert_eq!(shown["Status"]["Message"], "cannot run tasks: no engine");
    assert_eq!(shown["ManagerStatus"]["Reachability"], "unreachable");
}

#[tokio::test]
async fn a_manager_without_a_vote_is_not_shown_as_reachable() {
    let api = TestApi::manager().await;
    let mut learner = node(2, Role::Manager);
    learner.manager.as_mut().unwrap().membership = Membership::Learner;
    put(&api.store(), vec![Object::Node(Arc::new(learner))]).await;
    assert_eq!(api.get("/nodes/vm2").await.json()["ManagerStatus"]["Reachability"], "unknown");
    let counts = api.get("/x/v1/status").await.json()["Cluster"]["Managers"].take();
    assert_eq!(counts, json!({"Total": 2, "Reachable": 1, "Quorum": 1}));
}

#[tokio::test]
async fn a_node_is_labelled_paused_and_promoted() {
    let api = TestApi::manager().await;
    put(&api.store(), vec![Object::Node(Arc::new(node(2, Role::Worker)))]).await;
    let shown = api.get("/nodes/vm2").await.json();
    assert!(shown.get("ManagerStatus").is_none());
    let path = format!("/nodes/vm2/update?version={}", shown["Version"]["Index"]);
    let body = json!({"Labels": {"zone": "a"}, "Role": "manager", "Availability": "pause"});
    let response = api.post(&path, &body).await;
    assert_eq!((response.status, response.bytes.len()), (StatusCode::OK, 0), "{response:?}");
    assert_eq!(api.get("/nodes/vm2").await.json()["Spec"], body);
    let query = filters(&json!({"node.label": ["zone=a"], "role": ["manager"]}));
    let list = api.get(&format!("/nodes?{query}")).await.json();
    assert_eq!(list.as_array().unwrap().len(), 1);
    assert_eq!(api.post(&path, &body).await.status, StatusCode::OK, "the same again is a retry");
}

#[tokio::test]
async fn responses_carry_their_revision_and_staleness() {
    let api = TestApi::manager().await;
    let fresh = api.get("/services").await;
    assert!(fresh.headers.get("x-swarm-stale").is_none());
    assert!(fresh.headers.get("x-swarm-revision").is_some());
    let stale = api.get("/services?stale=true").await;
    assert_eq!(stale.headers.get("x-swarm-stale").unwrap(), "true");
    let request = Request::get("/services").header("x-swarm-stale", "1");
    let stale = api.send_and_read(request.body(Body::empty()).unwrap()).await;
    assert_eq!(stale.headers.get("x-swarm-stale").unwrap(), "true");
}

#[tokio::test]
async fn a_task_of_a_global_service_names_the_node_that_it_waits_for() {
    let api = TestApi::manager().await;
    let web = api.web().await;
    let home = NodeId::from_bytes(id(1));
    let status = TaskStatus { state: TaskState::Pending, ..TaskStatus::default() };
    let waiting = Task { slot: Slot::Node(home), node: None, status, ..running(&web, 1) };
    put(&api.store(), vec![Object::Task(Arc::new(waiting))]).await;
    let filter = format!("%7B%22node%22%3A%5B%22{home}%22%5D%7D");
    let tasks = api.get(&format!("/tasks?filters={filter}")).await.json();
    assert_eq!(tasks[0]["NodeID"], home.to_string(), "{tasks}");
}

#[tokio::test]
async fn task_shows_its_next_attempt_and_restart_count() {
    use swarm_domain::task::CrashLoopState;
    let api = TestApi::manager().await;
    let service = api.web().await;
    let now = api.store().view().clock;
    let failed = running(&service, 1);
    let error = "task: non-zero exit (1)".to_owned();
    let status = TaskStatus { state: TaskState::Failed, error, ..failed.status.clone() };
    let failed = Task { desired: TaskState::Shutdown, status, ..failed };
    let next = running(&service, 2);
    let status = TaskStatus { state: TaskState::Ready, ..next.status.clone() };
    let restarts = CrashLoopState { count: 12, since: now };
    let not_before = now.after(Duration::from_secs(3_600));
    let slot = failed.slot;
    let next = Task { desired: TaskState::Ready, slot, not_before, restarts, status, ..next };
    let objects = vec![Object::Task(Arc::new(failed)), Object::Task(Arc::new(next.clone()))];
    put(&api.store(), objects).await;
    let told = api.get(&format!("/tasks/{}", next.id)).await.json();
    let text = told.pointer("/Status/Err").unwrap().as_str().unwrap();
    assert!(text.starts_with("next try in 3"), "{text}");
    assert!(text.ends_with(", 12 restarts in 60 min: task: non-zero exit (1)"), "{text}");
    assert_eq!(told.pointer("/Restarts/Count"), Some(&json!(12)));
}
