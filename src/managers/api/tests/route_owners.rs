//! Tests of what the API tells about a host name that two stacks ask for.

use http::{Method, StatusCode};
use serde_json::{Value, json};
use swarm_domain::access::STACK;

use super::TestApi;

fn site(stack: &str, route: &str) -> Value {
    json!({"Name": format!("{stack}_web"), "Labels": {STACK: stack, "swarm.route": route},
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}})
}

#[tokio::test]
async fn the_owner_of_a_host_name_is_named_to_every_newcomer() {
    const OWNER: &str = "the host name shop.test belongs to the stack shop (service shop_web)";
    let api = TestApi::manager().await;
    let ci = api.account("ci", json!({"Role": "deployer", "Stack": "blog"})).await;
    let made = api.post("/services/create", &site("shop", "shop.test")).await;
    assert_eq!(made.status, StatusCode::CREATED, "{made:?}");

    let blog = site("blog", "shop.test/blog");
    let refused = api.remote_request(&ci, Method::POST, "/services/create", &blog).await;
    assert_eq!(refused.status, StatusCode::FORBIDDEN, "{refused:?}");
    assert!(refused.message().contains(OWNER), "{refused:?}");

    let waiting = api.post("/services/create", &site("copy", "shop.test")).await.json();
    let routes = api.get("/x/v1/routes").await.json();
    assert_eq!(routes["Routes"].as_array().unwrap().len(), 1, "{routes}");
    assert_eq!(routes["Routes"][0]["Service"], "shop_web");
    let listed = api.get("/services").await.json();
    let status = api.get("/x/v1/status").await.json();
    for response in [waiting, routes, listed, status] {
        assert!(response.to_string().contains(OWNER), "{response}");
    }
}
