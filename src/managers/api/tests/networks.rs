//! Tests that create, show, use, refuse and remove users' networks.

use http::StatusCode;
use serde_json::{Value, json};

use super::{Arc, Object, Task, TaskAddress, TestApi, put, running, sample};

fn overlay(name: &str, more: &Value) -> Value {
    let mut body = json!({"Name": name, "Driver": "overlay", "CheckDuplicate": true});
    let members = more.as_object().unwrap().clone();
    body.as_object_mut().unwrap().extend(members);
    body
}

#[tokio::test]
async fn network_is_created_as_requested_and_its_name_is_reusable_at_once() {
    let api = TestApi::manager().await;
    let body = overlay(
        "back",
        &json!({
            "Attachable": true,
            "IPAM": {"Config": [{"Subnet": "10.200.0.0/24", "IPRange": "10.200.0.128/25", "Gateway": "10.200.0.1"}]},
            "Options": {"com.docker.network.driver.mtu": "1400", "x": "y"},
            "Labels": {"a": "b"},
        }),
    );
    let made = api.post("/networks/create", &body).await;
    assert_eq!(made.status, StatusCode::CREATED, "{made:?}");
    let shown = api.get("/networks/back?verbose=true").await.json();
    assert_eq!(shown["Id"], made.json()["Id"]);
    let config =
        json!({"Subnet": "10.200.0.0/24", "IPRange": "10.200.0.128/25", "Gateway": "10.200.0.1"});
    assert_eq!(shown["IPAM"]["Config"], json!([config]));
    assert_eq!((&shown["Attachable"], &shown["Internal"]), (&json!(true), &json!(false)));
    assert_eq!((&shown["Labels"]["a"], &shown["Options"]["x"]), (&json!("b"), &json!("y")));
    assert_eq!(shown["Services"], json!({}));
    let again = api.post("/networks/create", &overlay("back", &json!({}))).await;
    assert_eq!(again.status, StatusCode::CONFLICT);
    assert_eq!(again.message(), "network with name back already exists");
    for _ in 0..3 {
        assert_eq!(api.delete("/networks/back").await.status, StatusCode::NO_CONTENT);
        assert_eq!(api.get("/networks/back?scope=swarm").await.status, StatusCode::NOT_FOUND);
        let again = api.post("/networks/create", &overlay("back", &json!({}))).await;
        assert_eq!(again.status, StatusCode::CREATED, "{again:?}");
    }
}

#[tokio::test]
async fn a_task_s_network_has_dockers_members() {
    let api = TestApi::manager().await;
    let range =
        json!({"Subnet": "10.200.0.0/24", "IPRange": "10.200.0.128/25", "Gateway": "10.200.0.1"});
    let body = overlay("back", &json!({"Attachable": true, "IPAM": {"Config": [range]}}));
    let made = api.post("/networks/create", &body).await.json();
    let web = api.web().await;
    let network = made["Id"].as_str().unwrap().parse().unwrap();
    let addr = "10.200.0.130".parse().unwrap();
    let task = running(&web, 1);
    let task = Task { addresses: vec![TaskAddress { network, addr }], ..task };
    put(&api.store(), vec![Object::Task(Arc::new(task))]).await;
    let shown = api.get("/tasks").await.json();
    let attached = &shown[0]["NetworksAttachments"][0]["Network"];
    let range =
        json!({"Subnet": "10.200.0.0/24", "Range": "10.200.0.128/25", "Gateway": "10.200.0.1"});
    assert_eq!(attached["IPAMOptions"]["Configs"], json!([range]));
    assert_eq!(attached["Spec"]["Attachable"], true);
}

#[tokio::test]
async fn network_is_dual_stack_if_requested() {
    let api = TestApi::manager().await;
    let ranges = json!([
        {"Subnet": "10.200.0.0/24", "Gateway": "10.200.0.1"},
        {"Subnet": "fd00:1::/64", "Gateway": "fd00:1::1"},
    ]);
    let request = json!({"EnableIPv6": true, "IPAM": {"Config": ranges}});
    let made = api.post("/networks/create", &overlay("back", &request)).await.json();
    let shown = api.get("/networks/back").await.json();
    assert_eq!((&shown["EnableIPv6"], &shown["IPAM"]["Config"]), (&json!(true), &ranges));
    let web = api.web().await;
    let network = made["Id"].as_str().unwrap().parse().unwrap();
    let addr = "10.200.0.130".parse().unwrap();
    let task = Task { addresses: vec![TaskAddress { network, addr }], ..running(&web, 1) };
    put(&api.store(), vec![Object::Task(Arc::new(task))]).await;
    let attached = &api.get("/tasks").await.json()[0]["NetworksAttachments"][0];
    assert_eq!(attached["Addresses"], json!(["10.200.0.130/24", "fd00:1::82/64"]));
    assert_eq!(attached["Network"]["IPAMOptions"]["Configs"], ranges);
    // Without a given subnet, the network gets a unique one.
    for name in ["one", "two"] {
        let request = overlay(name, &json!({"EnableIPv6": true}));
        let made = api.post("/networks/create", &request).await;
        assert_eq!(made.status, StatusCode::CREATED, "{made:?}");
    }
    let own = |shown: Value| shown["IPAM"]["Config"][1]["Subnet"].as_str().unwrap().to_owned();
    let one = own(api.get("/networks/one").await.json());
    assert!(one.starts_with("fd") && one.ends_with("::/64"), "{one}");
    assert_ne!(one, own(api.get("/networks/two").await.json()));
    let again = json!({"EnableIPv6": true, "IPAM": {"Config": [{"Subnet": "fd00:1::/48"}]}});
    let refused = api.post("/networks/create", &overlay("three", &again)).await;
    assert!(refused.message().contains("fd00:1::/64 of network back"), "{refused:?}");
}

#[tokio::test]
async fn invalid_network_options_are_rejected_with_a_reason() {
    let api = TestApi::manager().await;
    let subnet = |range: Value| json!({ "IPAM": {"Config": [range]} });
    let dual = |range: Value| json!({ "EnableIPv6": true, "IPAM": {"Config": [range]} });
    for (more, part) in [
        (
            subnet(json!({"Subnet": "10.0.5.0/24"})),
            "Pool overlaps with other one on this address space",
        ),
        (subnet(json!({"Subnet": "10.77.0.0/24"})), "the address of node"),
        (subnet(json!({"Subnet": "10.200.0.7/24"})), "did you mean 10.200.0.0/24?"),
        (subnet(json!({"Subnet": "10.200.0.0/30"})), "between 8 and 29"),
        (subnet(json!({"Gateway": "10.200.0.1"})), "give --subnet, too"),
        (
            subnet(json!({"Subnet": "10.200.0.0/24", "IPRange": "10.201.0.0/25"})),
            "not in the subnet",
        ),
        (json!({"Options": {"com.docker.network.driver.mtu": "big"}}), "from 576 to 65535"),
        (subnet(json!({"Subnet": "fd00:1::/64"})), "give --ipv6, too"),
        (dual(json!({"Subnet": "fd00:1::/127"})), "can have at most"),
        (dual(json!({"Subnet": "fd00:1::7/64"})), "did you mean fd00:1::/64?"),
        (dual(json!({"Subnet": "fe80::/64"})), "begins with"),
        (
            dual(json!({"Subnet": "fd00:1::/64", "Gateway": "10.200.0.1"})),
            "an IPv6 address in the subnet fd00:1::/64",
        ),
        (
            dual(json!({"Subnet": "fd00:1::/64", "IPRange": "fd00:1::/96"})),
            "IPv6 addresses are derived from the IPv4 addresses",
        ),
        (
            dual(json!({"Subnet": "10.200.0.0/24", "Gateway": "fd00:1::1"})),
            "an IPv4 address is expected",
        ),
        (json!({"Ingress": true}), "remove --ingress"),
    ] {
        let response = api.post("/networks/create", &overlay("n", &more)).await;
        assert_eq!(response.status, StatusCode::BAD_REQUEST, "{more}");
        assert!(response.message().contains(part), "{more}: {}", response.message());
    }
    let nameless = api.post("/networks/create", &overlay("a b", &json!({}))).await;
    assert!(nameless.message().contains("invalid network name"), "{nameless:?}");
    let names = api.get("/networks?filters=%7B%22scope%22%3A%5B%22swarm%22%5D%7D").await.json();
    assert_eq!(names.as_array().unwrap().len(), 1, "nothing was made");
}

#[tokio::test]
async fn errors_name_the_user_of_a_network_or_port() {
    let api = TestApi::manager().await;
    api.post("/networks/create", &overlay("back", &json!({}))).await;
    let mut body = sample("POST services/create (docker CLI 28)");
    body["Name"] = "first".into();
    body["TaskTemplate"]["ContainerSpec"]["Secrets"] = json!([]);
    body["TaskTemplate"]["Networks"] = json!([{"Target": "back"}]);
    body["EndpointSpec"] = json!({"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]});
    let made = api.post("/services/create", &body).await;
    assert_eq!(made.status, StatusCode::CREATED, "{made:?}");
    let refused = api.delete("/networks/back").await;
    assert_eq!(refused.status, StatusCode::BAD_REQUEST);
    assert!(refused.message().contains("in use by the following service: first"), "{refused:?}");
    body["Name"] = "second".into();
    let refused = api.post("/services/create", &body).await;
    assert!(
        refused.message().contains("port '8080' is already in use by service 'first'"),
        "{refused:?}"
    );
    assert_eq!(api.get("/services/second").await.status, StatusCode::NOT_FOUND);
}
