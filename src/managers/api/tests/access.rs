//! Tests of remote clients: authentication, what each role sees, and disconnection after a change of permissions.

use serde_json::json;
use swarm_domain::access::STACK;
use tokio_util::sync::CancellationToken;

use super::*;

impl TestApi {
    /// Connects as from another machine.
    pub(super) async fn connect_remote(
        &self,
        certificate: Option<&[u8]>,
    ) -> (hyper::client::conn::http1::SendRequest<Body>, CancellationToken) {
        let (here, there) = tokio::io::duplex(1 << 16);
        let token = CancellationToken::new();
        let addr = SocketAddr::from(([192, 0, 2, 7], 40_000));
        self.handle.as_ref().unwrap().remote().serve(there, addr, certificate, token.clone());
        let (sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(here)).await.unwrap();
        self.scope.spawn("client", async move {
            connection.with_upgrades().await.ok();
        });
        (sender, token)
    }

    pub(super) async fn remote_request(
        &self,
        authorization: &str,
        method: Method,
        path: &str,
        body: &Value,
    ) -> TestResponse {
        let mut request = Request::builder().method(method).uri(path).header("host", "docker");
        if !authorization.is_empty() {
            request = request.header("authorization", authorization);
        }
        let request = request.body(Body::from(body.to_string())).unwrap();
        let (mut sender, _token) = self.connect_remote(None).await;
        let (parts, body) = sender.send_request(request).await.unwrap().into_parts();
        let bytes = axum::body::to_bytes(Body::new(body), usize::MAX).await.unwrap();
        TestResponse { status: parts.status, headers: parts.headers, bytes }
    }

    /// Creates an account with a role, and returns the `Authorization` header for its token.
    pub(super) async fn account(&self, name: &str, grant: Value) -> String {
        let made = self.post("/x/v1/users", &json!({"Name": name, "Program": true})).await;
        assert_eq!(made.status, StatusCode::CREATED, "{made:?}");
        let path = format!("/x/v1/users/{name}/update");
        let granted = self.post(&path, &json!({ "Grant": grant })).await;
        assert_eq!(granted.status, StatusCode::OK, "{granted:?}");
        let key = self.post(&format!("/x/v1/users/{name}/keys"), &json!({"Kind": "token"})).await;
        format!("Bearer {}", key.json()["Token"].as_str().unwrap())
    }
}

#[tokio::test]
async fn unauthenticated_clients_get_only_an_explanation() {
    let api = TestApi::manager().await;
    let none = Value::Null;
    let response = api.remote_request("", Method::GET, "/v1.41/info", &none).await;
    assert_eq!(response.status, StatusCode::UNAUTHORIZED);
    assert!(response.message().starts_with("authentication required"), "{response:?}");
    assert_eq!(response.header("content-type").as_deref(), Some("application/json"));
    let response = api.remote_request("Bearer swt_x", Method::GET, "/containers/json", &none).await;
    assert_eq!(response.status, StatusCode::UNAUTHORIZED);
    let response = api.remote_request("", Method::GET, "/_ping", &none).await;
    assert_eq!((response.status, response.header("swarm")), (StatusCode::OK, None));
}

#[tokio::test]
async fn a_viewer_sees_all_but_secrets_and_changes_nothing() {
    let api = TestApi::manager().await;
    let mut web = sample("POST services/create (docker CLI 28)");
    web["TaskTemplate"]["ContainerSpec"]["Env"] = json!(["PASSWORD=hunter2", "PLAIN"]);
    assert_eq!(api.post("/services/create", &web).await.status, StatusCode::CREATED);
    let config = json!({"Name": "page", "Data": "aHVudGVyMg=="});
    assert_eq!(api.post("/configs/create", &config).await.status, StatusCode::CREATED);
    let viewer = api.account("panel", json!({"Role": "viewer"})).await;
    let get = async |path| api.remote_request(&viewer, Method::GET, path, &Value::Null).await;
    let services = get("/v1.41/services").await;
    let env = services.json()[0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"].clone();
    assert_eq!(env, json!(["PASSWORD=(hidden)", "PLAIN"]));
    for path in [
        "/services",
        "/configs",
        "/configs/page",
        "/swarm",
        "/info",
        "/api/services",
        "/tasks",
        "/nodes",
    ] {
        let response = get(path).await;
        assert_eq!(response.status, StatusCode::OK, "{path}: {response:?}");
        let text = String::from_utf8_lossy(&response.bytes).into_owned();
        for hidden in ["hunter2", "aHVudGVyMg", "SWMTKN", "RootKey", "Digest"] {
            assert!(!text.contains(hidden), "{path} shows {hidden}");
        }
    }
    for (method, path) in [
        (Method::POST, "/services/create"),
        (Method::GET, "/swarm/unlockkey"),
        (Method::GET, "/containers/json"),
        (Method::GET, "//services"),
        (Method::GET, "/v1.41/v1.41/services"),
        (Method::POST, "/v1.41/containers/x/exec"),
        (Method::GET, "/x/v1/users"),
    ] {
        let response = api.remote_request(&viewer, method, path, &web).await;
        assert_eq!(response.status, StatusCode::FORBIDDEN, "{path}: {response:?}");
        assert!(response.message().contains("`swarm grant panel "), "{response:?}");
    }
    // The token also works as the password of Basic authentication.
    let token = viewer.strip_prefix("Bearer ").unwrap();
    let basic = swarm_domain::text::base64::encode(format!("x:{token}").as_bytes());
    let response =
        api.remote_request(&format!("Basic {basic}"), Method::GET, "/nodes", &Value::Null).await;
    assert_eq!(response.status, StatusCode::OK);
}

#[tokio::test]
async fn deployer_is_limited_to_its_stack_without_host_access() {
    let api = TestApi::manager().await;
    let ci = api.account("ci", json!({"Role": "deployer", "Stack": "shop"})).await;
    let mut web = sample("POST services/create (docker CLI 28)");
    web["EndpointSpec"] = json!({});
    web["TaskTemplate"]["Networks"] = json!([]);
    web["Name"] = "shop_web".into();
    let create =
        async |spec: &Value| api.remote_request(&ci, Method::POST, "/services/create", spec).await;
    let refused = create(&web).await;
    assert_eq!(refused.status, StatusCode::FORBIDDEN);
    web["Labels"] = json!({STACK: "shop"});
    web["TaskTemplate"]["ContainerSpec"]["Mounts"] =
        json!([{"Type": "bind", "Source": "/var/run/docker.sock", "Target": "/s"}]);
    let refused = create(&web).await;
    assert!(refused.message().contains("docker.sock"), "{refused:?}");
    web["TaskTemplate"]["ContainerSpec"]["Mounts"] = json!([]);
    web["TaskTemplate"]["ContainerSpec"]["Env"] = json!(["A=b"]);
    let made = create(&web).await;
    assert_eq!(made.status, StatusCode::CREATED, "{made:?}");
    // An account that may change a spec must be able to read all of it.
    let shown = api.remote_request(&ci, Method::GET, "/services/shop_web", &Value::Null).await;
    assert_eq!(shown.json()["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"], json!(["A=b"]));
    // A network that is not a swarm network would be created on the engine.
    let network = json!({"Name": "shop_x", "Driver": "bridge", "Labels": {STACK: "shop"}});
    let refused = api.remote_request(&ci, Method::POST, "/networks/create", &network).await;
    assert_eq!(refused.status, StatusCode::FORBIDDEN, "{refused:?}");
    api.web().await;
    let seen = api.remote_request(&ci, Method::GET, "/services", &Value::Null).await;
    assert_eq!(seen.json().as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn revoking_permissions_closes_open_streams() {
    let api = TestApi::manager().await;
    api.account("anna", json!({"Role": "viewer"})).await;
    let key = api.post("/x/v1/users/anna/keys", &json!({"Kind": "certificate"})).await;
    assert_eq!(key.status, StatusCode::CREATED, "{key:?}");
    // The mock's certificates are the names of their owners.
    let (mut sender, token) = api.connect_remote(Some(b"anna")).await;
    let req = || Request::get("/x/v1/map").header("host", "docker").body(Body::empty()).unwrap();
    let stream = sender.send_request(req()).await.unwrap();
    assert_eq!(stream.status(), StatusCode::OK);
    api.post("/x/v1/users/anna/update", &json!({"Disabled": true})).await;
    // New requests are rejected at once, and open streams end soon.
    let (mut other, _token) = api.connect_remote(Some(b"anna")).await;
    let refused = other.send_request(req()).await.unwrap();
    assert_eq!(refused.status(), StatusCode::UNAUTHORIZED);
    let clock = &api.control.env.clock;
    clock.timeout(Duration::from_secs(10), token.cancelled()).await.unwrap();
}

/// The responses of the identity provider `https://gitlab.test`, and tokens that it has signed.
pub(super) fn tokens() -> Value {
    serde_json::from_str(include_str!("tokens.json")).unwrap()
}

pub(super) fn provider(path: &str) -> Result<Bytes, String> {
    let response = match path {
        "/.well-known/openid-configuration" => {
            json!({
                "issuer": "https://gitlab.test",
                "jwks_uri": "https://gitlab.test/keys",
                "authorization_endpoint": "https://gitlab.test/authorize",
                "token_endpoint": "https://gitlab.test/token",
                "scopes_supported": ["openid", "email", "groups", "roles"],
            })
        }
        "/keys" => json!({"keys": tokens()["keys"]}),
        "/token" => json!({"id_token": tokens()["ec"]}),
        _ => return Err("no route to host".to_owned()),
    };
    Ok(response.to_string().into())
}

#[tokio::test]
async fn pipeline_authenticates_with_its_oidc_token() {
    let api = TestApi::manager().await;
    let add = async |name: &str, issuer: &str| {
        let request = json!({"Name": name, "Issuer": issuer, "Audience": "swarm-prod"});
        api.post("/x/v1/providers", &request).await
    };
    for (name, issuer, told) in [
        ("gitlab", "http://gitlab.test", "is not a valid issuer URL"),
        ("gitlab", "https://gitlab.test/", "reports its issuer as \"https://gitlab.test\""),
        ("gitlab", "https://gitlab.test/x", "does not respond: no route to host"),
        ("git lab", "https://gitlab.test", "name: "),
    ] {
        let refused = add(name, issuer).await;
        assert_eq!(refused.status, StatusCode::BAD_REQUEST);
        assert!(refused.message().contains(told), "{refused:?}");
    }
    assert_eq!(add("gitlab", "https://gitlab.test").await.status, StatusCode::CREATED);
    let tokens = tokens();
    let req = async |token: &str| {
        let header = format!("Bearer {}", tokens[token].as_str().unwrap());
        api.remote_request(&header, Method::GET, "/v1.41/services", &Value::Null).await
    };
    assert!(req("rsa").await.message().contains("no grant matches"));
    let grant = async |claims: Value| {
        let request =
            json!({"Grant": {"Claims": claims, "Role": {"Role": "deployer", "Stack": "shop"}}});
        api.post("/x/v1/providers/gitlab/update", &request).await
    };
    // Every project has protected branches.
    let refused = grant(json!({"ref_protected": "true"})).await;
    assert!(refused.message().contains("ref_protected can also match others"), "{refused:?}");
    let granted = grant(json!({"project_id": "42", "ref_protected": "true"})).await;
    assert_eq!(granted.status, StatusCode::OK, "{granted:?}");
    for token in ["rsa", "ec", "ed"] {
        let response = req(token).await;
        assert_eq!(response.status, StatusCode::OK, "{token}: {response:?}");
    }
    for (token, told) in [
        ("expired", "it expired at 2023-11-14T22:18:20Z"),
        ("audience", "its audience (aud) is \"another\", but must be \"swarm-prod\""),
        ("other", "no grant matches"),
        ("unknown", "no key with the token's key ID"),
        ("none", "signed with \"none\""),
        ("hmac", "signed with \"HS256\""),
    ] {
        let refused = req(token).await;
        assert_eq!(refused.status, StatusCode::UNAUTHORIZED, "{token}");
        assert!(refused.message().contains(told), "{refused:?}");
    }
    let header = format!("Bearer {}", tokens["ec"].as_str().unwrap());
    let web = sample("POST services/create (docker CLI 28)");
    let refused = api.remote_request(&header, Method::POST, "/services/create", &web).await;
    assert_eq!(refused.status, StatusCode::FORBIDDEN);
    let next = "`swarm grant gitlab deployer --claim NAME=VALUE`";
    assert!(refused.message().contains(next), "{refused:?}");
    // The end of the signature, changed.
    let broken = header.replace(&header[header.len() - 6..], "AAAAAA");
    let refused = api.remote_request(&broken, Method::GET, "/services", &Value::Null).await;
    assert!(refused.message().contains("signature does not match"), "{refused:?}");
}

#[tokio::test]
async fn label_scoped_role_applies_to_objects_with_that_label() {
    let api = TestApi::manager().await;
    let spec = |name: &str, team: &str| {
        let template = json!({"ContainerSpec": {"Image": "nginx", "Env": ["PASSWORD=hunter2"]}});
        json!({"Name": name, "Labels": {"team": team}, "TaskTemplate": template})
    };
    assert_eq!(
        api.post("/services/create", &spec("theirs", "b")).await.status,
        StatusCode::CREATED
    );
    let anna = api.account("anna", json!({"Role": "deployer", "Label": "team=a"})).await;
    let req =
        async |method, path, body: Value| api.remote_request(&anna, method, path, &body).await;
    let made = req(Method::POST, "/services/create", spec("ours", "a")).await;
    assert_eq!(made.status, StatusCode::CREATED, "{made:?}");
    let listed = req(Method::GET, "/services", Value::Null).await.json();
    assert_eq!(listed.as_array().unwrap().len(), 1, "{listed}");
    assert_eq!(
        listed[0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"],
        json!(["PASSWORD=hunter2"])
    );
    for (method, path, body) in [
        (Method::GET, "/services/theirs", Value::Null),
        (Method::GET, "/services/theirs/logs?stdout=1", Value::Null),
        (Method::DELETE, "/services/theirs", Value::Null),
        (Method::POST, "/services/create", spec("more", "b")),
    ] {
        let refused = req(method, path, body).await;
        assert_eq!(refused.status, StatusCode::FORBIDDEN, "{path}: {refused:?}");
        assert!(refused.message().contains("label team=a"), "{refused:?}");
    }
    assert_eq!(req(Method::DELETE, "/services/ours", Value::Null).await.status, StatusCode::OK);
}
