//! Tests of the dashboard at a host name of the reverse proxy.

use serde_json::json;
use swarm_domain::access::STACK;
use tokio_util::sync::CancellationToken;

use super::*;

const HOST: &str = "swarm.my-shop.de";
const PATH: &str = "/x/v1/dashboard";

fn site(route: &str) -> Value {
    json!({"Name": "blog_web", "Labels": {STACK: "blog", "swarm.route": route},
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}})
}

impl TestApi {
    async fn publish_dashboard(&self, host: &str) -> TestResponse {
        self.post(PATH, &json!({ "Host": host })).await
    }

    /// Sends a request as a node's reverse proxy does. Returns its status, and the token that shows the connection's end.
    async fn get_at_host(
        &self,
        authorization: &str,
        path: &str,
    ) -> (StatusCode, CancellationToken) {
        let (here, there) = tokio::io::duplex(1 << 16);
        let closed = CancellationToken::new();
        let remote = self.handle.as_ref().unwrap().remote();
        remote.serve_dashboard(there, [192, 0, 2, 9].into(), closed.clone());
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(here)).await.unwrap();
        self.scope.spawn("client", async move {
            connection.await.ok();
        });
        let request =
            Request::get(path).header("host", HOST).header("authorization", authorization);
        (sender.send_request(request.body(Body::empty()).unwrap()).await.unwrap().status(), closed)
    }
}

#[tokio::test]
async fn dashboard_is_published_only_where_it_can_work() {
    let api = TestApi::manager().await;
    let refusal = async |host| api.publish_dashboard(host).await.message();
    assert!(refusal(HOST).await.contains("no account could log in"));
    let ci = api.account("ci", json!({"Role": "deployer"})).await;
    assert!(refusal("swarm.my-shop.de/ui").await.contains("invalid Host"));
    assert!(refusal("swarm.test").await.contains("swarm.test cannot get a certificate"));
    let by_deployer = api.remote_request(&ci, Method::POST, PATH, &json!({ "Host": HOST })).await;
    assert_eq!(by_deployer.status, StatusCode::FORBIDDEN);
    api.post("/services/create", &site(&format!("{HOST}/blog"))).await;
    assert!(refusal(HOST).await.contains("the service blog_web has a route"));
    assert_eq!(api.store().view().dashboard_host(), None);
}

#[tokio::test]
async fn published_host_name_is_kept_from_deployers_and_from_updates_of_the_settings() {
    let api = TestApi::manager().await;
    let ci = api.account("ci", json!({"Role": "deployer"})).await;
    assert_eq!(api.publish_dashboard(HOST).await.status, StatusCode::NO_CONTENT);
    let create = async |route: &str| {
        api.remote_request(&ci, Method::POST, "/services/create", &site(route)).await
    };
    for route in [HOST.to_owned(), format!("http://{HOST}/ui/x")] {
        assert!(create(&route).await.message().contains("belongs to the dashboard"), "{route}");
    }
    let swarm = api.get("/swarm").await.json();
    let mut spec = swarm["Spec"].clone();
    spec["DashboardHost"] = json!("other.my-shop.de");
    let update = format!("/swarm/update?version={}", swarm["Version"]["Index"]);
    assert_eq!(api.post(&update, &spec).await.status, StatusCode::OK);
    let route = api.get("/x/v1/routes").await.json()["Routes"][0].clone();
    assert_eq!(
        (&route["Name"], &route["Certificate"]["State"]),
        (&json!(HOST), &json!("ordering"))
    );

    assert_eq!(api.delete(PATH).await.status, StatusCode::NO_CONTENT);
    assert_eq!(create(HOST).await.status, StatusCode::CREATED);
}

#[tokio::test]
async fn host_name_serves_only_the_browsers_paths_to_accounts_until_it_is_unpublished() {
    let api = TestApi::manager().await;
    let admin = api.account("ada", json!({"Role": "admin"})).await;
    api.publish_dashboard(HOST).await;
    for (authorization, path, status) in [
        ("", "/ui/", StatusCode::OK),
        ("", "/x/v1/status", StatusCode::UNAUTHORIZED),
        (&admin, "/x/v1/status", StatusCode::OK),
        (&admin, "/_ping", StatusCode::NOT_FOUND),
        (&admin, "/v1.41/swarm", StatusCode::NOT_FOUND),
        (&admin, "/containers/json", StatusCode::NOT_FOUND),
        (&admin, "/x/v1/nodes/a/engine/info", StatusCode::NOT_FOUND),
    ] {
        assert_eq!(api.get_at_host(authorization, path).await.0, status, "{path}");
    }
    let (_, closed) = api.get_at_host(&admin, "/x/v1/me").await;
    api.delete(PATH).await;
    closed.cancelled().await;
}
