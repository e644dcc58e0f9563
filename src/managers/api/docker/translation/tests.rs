//! The translation as a worker makes it, from its assignments.

use serde_json::{Value, json};
use swarm_domain::node::assignment::AssignmentItem;
use swarm_domain::task::LABEL_NODE;
use swarm_domain::task::attachment::LABEL;
use swarm_domain::{Meta, NetworkNode, Position};
use swarm_state::fixtures::{network, network_id, node_id};

use super::*;
use crate::protocol::filter::FilterMap;

fn worker() -> EngineTranslation {
    let gateway = NetworkNode {
        network: network_id(2),
        node: node_id(1),
        meta: Meta::default(),
        gateway: [10, 2, 0, 2].into(),
    };
    let items =
        [AssignmentItem::Network(network(2).into()), AssignmentItem::NetworkNode(gateway.into())];
    let assigned = Arc::new(AssignmentSet::of(Position::default(), items));
    EngineTranslation { view: None, assigned, node: Some(node_id(1)) }
}

fn inspected() -> Value {
    json!({
        "Config": {"Labels": {LABEL: "c", LABEL_NODE: "n", "team": "a"}},
        "HostConfig": {
            "NetworkMode": "swarm-net2", "Dns": ["10.2.0.2"],
            "Binds": ["/var/lib/swarm/api/node.sock:/d.sock:ro", "/srv:/srv"],
        },
        "Mounts": [{"Source": "/var/lib/swarm/api/node.sock"}],
        "NetworkSettings": {"Networks": {
            "swarm-net2": {"NetworkID": "f00d", "IPAMConfig": {"IPv4Address": "10.2.0.9"}},
            "swarm-local": {"NetworkID": "beef"},
        }},
    })
}

#[test]
fn a_standalone_container_is_shown_as_it_was_created() {
    let mut shown = inspected();
    worker().container(&mut shown);
    let wanted = json!({
        "Config": {"Labels": {"team": "a"}},
        "HostConfig": {
            "NetworkMode": "net2", "Dns": [], "Binds": ["/var/run/docker.sock:/d.sock:ro", "/srv:/srv"],
        },
        "Mounts": [{"Source": "/var/run/docker.sock"}],
        "NetworkSettings": {"Networks": {
            "net2": {"NetworkID": network_id(2), "IPAMConfig": null},
            "swarm-local": {"NetworkID": "beef"},
        }},
    });
    assert_eq!(shown, wanted);
}

#[test]
fn a_copy_of_the_engines_description_asks_for_the_cluster_network() {
    let found = inspected();
    let endpoints = json!({"swarm-net2": found["NetworkSettings"]["Networks"]["swarm-net2"]});
    let mut wanted = json!({
        "Labels": found["Config"]["Labels"], "HostConfig": found["HostConfig"],
        "NetworkingConfig": {"EndpointsConfig": endpoints},
    });
    worker().normalize_container(&mut wanted);
    assert_eq!(wanted["HostConfig"]["NetworkMode"], "net2");
    assert_eq!(wanted["HostConfig"]["Dns"], json!([]));
    assert_eq!(
        wanted["NetworkingConfig"]["EndpointsConfig"]["net2"].get("IPAMConfig"),
        Some(&Value::Null)
    );
}

#[test]
fn a_copy_keeps_a_mac_address_unless_it_was_derived_from_the_ip_address() {
    for (mac, kept) in
        [("02:42:0a:02:00:09", Value::Null), ("02:42:ac:11:00:02", json!("02:42:ac:11:00:02"))]
    {
        let endpoints = json!({"net2": {"IPAddress": "10.2.0.9", "MacAddress": mac}});
        let mut wanted =
            json!({"MacAddress": mac, "NetworkingConfig": {"EndpointsConfig": endpoints}});
        worker().normalize_container(&mut wanted);
        assert_eq!(wanted["MacAddress"], kept);
        assert_eq!(wanted["NetworkingConfig"]["EndpointsConfig"]["net2"]["MacAddress"], kept);
    }
}

#[test]
fn the_users_address_and_dns_servers_are_shown() {
    let mut shown = inspected();
    shown["HostConfig"]["Dns"] = json!(["10.2.0.2", "192.0.2.53"]);
    shown["NetworkSettings"]["Networks"]["swarm-net2"]["DriverOpts"] =
        json!({STATIC_ADDRESS_OPTION: "true"});
    worker().container(&mut shown);
    assert_eq!(shown["HostConfig"]["Dns"], json!(["192.0.2.53"]));
    let endpoint = &shown["NetworkSettings"]["Networks"]["net2"];
    assert_eq!(endpoint["IPAMConfig"]["IPv4Address"], "10.2.0.9");
    assert_eq!(endpoint["DriverOpts"], json!({}));
}

#[test]
fn only_the_engines_socket_is_exchanged_and_a_label_keeps_it() {
    let mut wanted = json!({"HostConfig": {
        "Binds": ["/var/run/docker.sock:/a", "/var/run:/b"],
        "Mounts": [{"Type": "bind", "Source": "/run/docker.sock", "Target": "/c"}],
    }});
    assert!(mounts_engine_socket(&wanted));
    let mut labelled = wanted.clone();
    labelled["Labels"] = json!({"swarm.api": "engine"});
    assert!(!mounts_engine_socket(&labelled));
    EngineTranslation::exchange_socket(&mut wanted, "/own.sock");
    assert_eq!(wanted["HostConfig"]["Binds"], json!(["/own.sock:/a", "/var/run:/b"]));
    assert_eq!(wanted["HostConfig"]["Mounts"][0]["Source"], "/own.sock");
    assert!(!mounts_engine_socket(&wanted));
}

#[test]
fn bodies_of_any_shape_are_left_to_the_engine() {
    for odd in [json!(null), json!([1]), json!({"HostConfig": 1, "Labels": [], "Actor": "a"})] {
        let mut after = odd.clone();
        worker().normalize_container(&mut after);
        worker().container(&mut after);
        worker().event(&mut after);
        assert!(after == odd && !mounts_engine_socket(&odd));
    }
}

#[test]
fn filters_and_events_use_the_names_of_the_cluster() {
    let short = &network_id(2).to_string()[..SHORT_ID_LENGTH];
    let filters = worker().filters(FilterMap::default().and("network", short));
    assert_eq!(filters.values("network"), [short, "swarm-net2"]);
    let attributes = json!({"name": "swarm-net2", "type": "bridge"});
    let mut event = json!({"Type": "network", "Actor": {"ID": "f00d", "Attributes": attributes}});
    worker().event(&mut event);
    let attributes = json!({"name": "net2", "type": "overlay"});
    assert_eq!(event["Actor"], json!({"ID": network_id(2), "Attributes": attributes}));
}
