//! Tests of who may make a stack follow a git repository, of what others see of it, and of its webhook.

use serde_json::json;
use swarm_domain::access::STACK;

use super::*;

const SOURCE: &str = "/x/v1/git-sources/shop";
const URL: &str = "https://git.test/team/shop.git";

impl TestApi {
    async fn create_stack_secret(&self, name: &str, stack: &str) -> Value {
        let secret = json!({"Name": name, "Labels": {STACK: stack}, "Data": "aHVudGVyMg=="});
        self.post("/secrets/create", &secret).await.json()["ID"].take()
    }

    async fn send_webhook(&self, header: (&str, &str), body: &'static str) -> StatusCode {
        let request = Request::post(format!("{SOURCE}/webhook")).header("host", "docker");
        let request = request.header(header.0, header.1).body(Body::from(body)).unwrap();
        let (mut sender, _token) = self.connect_remote(None).await;
        sender.send_request(request).await.unwrap().status()
    }
}

#[tokio::test]
async fn a_deployer_follows_only_allowed_repositories_and_only_while_it_has_the_right() {
    let api = TestApi::manager().await;
    let ci = api.account("ci", json!({"Role": "deployer", "Stack": "shop"})).await;
    let token = api.create_stack_secret("shop_token", "shop").await;
    api.create_stack_secret("blog_token", "blog").await;
    let post =
        async |path: &str, body: Value| api.remote_request(&ci, Method::POST, path, &body).await;
    let refused = post(SOURCE, json!({"Url": URL})).await;
    assert!(refused.message().contains("swarm stack limit shop --git-repository"), "{refused:?}");
    api.limit_stack(json!({"Name": "shop", "GitRepositories": ["https://git.test/team"]})).await;
    for (path, spec) in [
        (SOURCE, json!({"Url": "https://git.test/other/shop.git"})),
        (SOURCE, json!({"Url": URL, "Credentials": "blog_token"})),
        ("/x/v1/git-sources/blog", json!({"Url": URL})),
    ] {
        assert_eq!(post(path, spec).await.status, StatusCode::FORBIDDEN);
    }
    assert!(api.store().view().git_sources.is_empty());
    let followed = post(SOURCE, json!({"Url": URL, "Credentials": "shop_token"})).await;
    assert_eq!(followed.status, StatusCode::OK, "{followed:?}");

    // The repository deploys with the same rights, so it cannot mount its own credentials either.
    let secrets = json!([{"SecretID": token, "SecretName": "shop_token", "File": {"Name": "t"}}]);
    let template = json!({"ContainerSpec": {"Image": "app", "Secrets": secrets}});
    let service = json!({"Name": "shop_web", "Labels": {STACK: "shop"}, "TaskTemplate": template});
    let mounted = post("/services/create", service).await;
    assert!(mounted.message().contains("credentials of a git repository"), "{mounted:?}");

    assert_eq!(api.get(SOURCE).await.json()["Denial"], Value::Null);
    api.delete("/x/v1/users/ci").await;
    assert_eq!(api.get(SOURCE).await.json()["Denial"], "the account ci was removed");
    let check = api.post(&format!("{SOURCE}/check"), &Value::Null).await;
    assert_eq!(check.status, StatusCode::CONFLICT, "{check:?}");
}

#[tokio::test]
async fn values_of_variables_and_sources_of_other_stacks_are_not_shown() {
    let api = TestApi::manager().await;
    api.post(SOURCE, &json!({"Url": URL, "Variables": {"PASSWORD": "hunter2"}})).await;
    let shown = api.get("/x/v1/git-sources").await.json().to_string();
    assert!(shown.contains("PASSWORD") && !shown.contains("hunter2"), "{shown}");
    let blog = api.account("blog", json!({"Role": "deployer", "Stack": "blog"})).await;
    let listed = api.remote_request(&blog, Method::GET, "/x/v1/git-sources", &Value::Null).await;
    assert_eq!(listed.json(), json!({"Sources": []}));
}

#[tokio::test]
async fn only_deployers_see_the_error_of_a_commit_since_it_may_quote_the_files() {
    let api = TestApi::manager().await;
    api.post(SOURCE, &json!({"Url": URL})).await;
    let service = json!({"Name": "shop_web", "Labels": {STACK: "shop"}, "TaskTemplate": {"ContainerSpec": {"Image": "app"}}});
    api.post("/services/create", &service).await;
    let excerpt = "compose.yaml:3: not a boolean; DB_PASSWORD: hunter2, read_only: ture";
    let finished = json!({"Commit": "a".repeat(40), "At": 1, "Error": excerpt, "Output": excerpt,
        "MissingInputs": [{"Kind": "secret", "Name": "hunter2"}]});
    let mut source = api.store().view().git_source("shop").cloned().unwrap();
    std::sync::Arc::make_mut(&mut source).status.finished =
        serde_json::from_value(finished).unwrap();
    excerpt.clone_into(&mut std::sync::Arc::make_mut(&mut source).status.running_output);
    let put = swarm_state::Change::Put {
        object: swarm_state::Object::GitSource(source),
        expect: swarm_state::Precondition::Any,
    };
    api.store().propose(None, vec![put], std::time::Duration::from_secs(10)).await.unwrap();

    // Events and the daemon's log repeat the alarm's text.
    let alarms: Vec<_> = swarm_health::git_sources::alarms(&api.store().view()).collect();
    assert!(alarms[0].text.contains("git inspect shop") && !alarms[0].text.contains("hunter2"));
    for (name, grant, sees_error) in [
        ("all", json!({"Role": "viewer"}), false),
        ("one", json!({"Role": "viewer", "Stack": "shop"}), false),
        ("ci", json!({"Role": "deployer", "Stack": "shop"}), true),
    ] {
        let account = api.account(name, grant).await;
        for path in [SOURCE, "/x/v1/git-sources"] {
            let shown = api.remote_request(&account, Method::GET, path, &Value::Null).await;
            let shown = shown.json().to_string();
            assert!(shown.contains("failed aaaa"), "{name}: {shown}");
            assert_eq!(shown.contains("hunter2"), sees_error, "{name}: {shown}");
        }
    }
}

#[tokio::test]
async fn only_authentic_webhooks_wake_the_poll_and_only_at_a_limited_rate() {
    let api = TestApi::manager().await;
    api.post(SOURCE, &json!({"Url": URL})).await;
    let requested = || api.store().view().git_source("shop").unwrap().status.requested_check;
    assert_eq!(api.send_webhook(("x-gitlab-token", ""), "").await, StatusCode::UNAUTHORIZED);
    let enabled = api.post(&format!("{SOURCE}/webhook-secret"), &Value::Null).await.json();
    let secret = enabled["Secret"].as_str().unwrap();
    let signature = swarm_env::crypto::hmac(secret.as_bytes(), b"push");
    let signature = signature.map(|byte| format!("{byte:02x}")).concat();
    let github = format!("sha256={signature}");
    let signed = [
        ("x-hub-signature-256", github.as_str()),
        ("x-gitea-signature", signature.as_str()),
        ("x-forgejo-signature", signature.as_str()),
    ];
    for header in signed {
        let before = requested();
        assert_eq!(api.send_webhook(header, "other").await, StatusCode::UNAUTHORIZED);
        assert_eq!(api.send_webhook(header, "push").await, StatusCode::ACCEPTED);
        assert_eq!(requested(), before + 1);
    }
    let mut accepted = 0;
    while api.send_webhook(("x-gitlab-token", secret), "").await == StatusCode::ACCEPTED {
        accepted += 1;
        assert!(accepted < 100, "webhooks have no rate limit");
    }
    assert!(accepted >= 7, "{accepted}");
}

#[tokio::test]
async fn only_an_admin_chooses_build_nodes_and_only_git_jobs_use_them() {
    let api = TestApi::manager().await;
    let operator = api.account("ops", json!({"Role": "operator"})).await;
    let node = api.get("/nodes").await.json()[0].take();
    let mut spec = node["Spec"].clone();
    spec["Labels"] = json!({swarm_domain::labels::BUILDER: "true"});
    let id = node["ID"].as_str().unwrap();
    let path = format!("/nodes/{id}/update?version={}", node["Version"]["Index"]);
    let refused = api.remote_request(&operator, Method::POST, &path, &spec).await;
    assert_eq!(refused.status, StatusCode::FORBIDDEN, "{refused:?}");
    assert_eq!(api.post(&path, &spec).await.status, StatusCode::OK);
    let build = format!("{SOURCE}/build");
    let refused = api.remote_request(&operator, Method::POST, &build, &Value::Null).await;
    assert!(refused.message().contains("only deployments from git"), "{refused:?}");
}

#[tokio::test]
async fn the_credentials_of_a_followed_repository_are_in_use() {
    let api = TestApi::manager().await;
    api.create_stack_secret("shop_token", "shop").await;
    api.post(SOURCE, &json!({"Url": URL, "Credentials": "shop_token"})).await;
    let shown = api.get("/x/v1/secrets/shop_token").await.json();
    assert_eq!(shown["Consumers"][0]["Kind"], "git-source");
    assert_eq!(shown["Removal"], "needs-force");
    let refused = api.delete("/secrets/shop_token").await;
    assert!(refused.message().contains("the git repository of stack shop"), "{refused:?}");
    api.delete(SOURCE).await;
    assert_eq!(api.delete("/secrets/shop_token").await.status, StatusCode::NO_CONTENT);
}

#[tokio::test]
async fn only_an_admin_gives_permissions_and_only_valid_ones() {
    let api = TestApi::manager().await;
    let ci = api.account("ci", json!({"Role": "deployer"})).await;
    api.limit_stack(json!({"Name": "shop", "BackupLocations": ["/old"]})).await;
    api.post(SOURCE, &json!({"Url": URL})).await;
    let path = format!("{SOURCE}/allow");
    let body = |location: &str| json!({"Permissions": [{"Kind": "buildkit"}, {"Kind": "backup-location", "Value": location}]});
    assert_eq!(
        api.remote_request(&ci, Method::POST, &path, &body("/new")).await.status,
        StatusCode::FORBIDDEN
    );
    assert_eq!(api.post(&path, &body("/new/..")).await.status, StatusCode::BAD_REQUEST);
    assert!(!api.store().view().stack_limits("shop").buildkit);
    assert_eq!(api.post(&path, &body("/new")).await.json()["Check"], 2);
    let expected = json!([{"Name": "shop", "BackupLocations": ["/old", "/new"], "BuildKit": true}]);
    assert_eq!(api.get("/swarm").await.json()["Spec"]["Stacks"], expected);
}

#[tokio::test]
async fn registry_credentials_are_hidden_and_renewed_by_a_login() {
    let api = TestApi::manager().await;
    let [old, new] = ["old", "new"].map(|password| {
        swarm_domain::container::RegistryAuth::of(
            &json!({"serveraddress": "r.test", "username": "me", "password": password}),
        )
    });
    api.post(SOURCE, &json!({"Url": URL, "RegistryAuth": {"r.test": old}})).await;
    api.post("/x/v1/git-sources/blog", &json!({"Url": URL})).await;
    let shown = api.get("/x/v1/git-sources").await.json().to_string();
    assert!(shown.contains("r.test") && !shown.contains(old.expose()), "{shown}");
    assert_eq!(api.client().renew_registry_auth(&new).await.unwrap().git_sources, ["shop"]);
    assert_eq!(api.store().view().git_source("shop").unwrap().spec.registry_auth["r.test"], new);
}

#[tokio::test]
async fn a_spec_that_is_sent_back_keeps_its_hidden_values_only_for_its_owner_and_admins() {
    let api = TestApi::manager().await;
    api.limit_stack(json!({"Name": "shop", "GitRepositories": [URL]})).await;
    let grant = json!({"Role": "deployer", "Stack": "shop"});
    let (owner, other) =
        (api.account("ci", grant.clone()).await, api.account("other", grant).await);
    let first = json!({"Url": URL, "Variables": {"PASSWORD": "hunter2"}});
    api.remote_request(&owner, Method::POST, SOURCE, &first).await;
    let spec = api.get(SOURCE).await.json()["Spec"].take();
    let refused = api.remote_request(&other, Method::POST, SOURCE, &spec).await;
    assert!(refused.message().contains("PASSWORD is hidden"), "{refused:?}");
    assert_eq!(
        api.remote_request(&owner, Method::POST, SOURCE, &spec).await.status,
        StatusCode::OK
    );
    assert_eq!(api.post(SOURCE, &spec).await.status, StatusCode::OK);
    assert_eq!(
        api.store().view().git_source("shop").unwrap().spec.variables["PASSWORD"],
        "hunter2"
    );
}
