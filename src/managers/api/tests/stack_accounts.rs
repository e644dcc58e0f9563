//! Tests of what accounts with a role for one stack or label may see and do: reports, volumes and exec.

use serde_json::json;
use swarm_domain::access::STACK;
use swarm_domain::volume::ReportedVolume;

use super::*;

const SNAPSHOT: &str = "shop_data-2026-12-21T030000Z";

/// Creates the stacks `shop` and `blog`, each with a routed service, a running task and a volume. The service
/// `shop_agent` mounts a directory of its host.
async fn two_stacks() -> TestApi {
    let api = TestApi::manager().await;
    let volume = |name: &str| json!({"Type": "volume", "Source": name, "Target": "/data"});
    let bind = json!({"Type": "bind", "Source": "/srv", "Target": "/host"});
    let services = [
        ("shop", "shop_web", json!([volume("shop_data")])),
        ("blog", "blog_web", json!([volume("blog_data")])),
        ("shop", "shop_agent", json!([volume("shop_state"), bind])),
    ];
    for (number, (stack, name, mounts)) in (1..).zip(services) {
        let route = format!("http://{}.test", name.replace('_', "-"));
        let spec = json!({
            "Name": name,
            "Labels": {STACK: stack, "team": stack, swarm_domain::route::ROUTE: route},
            "TaskTemplate": {"ContainerSpec": {"Image": "nginx", "Mounts": mounts}},
        });
        let created = api.post("/services/create", &spec).await;
        assert_eq!(created.status, StatusCode::CREATED, "{created:?}");
        let task = running(api.store().view().service_named(name).unwrap(), number);
        put(&api.store(), vec![Object::Task(Arc::new(task))]).await;
    }
    let mut host = node(1, Role::Manager);
    host.description.as_mut().unwrap().volumes = ["blog_data", "shop_data", SNAPSHOT, "shop_nfs"]
        .map(|name| ReportedVolume {
            name: name.into(),
            share: name == "shop_nfs",
            ..Default::default()
        })
        .to_vec();
    put(&api.store(), vec![Object::Node(Arc::new(host))]).await;
    api
}

async fn set_backup_location(api: &TestApi) {
    let mut cluster = api.get("/swarm").await.json();
    cluster["Spec"]["Stacks"] = json!([{"Name": "shop", "BackupLocations": ["/mnt/backup"]}]);
    let path = format!("/swarm/update?version={}", cluster["Version"]["Index"]);
    let updated = api.post(&path, &cluster["Spec"]).await;
    assert_eq!(updated.status, StatusCode::OK, "{updated:?}");
}

/// Returns the message if the request is forbidden, and an empty text otherwise.
async fn refusal(api: &TestApi, account: &str, request: &str, body: &Value) -> String {
    let (method, path) = request.split_once(' ').unwrap();
    let response = api.remote_request(account, method.parse().unwrap(), path, body).await;
    if response.status == StatusCode::FORBIDDEN { response.message() } else { String::new() }
}

#[tokio::test]
async fn the_output_of_a_check_reaches_only_those_who_may_read_the_logs() {
    let api = two_stacks().await;
    let mut task = running(api.store().view().service_named("shop_web").unwrap(), 9);
    (task.status.state, task.slot) = (TaskState::Starting, swarm_domain::task::Slot::Number(1));
    task.status.check_output = "curl: not found".to_owned();
    let mut old = running(api.store().view().service_named("shop_web").unwrap(), 1);
    (old.desired, old.status.state) = (TaskState::Shutdown, TaskState::Shutdown);
    let details = format!("/x/v1/tasks/{}", task.id);
    put(&api.store(), [old, task].map(|it| Object::Task(Arc::new(it))).into()).await;
    let events =
        format!("/events?since=1&until={}", api.control.env.clock.now().0 / 1_000_000_000 + 1);
    for stack in ["shop", "blog"] {
        let account = api.account(stack, json!({"Role": "viewer", "Stack": stack})).await;
        for path in ["/tasks", &details, "/x/v1/status", "/api/health", &events] {
            let response = api.remote_request(&account, Method::GET, path, &Value::Null).await;
            let text = String::from_utf8_lossy(&response.bytes);
            assert_eq!(
                text.contains("curl: not found"),
                stack == "shop" && path != events,
                "{stack} {path}: {text}"
            );
        }
    }
    assert!(!String::from_utf8_lossy(&api.get("/metrics").await.bytes).contains("curl"));
}

#[tokio::test]
async fn reports_show_the_own_stack_and_nothing_of_others() {
    let api = two_stacks().await;
    let grants = [
        json!({"Role": "viewer", "Stack": "shop"}),
        json!({"Role": "viewer", "Label": "team=shop"}),
    ];
    let now = api.control.env.clock.now().0 / 1_000_000_000;
    let events = format!("/events?since=1&until={}", now + 1);
    for (name, grant) in ["anna", "ben"].into_iter().zip(grants) {
        let account = api.account(name, grant).await;
        let get = async |path: &str| {
            let response = api.remote_request(&account, Method::GET, path, &Value::Null).await;
            assert_eq!(response.status, StatusCode::OK, "{path}: {response:?}");
            let text = String::from_utf8_lossy(&response.bytes).into_owned();
            assert!(!text.contains("blog"), "{path}: {text}");
            text
        };
        for path in [
            &*events,
            "/x/v1/routes",
            "/x/v1/volumes",
            "/api/services/map",
            "/api/health/containers",
        ] {
            assert!(get(path).await.contains("shop_"), "{path}");
        }
        for path in ["/x/v1/usage", "/x/v1/usage/bills", "/x/v1/usage/links", "/x/v1/network/rules"]
        {
            get(path).await;
        }
        assert!(get("/x/v1/volumes").await.contains(SNAPSHOT));
        let status: Value = serde_json::from_str(&get("/x/v1/status").await).unwrap();
        assert_eq!(status["Cluster"]["Services"]["Total"], 2);
        for request in ["GET /x/v1/usage?service=blog_web", "GET /metrics"] {
            assert_ne!(refusal(&api, &account, request, &Value::Null).await, "", "{request}");
        }
    }
}

#[tokio::test]
async fn access_check_agrees_with_the_request() {
    let api = two_stacks().await;
    let anna = api.account("anna", json!({"Role": "deployer", "Stack": "shop"})).await;
    let may = async |method: &str, route: &str, id: &str| {
        let route = swarm_domain::text::url::escape(route);
        let path = format!("/x/v1/users/anna/may?method={method}&route={route}&id={id}");
        api.remote_request(&anna, Method::GET, &path, &Value::Null).await.json()["May"] == true
    };
    assert!(may("POST", "/stacks/{id}", "shop").await && !may("GET", "/stacks/{id}", "blog").await);
    for (service, expected) in [("shop_agent", false), ("blog_web", false), ("shop_web", true)] {
        assert_eq!(may("DELETE", "/services/{id}", service).await, expected, "{service}");
        let message =
            refusal(&api, &anna, &format!("DELETE /services/{service}"), &Value::Null).await;
        assert_eq!(message.is_empty(), expected, "{service}: {message}");
    }
    assert_ne!(refusal(&api, &anna, "GET /x/v1/users/ben/may", &Value::Null).await, "");
}

#[tokio::test]
async fn shared_networks_are_visible_to_every_stack() {
    let api = TestApi::manager().await;
    for (name, labels) in
        [("edge", json!({swarm_domain::access::SHARED: "true"})), ("private", json!({}))]
    {
        let network = json!({"Name": name, "Driver": "overlay", "Labels": labels});
        assert_eq!(api.post("/networks/create", &network).await.status, StatusCode::CREATED);
    }
    let anna = api.account("anna", json!({"Role": "deployer", "Stack": "shop"})).await;
    let listed = api.remote_request(&anna, Method::GET, "/networks", &Value::Null).await.json();
    assert_eq!((listed[0]["Name"].as_str(), listed.get(1)), (Some("edge"), None));
    assert_eq!(refusal(&api, &anna, "GET /networks/edge", &Value::Null).await, "");
    for request in ["GET /networks/private", "DELETE /networks/edge"] {
        assert_ne!(refusal(&api, &anna, request, &Value::Null).await, "", "{request}");
    }
}

#[tokio::test]
async fn deployer_backs_up_own_volumes_to_named_locations_only() {
    let api = two_stacks().await;
    let anna = api.account("anna", json!({"Role": "deployer", "Stack": "shop"})).await;
    let post = async |path: &str| {
        refusal(&api, &anna, &format!("POST /x/v1/volumes/{path}&node=vm"), &Value::Null).await
    };
    assert!(post("shop_data/backup?directory=/mnt/backup").await.contains("--backup-location"));
    set_backup_location(&api).await;
    let file = |volume: &str| format!("/mnt/backup/{volume}-2026-12-21T030000Z.tar.zst");
    for allowed in [
        "shop_data/backup?directory=/mnt/backup/",
        "shop_data/backup?directory=/mnt/backup&dump=postgres",
        "shop_data/snapshot?as=shop_copy",
        "shop_data/restore?file=/mnt/backup",
        &format!("shop_data/restore?file={SNAPSHOT}"),
        &format!("shop_data/download?file={}", file("shop_data")),
    ] {
        assert_eq!(post(allowed).await, "", "{allowed}");
    }
    for (refused, reason) in [
        ("shop_data/backup?directory=/mnt/backup/../other", "is not a backup location"),
        ("shop_data/backup?command=cat", "--command"),
        ("shop_data/backup?directory=/mnt/backup&credentials=keys", "--credentials"),
        ("shop_data/backup?directory=/mnt/backup&dump=true", "--exec"),
        ("shop_data/backup?directory=/mnt/backup&dump=postgres%20-V", "--exec"),
        ("shop_data/load?file=/mnt/backup&command=true", "--exec"),
        ("shop_data/load?file=/mnt/backup&command=mysql", "--exec"),
        ("shop_data/snapshot?as=blog_copy", "--stack blog"),
        ("shop_data/restore?file=blog_data", "--stack blog"),
        (&format!("shop_data/download?file={}", file("blog_data")), "--stack blog"),
        ("shop_data/download?file=/mnt/backup/notes.txt", "is not a backup location"),
        ("blog_data/snapshot?as=shop_copy", "--stack blog"),
        ("shop_nfs/snapshot?as=shop_copy", "driver options"),
        ("shop_state/restore?file=/mnt/backup", "access to its host"),
        ("shop_data/move?to=vm2", "admin"),
    ] {
        let message = post(refused).await;
        assert!(message.contains(reason), "{refused}: {message}");
    }
    let remove = async |volume: &str| {
        refusal(&api, &anna, "POST /x/v1/volumes/remove", &json!({ "Volume": volume })).await
    };
    assert_eq!(remove(SNAPSHOT).await, "");
    assert!(remove("vm/blog_data").await.contains("--stack blog"));
    assert!(remove("shop_data").await.contains("shop_web mounts it"));
}

#[tokio::test]
async fn exec_is_refused_in_a_container_with_acme_credentials() {
    let api = TestApi::manager().await;
    let mut secret = swarm_state::fixtures::secret(1);
    secret.spec.labels.insert(swarm_domain::certificate::ACME.to_owned(), "account".to_owned());
    let reference = json!({
        "SecretID": secret.id.to_string(), "SecretName": secret.spec.name,
        "File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 256},
    });
    let spec = json!({"Name": "edge", "TaskTemplate": {"ContainerSpec": {"Secrets": [reference]}}});
    let mut service = swarm_state::fixtures::service(5, 1);
    service.name = "edge".to_owned();
    let version = swarm_state::fixtures::version(5, 1, serde_json::from_value(spec).unwrap());
    let task = running(&service, 1);
    let objects = vec![
        Object::Secret(Arc::new(secret)),
        Object::Service(Arc::new(service)),
        Object::SpecVersion(Arc::new(version)),
        Object::Task(Arc::new(task)),
    ];
    put(&api.store(), objects).await;
    let anna = api.account("anna", json!({"Role": "deployer", "Exec": true})).await;
    let message = refusal(&api, &anna, "POST /containers/edge.1/exec", &json!({})).await;
    assert!(message.contains("an ACME secret"), "{message}");
}

#[tokio::test]
async fn exec_needs_its_grant_and_a_container_without_host_access() {
    let api = two_stacks().await;
    let mut grant = json!({"Role": "deployer", "Stack": "shop"});
    let anna = api.account("anna", grant.clone()).await;
    let command = json!({"Cmd": ["sh"]});
    let exec = async |task: &str, body: &Value| {
        let message = refusal(&api, &anna, &format!("POST /containers/{task}/exec"), body).await;
        let path =
            format!("/x/v1/users/anna/may?method=POST&route=/containers/%7Bid%7D/exec&id={task}");
        let verdict = api.remote_request(&anna, Method::GET, &path, &Value::Null).await.json();
        (message, verdict["May"] == true)
    };
    let (message, may) = exec("shop_web.1", &command).await;
    assert!(
        message.contains("`swarm grant anna deployer --stack shop --exec`") && !may,
        "{message}"
    );
    grant["Exec"] = true.into();
    api.post("/x/v1/users/anna/update", &json!({ "Grant": grant })).await;
    assert_eq!(api.get("/x/v1/users").await.json()[0]["Grants"], json!([grant]));
    assert_eq!(exec("shop_web.1", &command).await, (String::new(), true));
    assert!(exec("shop_web.1", &json!({"Privileged": true})).await.0.contains("--privileged"));
    for (task, reason) in [("blog_web.2", "--stack blog --exec"), ("shop_agent.3", "/srv")] {
        let (message, may) = exec(task, &command).await;
        assert!(message.contains(reason) && !may, "{task}: {message}");
    }
    for request in [
        "POST /containers/shop_web.1/kill",
        "GET /containers/json",
        "GET /containers/blog_web.2/json",
    ] {
        assert_ne!(refusal(&api, &anna, request, &Value::Null).await, "", "{request}");
    }
    let unknown = api.remote_request(&anna, Method::POST, "/exec/abc/start", &json!({})).await;
    assert_eq!(unknown.status, StatusCode::NOT_FOUND);
    let revoke = json!({"Revoke": {"Role": "deployer", "Stack": "shop"}});
    api.post("/x/v1/users/anna/update", &revoke).await;
    assert_eq!(api.get("/x/v1/users").await.json()[0]["Grants"], json!([]));
}
