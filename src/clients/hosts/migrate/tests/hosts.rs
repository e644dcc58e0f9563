//! Tests of what a migration concludes from the hosts' networks, firewalls, containers and volumes.

use serde_json::{Value, json};

use super::super::addresses::first_offset;
use super::super::expectations::plan_lookups;
use super::super::review::{UndoReview, VolumeCopies, volumes_used_elsewhere};
use super::{HostState, MOUNTS, MigrationPlan, docker, host, host_at, record, report};
use crate::facts::FactLines;

fn bridge(name: &str, subnet: &str) -> Value {
    json!({"Name": name, "IPAM": {"Config": [{"Subnet": subnet}]}})
}

/// Plans the migration of a service that publishes its port 80 as 8080, in the network 10.0.1.0/24.
fn plan_with(host: HostState) -> MigrationPlan {
    let mut old =
        docker(&json!({"EndpointSpec/Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}), &[]);
    old.hosts = vec![host];
    MigrationPlan::new(&old)
}

#[test]
fn subnets_that_collide_on_a_host_are_obstacles_and_those_that_may_are_risks() {
    let with = |lines| plan_with(host_at("192.168.0.2/24").with_surroundings(FactLines(lines)));
    for lines in ["name_server=10.0.1.53", "route=default via 10.0.1.1 dev eth0 onlink"] {
        assert!(with(lines).obstacles[0].contains("a gateway or name server of host-a"), "{lines}");
    }
    let local = HostState {
        networks: vec![bridge("app_default", "10.0.0.0/16")],
        ..host_at("192.168.0.2/24")
    };
    assert!(
        plan_with(local).obstacles[0]
            .contains("overlaps that of the network app_default on host-a")
    );
    for plan in
        [with("route=10.0.0.0/16 via 192.168.0.1 dev eth0"), plan_with(host_at("10.0.7.2/32"))]
    {
        assert!(
            plan.obstacles.is_empty()
                && report::risks(&plan)
                    .contains("back (10.0.1.0/24): the hosts will no longer reach")
        );
        assert!(plan.definition.pools.iter().all(|it| !it.starts_with("10.0.")));
    }
    assert!(!report::risks(&with("route=0.0.0.0/1 via 192.168.0.1 dev tun0")).contains("back ("));
    assert_eq!(with("route=10.0.0.0/8 dev wg0").obstacles, [""; 0]);
}

#[test]
fn new_cluster_avoids_the_identifiers_and_addresses_of_the_old() {
    assert_eq!(plan_with(HostState::default()).definition.first_vni, 5097);
    let offset = |kept: &[u8]| {
        first_offset(
            "10.0.1.0/24".parse().unwrap(),
            &kept.iter().map(|it| [10, 0, 1, *it].into()).collect(),
        )
    };
    assert_eq!(
        [offset(&[]), offset(&[2, 5, 9]), offset(&[2, 30, 250]), offset(&[254])],
        [0, 10, 31, 0]
    );
}

#[test]
fn firewall_rules_that_would_match_other_packets_are_obstacles() {
    let plan = |rules: &[&str]| {
        let firewall = rules.iter().map(|it| format!("-A {it}")).collect();
        plan_with(HostState {
            firewall,
            networks: vec![bridge("docker_gwbridge", "172.18.0.0/16")],
            ..host("a", json!([]))
        })
    };
    for (rules, expected) in [
        (&["DOCKER-USER -p tcp -m tcp --dport 8080 -j DROP"][..], "--ctorigdstport"),
        (
            &["DOCKER-USER -j own", "own -p tcp -m multiport --dports 22,79:81 -j ACCEPT"],
            "published port 8080",
        ),
        (&["DOCKER-USER -i docker_gwbridge -d 192.0.2.1/32 -j DROP"], "no longer match tasks"),
        (
            &["DOCKER-USER -d 172.16.0.0/12 -j DROP", "DOCKER-USER -d 10.0.0.0/8 -j RETURN"],
            "10.0.1.0/24",
        ),
        (
            &[
                "INPUT -j ufw-user-input",
                "ufw-user-input -s 172.18.0.0/16 -p tcp -m tcp --dport 5432 -j ACCEPT",
            ],
            "host-a: the firewall",
        ),
    ] {
        assert!(plan(rules).obstacles.concat().contains(expected), "{rules:?}");
    }
    for rules in [
        &["DOCKER-USER -p tcp -m conntrack --ctorigdstport 8080 -j DROP", "DOCKER-USER -j RETURN"]
            [..],
        &[
            "DOCKER-USER -p udp -m udp --dport 8080 -j DROP",
            "DOCKER-USER -p tcp -m tcp --dport 1:9000 -j DROP",
        ],
        &[
            "DOCKER-USER -i docker_gwbridge -m comment --comment \"a -j b\" -j DROP",
            "DOCKER-USER -i ov+ -m comment --comment new -j DROP",
        ],
        &["DOCKER-USER -d 172.16.0.0/12 -j DROP", "DOCKER-USER -d 10.0.0.0/8 -j DROP"],
        &[
            "FORWARD -o docker_gwbridge -j DOCKER",
            "INPUT -p tcp -m tcp --dport 8080 -j ACCEPT",
            "INPUT -d 172.18.0.1/32 -j ACCEPT",
        ],
    ] {
        assert_eq!(plan(rules).obstacles, [""; 0], "{rules:?}");
    }
    let doubtful = plan(&["INPUT -s 172.16.0.0/12 -j ACCEPT"]);
    assert!(doubtful.obstacles.is_empty() && report::risks(&doubtful).contains("172.16.0.0/12"));
}

#[test]
fn standalone_containers_keep_their_names_and_chosen_addresses() {
    let endpoint = |address: &str| json!({"IPAMConfig": {"IPv4Address": address}, "Aliases": ["c1", "api", "a b"]});
    let containers = json!([
        {"Id": "c123", "Name": "/static", "IsRunning": true, "Hostname": "mail", "Networks": {"back": endpoint("10.0.1.9"), "bridge": {}}},
        {"Id": "c145", "Name": "/stopped", "Hostname": "c14", "Networks": {"n1": endpoint("10.0.1.5")}},
        {"Id": "c167", "Name": "/local", "IsRunning": true, "Networks": {"bridge": {}}},
    ]);
    let mut old = docker(&json!({}), &[(1, "a", "running", "running")]);
    old.hosts = vec![HostState {
        static_addresses: [[10, 0, 1, 9].into()].into(),
        ..host("a", containers)
    }];
    let plan = MigrationPlan::new(&old);
    let attachments = plan.containers.iter().flat_map(|it| &it.networks);
    assert_eq!(
        json!(Vec::from_iter(attachments)),
        json!([
            {"network": "back", "key": null, "address": "10.0.1.9", "aliases": ["api", "mail"]},
            {"network": "back", "key": "n1", "address": null, "aliases": ["api"]},
        ])
    );
    let [lookup] = &plan_lookups(&old, &plan)[..] else { panic!() };
    assert_eq!(Vec::from_iter(lookup.names.keys()), ["api", "db", "mail", "static"]);
}

#[test]
fn undo_finds_a_local_network_in_a_subnet_of_docker_swarm() {
    let mut record = record(plan_with(HostState::default()));
    record.subnets.insert("back".to_owned(), vec!["10.0.1.0/24".parse().unwrap()]);
    let obstacles = |network| {
        let mut review = UndoReview::default();
        review.add_hosts(&record, &[HostState { networks: vec![network], ..host("a", json!([])) }]);
        review.obstacles
    };
    let mut network = bridge("new", "10.0.0.0/16");
    assert_eq!(
        obstacles(network.clone()),
        ["host-a: the network new has taken the subnet of back: remove it"]
    );
    network["Labels"] = json!({"com.docker.swarm.network.id": "n"});
    assert_eq!(obstacles(network), [""; 0]);
}

#[test]
fn undo_finds_a_moved_volume_without_the_cluster() {
    let spec = json!({MOUNTS: [{"Type": "volume", "Source": "data", "Target": "/data"}]});
    let record = record(MigrationPlan::new(&docker(&spec, &[(1, "a", "running", "running")])));
    let task = |day: u8| {
        let mounts = json!([{"Name": "data", "RW": true}]);
        json!([{"Labels": {"com.docker.swarm.service.name": "db"}, "StartedAt": format!("2026-01-0{day}T00:00:00Z"), "Mounts": mounts}])
    };
    let current =
        || VolumeCopies { current: ["data".to_owned()].into(), ..VolumeCopies::default() };
    let outdated =
        || VolumeCopies { outdated: ["data".to_owned()].into(), ..VolumeCopies::default() };
    for (on_a, on_b, is_moved) in [
        ((task(2), current()), (json!([]), current()), false),
        ((task(2), current()), (task(1), outdated()), false),
        ((json!([]), VolumeCopies::default()), (json!([]), VolumeCopies::default()), false),
        ((task(1), current()), (task(2), current()), true),
        ((json!([]), outdated()), (json!([]), current()), true),
        ((json!([]), VolumeCopies::default()), (json!([]), current()), true),
    ] {
        let (a, b) = (host("a", on_a.0), host("b", on_b.0));
        let found = volumes_used_elsewhere(&record, &[(&a, &on_a.1), (&b, &on_b.1)]);
        assert_eq!(
            found.iter().any(|it| it.contains("from host-a to host-b")),
            is_moved,
            "{a:?} {b:?}"
        );
    }
}
