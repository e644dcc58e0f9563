//! Tests of what the dashboard needs from the API: its files, WebSockets, sessions and the caller's permissions.

use futures::StreamExt as _;
use hyper::upgrade::Upgraded;
use serde_json::json;
use swarm_api_types::accounts::browser::is_session_request;
use swarm_domain::access::{Permission, STACK};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::Role as WebSocketRole;
use tokio_util::sync::CancellationToken;

use super::*;

pub(super) type ClientWebSocket = WebSocketStream<TokioIo<Upgraded>>;

impl TestApi {
    /// Sends a WebSocket handshake as from another machine. Returns the status if the handshake is not accepted.
    pub(super) async fn open_websocket(
        &self,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<(ClientWebSocket, CancellationToken), StatusCode> {
        let handshake = [
            ("host", "docker"),
            ("connection", "Upgrade"),
            ("upgrade", "websocket"),
            ("sec-websocket-version", "13"),
            ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
        ];
        let all = handshake.iter().chain(headers);
        let request = all.fold(Request::get(path), |it, (name, value)| it.header(*name, *value));
        let (mut sender, connection) = self.connect_remote(None).await;
        let response = sender.send_request(request.body(Body::empty()).unwrap()).await.unwrap();
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(response.status());
        }
        // The key and its digest are the example of RFC 6455.
        assert_eq!(response.headers()["sec-websocket-accept"], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        let stream = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
        Ok((
            WebSocketStream::from_raw_socket(stream, WebSocketRole::Client, None).await,
            connection,
        ))
    }

    /// Logs in with the token of an `Authorization` header. Returns the session cookie and the page secret.
    pub(super) async fn log_in_browser(&self, authorization: &str) -> (String, String) {
        let body = json!({ "Token": authorization.strip_prefix("Bearer ").unwrap() });
        let response = self.remote_request("", Method::POST, "/x/v1/login", &body).await;
        let cookie = response.header("set-cookie").unwrap().split(';').next().unwrap().to_owned();
        (cookie, response.json()["Page"].as_str().unwrap().to_owned())
    }
}

async fn next_line(socket: &mut ClientWebSocket) -> Value {
    serde_json::from_str(socket.next().await.unwrap().unwrap().to_text().unwrap()).unwrap()
}

#[tokio::test]
async fn files_are_revalidated_by_their_tag() {
    let api = TestApi::manager().await;
    let page = api.remote_request("", Method::GET, "/ui/", &Value::Null).await;
    assert_eq!(page.header("content-type").unwrap(), "text/html; charset=utf-8");
    assert_eq!(page.header("cache-control").unwrap(), "no-cache");
    for (tag, status) in [(page.header("etag").unwrap(), 304), ("\"older\"".to_owned(), 200)] {
        let request = Request::get("/ui/index.html").header("if-none-match", tag);
        let response = api.send_and_read(request.body(Body::empty()).unwrap()).await;
        assert_eq!((response.status.as_u16(), response.bytes.is_empty()), (status, status == 304));
    }
    assert_eq!(api.get("/ui/mod.rs").await.status, StatusCode::NOT_FOUND);
}

#[test]
fn routes_that_require_root_are_closed_to_browsers() {
    let headers = HeaderMap::from_iter([(http::header::ORIGIN, "https://a".parse().unwrap())]);
    for route in
        crate::server::table::all().iter().filter(|it| it.access.permission == Permission::Root)
    {
        assert!(!is_session_request(&Method::POST, route.path(), &headers), "{}", route.path());
    }
}

#[tokio::test]
async fn websocket_of_a_session_needs_origin_and_page_secret_and_ends_with_the_account() {
    let api = TestApi::manager().await;
    let token = api.account("anna", json!({"Role": "viewer"})).await;
    let (cookie, secret) = api.log_in_browser(&token).await;
    let offered = format!("swarm, swarm-page.{secret}");
    let (cookie, secret) = (("cookie", &*cookie), ("sec-websocket-protocol", &*offered));
    let origin = ("origin", "https://docker");
    for (headers, status) in [
        (vec![cookie, secret], 401),
        (vec![cookie, origin], 401),
        (vec![secret, origin], 401),
        (vec![cookie, secret, ("origin", "https://docker:8080")], 403),
    ] {
        let refused = api.open_websocket("/x/v1/map", &headers).await.unwrap_err();
        assert_eq!(refused.as_u16(), status, "{headers:?}");
    }
    let session = [cookie, secret, origin];
    assert_eq!(api.open_websocket("/x/v1/status", &session).await.unwrap_err(), StatusCode::OK);
    let (mut socket, _) = api.open_websocket("/x/v1/map", &session).await.unwrap();
    assert_eq!(next_line(&mut socket).await["Whole"], true);
    api.post("/x/v1/users/anna/update", &json!({"Disabled": true})).await;
    let ended = async { while let Some(Ok(_)) = socket.next().await {} };
    api.control.env.clock.timeout(Duration::from_secs(10), ended).await.unwrap();
}

#[tokio::test]
async fn caller_is_told_its_permissions() {
    let api = TestApi::manager().await;
    let root = api.get("/x/v1/me").await.json();
    assert_eq!(root["Allowed"], json!(["see-all", "deploy-all", "operate", "administer"]));
    assert_eq!(root["HasSession"], false);
    for (name, grant, allowed, stacks) in [
        ("a", json!({"Role": "viewer"}), json!(["see-all"]), json!([])),
        ("b", json!({"Role": "viewer", "Stack": "shop"}), json!([]), json!([])),
        ("c", json!({"Role": "deployer", "Stack": "shop"}), json!([]), json!(["shop"])),
        ("d", json!({"Role": "operator"}), json!(["see-all", "deploy-all", "operate"]), json!([])),
    ] {
        let (cookie, secret) = api.log_in_browser(&api.account(name, grant).await).await;
        let request = Request::get("/x/v1/me").header("cookie", cookie);
        let request = request.header("x-swarm-page", secret).body(Body::empty()).unwrap();
        let (mut sender, _connection) = api.connect_remote(None).await;
        let body = Body::new(sender.send_request(request).await.unwrap().into_body());
        let me: Value =
            serde_json::from_slice(&axum::body::to_bytes(body, 4096).await.unwrap()).unwrap();
        assert_eq!([&me["Allowed"], &me["DeployableStacks"]], [&allowed, &stacks], "{name}");
        assert_eq!(me["HasSession"], true);
    }
}

#[tokio::test]
async fn map_says_what_the_caller_may_do_with_each_service_and_follows_its_labels() {
    let api = TestApi::manager().await;
    let spec = |team: &str, mounts: Value| {
        let container = json!({"Image": "nginx", "Mounts": mounts});
        let labels = json!({STACK: "shop", "team": team});
        json!({"Name": "shop_web", "Labels": labels, "TaskTemplate": {"ContainerSpec": container}})
    };
    let created = api.post("/services/create", &spec("b", json!([]))).await.json();
    let id = created["ID"].as_str().unwrap();
    let token = api.account("anna", json!({"Role": "viewer"})).await;
    let grant = json!({"Grant": {"Role": "deployer", "Label": "team=a", "Exec": true}});
    api.post("/x/v1/users/anna/update", &grant).await;
    let (mut socket, _) =
        api.open_websocket("/x/v1/map", &[("authorization", &token)]).await.unwrap();
    assert_eq!(next_line(&mut socket).await["Services"][id]["Allowed"], json!([]));
    let host_mount = json!([{"Type": "bind", "Source": "/srv/web", "Target": "/host"}]);
    for (mounts, allowed) in [(json!([]), json!(["deploy", "exec"])), (host_mount, json!([]))] {
        let version = &api.get("/services/shop_web").await.json()["Version"]["Index"];
        let path = format!("/services/shop_web/update?version={version}");
        assert_eq!(api.post(&path, &spec("a", mounts)).await.status, StatusCode::OK);
        let changed =
            async { while next_line(&mut socket).await["Services"][id]["Allowed"] != allowed {} };
        api.control.env.clock.timeout(Duration::from_secs(10), changed).await.unwrap();
    }
    let map = api.get("/api/services/map").await.json();
    assert_eq!(map["Services"][id]["Allowed"], json!(["deploy", "exec"]));
}
