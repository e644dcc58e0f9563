//! Tests of the warnings about DNS names that several stacks have.

use http::{Method, StatusCode};
use serde_json::{Value, json};
use swarm_domain::access::STACK;

use super::TestApi;

fn service(name: &str, network: &str, variable: &str) -> Value {
    let (stack, key) = name.split_once('_').unwrap();
    let mut spec = json!({"Name": name, "Labels": {STACK: stack}, "TaskTemplate": {
        "ContainerSpec": {"Image": key, "Env": [variable]}, "Networks": [{"Target": network, "Aliases": [key]}]}});
    if key == "web" {
        spec["Labels"]["swarm.route"] = format!("http://{stack}.test").into();
    }
    spec
}

/// Two stacks in the network `proxy`, each with the service `key`, and more services.
async fn cluster(key: &str, more: &[Value]) -> TestApi {
    let api = TestApi::manager().await;
    for name in ["proxy", "back"] {
        api.post("/networks/create", &json!({"Name": name, "Driver": "overlay"})).await;
    }
    let both = ["shop", "blog"].map(|it| service(&format!("{it}_{key}"), "proxy", "A=b"));
    for spec in both.iter().chain(more) {
        let created = api.post("/services/create", spec).await;
        assert_eq!(created.status, StatusCode::CREATED, "{created:?}");
    }
    api
}

fn path(stack: &str) -> String {
    format!("/services?filters=%7B%22label%22:%5B%22{STACK}={stack}%22%5D%7D")
}

fn warnings(services: &Value) -> String {
    let all = services.as_array().unwrap().iter().filter_map(|it| it["Warnings"].as_array());
    all.flatten().filter_map(Value::as_str).collect()
}

#[tokio::test]
async fn both_sides_are_warned_unless_the_name_is_harmless() {
    for (key, client, network, variable, is_ambiguous) in [
        ("cache", "wiki_app", "proxy", "A=b", true),
        ("cache", "wiki_app", "back", "HOST=cache", false),
        ("cache", "shop_app", "proxy", "HOST=cache", false),
        ("cache", "edge_traefik", "proxy", "A=b", false),
        ("web", "wiki_app", "proxy", "A=/web http://website my-web:80", false),
        ("web", "wiki_app", "proxy", "A=http://web/", true),
        ("web", "wiki_app", "proxy", "A=tasks.web:80", true),
        ("web", "wiki_app", "proxy", "API_HOST=web", true),
    ] {
        let api = cluster(key, &[service(client, network, variable)]).await;
        for (stack, text) in [
            (
                &client[..4],
                format!("the name {key} is ambiguous, and resolves to blog_{key} and shop_{key}"),
            ),
            ("blog", format!("so {client} may connect to the wrong one")),
        ] {
            let found = warnings(&api.get(&path(stack)).await.json());
            assert!(
                if is_ambiguous { found.contains(&text) } else { found.is_empty() },
                "{client} {variable}: {found}"
            );
        }
    }
}

#[tokio::test]
async fn own_service_without_a_common_network_is_named() {
    let api = cluster(
        "cache",
        &[service("wiki_app", "proxy", "A=b"), service("wiki_cache", "back", "A=b")],
    )
    .await;
    let found = warnings(&api.get(&path("wiki")).await.json());
    assert!(found.contains("resolves to blog_cache and shop_cache, not to wiki_cache"), "{found}");
}

#[tokio::test]
async fn deployer_learns_no_name_of_another_stack() {
    for (stack, variable, is_warned) in
        [("wiki", "A=b", false), ("wiki", "HOST=cache", true), ("blog", "A=b", true)]
    {
        let api = cluster("cache", &[service("wiki_app", "proxy", variable)]).await;
        let account = api.account("ci", json!({"Role": "deployer", "Stack": stack})).await;
        let found = warnings(
            &api.remote_request(&account, Method::GET, &path(stack), &Value::Null).await.json(),
        );
        assert_eq!(found.contains("cache"), is_warned, "{found}");
        assert!(
            ["shop", "blog", "wiki"].iter().all(|it| *it == stack || !found.contains(it)),
            "{found}"
        );
    }
}
