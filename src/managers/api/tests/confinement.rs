//! Tests that a deployer can neither undo what an admin set nor reach the hosts or the cluster's credentials.

use serde_json::json;
use swarm_domain::access::STACK;
use swarm_domain::admission::VolumeHostPathLimit;
use swarm_domain::network::rule::LABEL_RULES;
use swarm_domain::text::url::escape;

use super::policy::set_policy;
use super::*;

/// An account of a test cluster.
struct User<'a> {
    api: &'a TestApi,
    token: String,
}

impl<'a> User<'a> {
    async fn with_role(api: &'a TestApi, role: &str) -> Self {
        Self { api, token: api.account(role, json!({ "Role": role })).await }
    }

    async fn send(&self, method: Method, path: &str, body: &Value) -> TestResponse {
        self.api.remote_request(&self.token, method, path, body).await
    }

    /// Creates or updates the service `shop_web`, as `docker stack deploy` does.
    async fn deploy(&self, spec: &Value) -> TestResponse {
        let revision =
            self.api.store().view().service_named("shop_web").map(|it| it.meta.spec_revision.0);
        let path = revision.map_or_else(
            || "/services/create".to_owned(),
            |revision| format!("/services/shop_web/update?version={revision}"),
        );
        self.send(Method::POST, &path, spec).await
    }

    async fn roll_back(&self) -> TestResponse {
        self.send(Method::POST, "/x/v1/services/shop_web/rollback", &Value::Null).await
    }

    async fn add_rule(&self, rule: &str) -> TestResponse {
        self.send(Method::POST, "/x/v1/services/shop_web/rules", &json!({ "Rule": rule })).await
    }

    async fn remove_rule(&self, rule: &str) -> TestResponse {
        let path = format!("/x/v1/services/shop_web/rules?rule={}", escape(rule));
        self.send(Method::DELETE, &path, &Value::Null).await
    }
}

fn web(container: &Value) -> Value {
    let mut spec = json!({"Name": "shop_web", "Labels": {STACK: "shop"}, "TaskTemplate": {"ContainerSpec": container}});
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = "nginx".into();
    spec
}

fn web_with_rules(rules: &str) -> Value {
    let mut spec = web(&json!({}));
    spec["Labels"][LABEL_RULES] = rules.into();
    spec
}

#[track_caller]
fn accepted(response: &TestResponse) {
    assert!(response.status.is_success(), "{response:?}");
}

#[track_caller]
fn refused(response: &TestResponse, reason: &str) {
    assert!(response.status.is_client_error(), "{response:?}");
    assert!(response.message().contains(reason), "{response:?}");
}

/// The rules of the cluster, with a star after those that only admins may change.
async fn rules(api: &TestApi) -> Vec<String> {
    let all = api.get("/x/v1/network/rules").await.json();
    let shown = |it: &Value| {
        format!(
            "{}{}",
            it["Rule"].as_str().unwrap(),
            if it["AdminOnly"] == true { "*" } else { "" }
        )
    };
    all["Rules"].as_array().unwrap().iter().map(shown).collect()
}

#[tokio::test]
async fn a_deployer_cannot_remove_or_override_an_admins_rule() {
    let api = TestApi::manager().await;
    let (admin, ci) =
        (User::with_role(&api, "admin").await, User::with_role(&api, "deployer").await);
    accepted(&ci.deploy(&web(&json!({}))).await);
    let (deny, exception) = ("deny shop_web --to outside", "allow shop_web --to outside:443");
    accepted(&admin.add_rule(deny).await);
    refused(&ci.remove_rule(deny).await, "an admin set");
    refused(&ci.add_rule("allow shop_web --to outside").await, "an admin set");
    refused(&ci.add_rule(exception).await, "overrides an admin's rule");
    refused(&ci.deploy(&web_with_rules(exception)).await, "overrides an admin's rule");
    refused(&ci.add_rule("allow shop_web --to hosts:2376").await, "a port of the hosts");
    refused(&ci.send(Method::DELETE, "/services/shop_web", &Value::Null).await, deny);
    accepted(&admin.add_rule("allow 192.0.2.0/24 --to shop_web").await);
    refused(&ci.add_rule("allow outside --to shop_web").await, "allows more than");
    // The deployer's own rules stay the deployer's.
    accepted(&ci.add_rule("deny shop_web --to hosts").await);
    accepted(&ci.remove_rule("deny shop_web --to hosts").await);
    // A rule that the deployer added first does not silently defeat the admin's.
    accepted(&admin.remove_rule(deny).await);
    accepted(&ci.add_rule(exception).await);
    refused(&admin.add_rule(deny).await, "keep it as an exception");
    accepted(&admin.add_rule(exception).await);
    accepted(&admin.add_rule(deny).await);
    refused(&ci.remove_rule(exception).await, "an admin set");
}

#[tokio::test]
async fn an_admins_rules_in_the_label_survive_deploys_and_rollbacks() {
    let api = TestApi::manager().await;
    let (admin, ci) =
        (User::with_role(&api, "admin").await, User::with_role(&api, "deployer").await);
    let (own, opened) = ("deny any --to shop_web:22", "allow shop_web --to hosts:2376");
    accepted(&ci.deploy(&web_with_rules(own)).await);
    accepted(&admin.deploy(&web_with_rules(&format!("{own}, {opened}"))).await);
    let both = [format!("{opened}*"), own.to_owned()];
    assert_eq!(rules(&api).await, both);
    accepted(&ci.roll_back().await);
    assert_eq!(rules(&api).await, both);
    let deployed = ci.deploy(&web_with_rules("")).await;
    assert!(
        deployed.json()["Warnings"].to_string().contains("that an admin has set"),
        "{deployed:?}"
    );
    assert_eq!(rules(&api).await, both[..1]);
    accepted(&ci.roll_back().await);
    assert_eq!(rules(&api).await, both);
    // Docker's client sends no rules at all.
    let deployed = admin.deploy(&web(&json!({}))).await;
    assert!(deployed.json()["Warnings"].to_string().contains("x-allow"), "{deployed:?}");
    assert_eq!(rules(&api).await, both);
    // A rollback does not bring back what the admin has taken away.
    accepted(&admin.deploy(&web_with_rules(own)).await);
    accepted(&ci.roll_back().await);
    assert_eq!(rules(&api).await, both[1..]);
}

#[tokio::test]
async fn a_deployers_canary_cannot_override_the_admins_rules_of_its_service() {
    let api = TestApi::manager().await;
    let (admin, ci) =
        (User::with_role(&api, "admin").await, User::with_role(&api, "deployer").await);
    let mut primary = web_with_rules("deny shop_web --to outside");
    primary["Labels"]["swarm.route"] = "shop.example.org".into();
    primary["Labels"]["swarm.route.port"] = "80".into();
    accepted(&admin.deploy(&primary).await);
    let mut canary = web_with_rules("allow shop_next --to outside:443");
    canary["Name"] = "shop_next".into();
    canary["Labels"]["swarm.route.canary"] = "shop_web 10%".into();
    refused(&ci.send(Method::POST, "/services/create", &canary).await, "overrides an admin's rule");
    canary["Labels"][LABEL_RULES] = "deny shop_next --to hosts".into();
    accepted(&ci.send(Method::POST, "/services/create", &canary).await);
    accepted(&ci.send(Method::DELETE, "/services/shop_next", &Value::Null).await);
}

#[tokio::test]
async fn an_image_keeps_the_restriction_of_whoever_chose_it() {
    let api = TestApi::manager().await;
    let (admin, everywhere) =
        (User::with_role(&api, "admin").await, User::with_role(&api, "deployer").await);
    let token = api.account("ci", json!({"Role": "deployer", "Stack": "shop"})).await;
    let ci = User { api: &api, token };
    let running = |image: &str, replicas: u64| {
        let mut spec = web(&json!({}));
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = image.into();
        spec["Mode"] = json!({"Replicated": {"Replicas": replicas}});
        spec
    };
    let restricted = || {
        let view = api.store().view();
        let service = view.service_named("shop_web").unwrap();
        Vec::from_iter(view.spec(service.id, service.current).unwrap().restricted_images.clone())
    };
    accepted(&admin.deploy(&running("a1", 1)).await);
    accepted(&ci.deploy(&running("a1", 2)).await);
    assert!(restricted().is_empty());
    accepted(&ci.deploy(&running("b2", 2)).await);
    assert_eq!(restricted(), ["b2"]);
    accepted(&ci.roll_back().await);
    assert!(restricted().is_empty());
    accepted(&ci.deploy(&running("b2", 2)).await);
    accepted(&admin.deploy(&running("b2", 3)).await);
    assert_eq!(restricted(), ["b2"]);
    accepted(&everywhere.deploy(&running("c3", 3)).await);
    assert!(restricted().is_empty());
}

#[tokio::test]
async fn a_volume_keeps_the_limit_of_whoever_added_its_mount() {
    let api = TestApi::manager().await;
    let (admin, ci) =
        (User::with_role(&api, "admin").await, User::with_role(&api, "deployer").await);
    let mounting = |names: &[&str], read_only: bool| {
        let mount = |name: &&str| json!({"Type": "volume", "Source": name, "Target": format!("/{name}"), "ReadOnly": read_only});
        web(&json!({"Mounts": names.iter().map(mount).collect::<Vec<_>>()}))
    };
    let limit = |name: &str| {
        let view = api.store().view();
        let service = view.service_named("shop_web").unwrap();
        view.spec(service.id, service.current).unwrap().volume_limits.get(name).cloned()
    };
    let policy = |paths: &[&str]| {
        let bind_mounts = paths.iter().map(ToString::to_string).collect();
        Some(VolumeHostPathLimit::Policy { bind_mounts, docker_socket: false })
    };
    accepted(&set_policy(&api, json!({"DockerSocket": true, "BindMounts": ["/"]})).await);
    accepted(&admin.deploy(&mounting(&["given"], true)).await);
    accepted(&ci.deploy(&mounting(&["given", "own"], true)).await);
    assert_eq!((limit("given"), limit("own")), (None, Some(VolumeHostPathLimit::NoHostPaths)));
    accepted(&set_policy(&api, json!({"BindMounts": ["/srv"]})).await);
    let all = ["given", "own", "later"];
    accepted(&admin.deploy(&mounting(&all, true)).await);
    assert_eq!(all.map(limit), [None, Some(VolumeHostPathLimit::NoHostPaths), policy(&["/srv"])]);
    accepted(&set_policy(&api, json!({"BindMounts": ["/opt"]})).await);
    accepted(&admin.deploy(&mounting(&all, true)).await);
    assert_eq!(limit("later"), policy(&["/opt", "/srv"]));
    accepted(&ci.deploy(&mounting(&all, false)).await);
    assert_eq!(
        limit("given"),
        Some(VolumeHostPathLimit::NoHostPaths),
        "the admin gave it read-only"
    );
}

#[tokio::test]
async fn a_deployers_network_takes_no_addresses_from_the_hosts() {
    let api = TestApi::manager().await;
    let ci = User::with_role(&api, "deployer").await;
    let create = async |mut network: Value| {
        (network["Name"], network["Driver"]) = ("shop_net".into(), "overlay".into());
        ci.send(Method::POST, "/networks/create", &network).await
    };
    let with_subnet =
        |subnet: &str| json!({"EnableIPv6": true, "IPAM": {"Config": [{"Subnet": subnet}]}});
    for subnet in ["2001:db8::/64", "fd00:1::/64", "192.0.2.0/24", "10.128.0.0/9"] {
        refused(
            &create(with_subnet(subnet)).await,
            &format!("only an admin may choose the subnet {subnet}"),
        );
    }
    let options = json!({"Options": {swarm_app::networks::request::VNI: "5000"}});
    refused(&create(options).await, "only an admin may set");
    accepted(&create(json!({"EnableIPv6": true})).await);
}

#[tokio::test]
async fn only_an_admin_changes_the_ssh_address_of_a_node() {
    let api = TestApi::manager().await;
    let (admin, ops) =
        (User::with_role(&api, "admin").await, User::with_role(&api, "operator").await);
    let set_label = async |user: &User<'_>, key: &str| {
        let mut node = api.get("/nodes/vm").await.json();
        node["Spec"]["Labels"][key] = "ssh://root@vm".into();
        let path = format!("/nodes/vm/update?version={}", node["Version"]["Index"]);
        user.send(Method::POST, &path, &node["Spec"]).await
    };
    refused(&set_label(&ops, "swarm.ssh").await, "admin");
    accepted(&set_label(&admin, "swarm.ssh").await);
    accepted(&set_label(&ops, "zone").await);
}

#[tokio::test]
async fn an_operator_cannot_use_or_change_the_clusters_credentials() {
    let api = TestApi::manager().await;
    let (admin, ops) =
        (User::with_role(&api, "admin").await, User::with_role(&api, "operator").await);
    let labels = json!({"swarm.backup.to": "s3://bucket/a", "swarm.backup.schedule": "@daily", "swarm.backup.credentials": "secret3"});
    let mut db = web(
        &json!({"Mounts": [{"Type": "volume", "Source": "db", "Target": "/d", "VolumeOptions": {"Labels": labels}}]}),
    );
    db["Name"] = "db".into();
    for (number, label) in [(1, "swarm.certificate"), (2, "swarm.acme"), (3, "team")] {
        let mut secret = swarm_state::fixtures::secret(number);
        secret.spec.labels.insert(label.to_owned(), "account".to_owned());
        put(&api.store(), vec![Object::Secret(Arc::new(secret))]).await;
    }
    accepted(&api.post("/services/create", &db).await);
    let mounting = |secret: &Value| {
        let file = json!({"Name": "key", "UID": "0", "GID": "0", "Mode": 292});
        web(
            &json!({"Secrets": [{"SecretID": secret["ID"], "SecretName": secret["Spec"]["Name"], "File": file}]}),
        )
    };
    for path in ["/secrets/secret1", "/secrets/secret2", "/secrets/secret3"] {
        let secret = api.get(path).await.json();
        refused(&ops.deploy(&mounting(&secret)).await, "only an admin may deploy");
        let removal = format!("{path}?force=true");
        refused(
            &ops.send(Method::DELETE, &removal, &Value::Null).await,
            "only an admin may remove",
        );
        let update = format!("{path}/update?version={}", secret["Version"]["Index"]);
        refused(
            &ops.send(Method::POST, &update, &json!({"Labels": {}})).await,
            "only an admin may change",
        );
        accepted(&ops.send(Method::POST, &update, &secret["Spec"]).await);
    }
    accepted(&api.delete("/secrets/secret3?force=true").await);
    let replacement = json!({"Name": "Secret3", "Data": "YQ=="});
    refused(
        &ops.send(Method::POST, "/secrets/create", &replacement).await,
        "only an admin may create",
    );
    // A new image for a service that has the key could read it.
    let with_key = mounting(&api.get("/secrets/secret1").await.json());
    accepted(&admin.deploy(&with_key).await);
    refused(&ops.deploy(&with_key).await, "a certificate of the reverse proxy");
}

#[tokio::test]
async fn a_viewer_sees_no_credentials_in_labels_sidecars_or_previous_specs() {
    let api = TestApi::manager().await;
    let (admin, viewer) =
        (User::with_role(&api, "admin").await, User::with_role(&api, "viewer").await);
    let mut spec = web(&json!({}));
    spec["TaskTemplate"]["Companions"] =
        json!([{"Name": "logs", "ContainerSpec": {"Image": "logs", "Env": ["A=hunter2"]}}]);
    let hook = json!([{"command": ["init"], "environment": ["A=hunter2"]}, {"http": "http://:80/", "headers": {"A": "hunter2"}}]);
    spec["Labels"] = json!({
        "swarm.hook.post-start": hook.to_string(),
        "swarm.probe.readiness": "http://:80/",
        "swarm.probe.readiness.header.Authorization": "hunter2",
        "swarm.route": "shop.example.org",
        "swarm.route.port": "80",
        "swarm.route.password": "ann:{SHA}hunter2",
        "swarm.route.request-header.X-Key": "hunter2",
    });
    accepted(&admin.deploy(&spec).await);
    spec["Labels"]["team"] = "a".into();
    accepted(&admin.deploy(&spec).await);
    for path in [
        "/services",
        "/services/shop_web",
        "/api/services",
        "/api/services/map",
        "/x/v1/routes",
        "/x/v1/status",
        "/x/v1/services/shop_web/explain",
    ] {
        let response = viewer.send(Method::GET, path, &Value::Null).await;
        accepted(&response);
        assert!(
            !String::from_utf8_lossy(&response.bytes).contains("hunter2"),
            "{path}: {response:?}"
        );
    }
    let shown = viewer.send(Method::GET, "/services/shop_web", &Value::Null).await.json();
    let hook = shown["PreviousSpec"]["Labels"]["swarm.hook.post-start"].as_str().unwrap();
    assert!(hook.contains("init") && hook.contains("A=(hidden)"), "{hook}");
}

/// Returns `shop_web` with a volume that has backup labels, given as `KEY=VALUE` without their prefix.
fn web_with_backups(volume: &str, labels: &str) -> Value {
    let labels = labels.split(' ').filter_map(|it| it.split_once('='));
    let labels = Value::Object(
        labels.map(|(key, value)| (format!("swarm.backup.{key}"), value.into())).collect(),
    );
    let mut spec = web(&json!({}));
    spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = json!([{"Type": "volume", "Source": volume, "Target": "/data", "VolumeOptions": {"Labels": labels}}]);
    spec
}

#[tokio::test]
async fn a_deployer_changes_backup_labels_exactly_within_the_stacks_limits() {
    let api = TestApi::manager().await;
    let (admin, ci) =
        (User::with_role(&api, "admin").await, User::with_role(&api, "deployer").await);
    api.limit_stack(json!({"Name": "shop", "BackupLocations": ["/own/"], "BackupLabels": ["swarm.backup.pre=sync"]})).await;
    accepted(&set_policy(&api, json!({"DockerSocket": true, "BindMounts": ["/"]})).await);
    let allowed = ["", "timezone=UTC", "dump=postgres", "pre=sync"];
    // The admin's schedule keeps all backups.
    let denied = ["keep=1", "dump=env", "pre=env", "passphrase-file=/etc/key", "service=agent"];
    let options = [&allowed[..], &denied].concat();
    let spec = |to: &str, option: &str| {
        web_with_backups("shop_data", &format!("schedule=@daily to={to} {option}"))
    };
    let stored = async || {
        let spec = api.get("/services/shop_web").await.json()["Spec"].take();
        spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["VolumeOptions"]["Labels"].clone()
    };
    for from in ["/own", "/other"] {
        for to in ["/own", "/other", "/own/below"] {
            for option in &options {
                accepted(&admin.deploy(&spec(from, "timeout=1h")).await);
                let before = stored().await;
                let response = ci.deploy(&spec(to, option)).await;
                let may_change = (from, to) == ("/own", "/own") && allowed.contains(option);
                let (after, case) = (stored().await, format!("{from} {to} {option}: {response:?}"));
                assert_eq!(
                    response.status.is_success(),
                    may_change || from == to && option.is_empty(),
                    "{case}"
                );
                assert_eq!(
                    (after != before, after["swarm.backup.timeout"].is_null()),
                    (may_change, may_change),
                    "{case}"
                );
            }
        }
    }
    // A second schedule for the volume would take the place of the admin's.
    let mut second = spec("/own", "");
    second["Name"] = "shop_second".into();
    refused(&ci.send(Method::POST, "/services/create", &second).await, "/other");
    refused(
        &ci.deploy(&web_with_backups("blog_data", "schedule=@daily to=/own")).await,
        "must begin with",
    );

    accepted(&admin.deploy(&spec("/own", "keep=7")).await);
    refused(&ci.deploy(&spec("/own", "keep=6")).await, "an admin keeps 7");
    accepted(&ci.deploy(&spec("/own", "keep=9")).await);
    accepted(&ci.roll_back().await);

    accepted(&admin.deploy(&spec("/own", "dump=env")).await);
    refused(&ci.deploy(&spec("/own", "dump=postgres")).await, "dump=env");
    accepted(&admin.deploy(&spec("/own", "passphrase-file=/etc/key")).await);
    accepted(&ci.deploy(&web_with_backups("shop_data", "")).await);
    assert_eq!(stored().await["swarm.backup.schedule"], "@daily");
    accepted(&ci.deploy(&web_with_backups("shop_data", "to=/own")).await);
    assert_eq!(
        stored().await,
        json!({"swarm.backup.to": "/own", "swarm.backup.passphrase-file": "/etc/key"})
    );
    accepted(&ci.roll_back().await);
    assert_eq!(stored().await["swarm.backup.schedule"], "@daily");
}
