//! Each object and setting of Docker Swarm is carried over, named in the plan, or stops it. `inventory.txt` lists them.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use swarm_client::engine_api::objects::ObjectKind;
use swarm_domain::node::NodeSpec;

use super::super::known_fields::{self, KINDS};
use super::{
    Detail, DockerSwarm, HostState, MigrationPlan, MigrationRecord, RecordedNode, host, parse,
    report,
};
use crate::facts::FactLines;

fn merge(target: &mut Value, patch: &Value) {
    match (target.as_object_mut(), patch.as_object()) {
        (Some(old), Some(new)) => {
            new.iter().for_each(|(name, it)| merge(old.entry(name).or_insert(Value::Null), it))
        }
        _ => target.clone_from(patch),
    }
}

/// Returns a Docker Swarm with one object of each kind, after a patch. The network's ID is its name.
fn cluster_with(patch: &Value) -> DockerSwarm {
    let plugins = json!([{"PluginName": "example/csi:latest", "NodeID": "i-1"}]);
    let mut objects = json!({
        "cluster": {"ID": "0".repeat(25)},
        "node": {
            "ID": "a", "Status": {"State": "ready"}, "ManagerStatus": {"Reachability": "reachable"},
            "Description": {"Hostname": "host-a", "Platform": {"OS": "linux"}, "CSIInfo": plugins},
        },
        "network": {"Id": "back", "Name": "back", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": "10.0.1.0/24"}]}},
        "secret": {"ID": "k1", "Spec": {"Name": "key"}},
        "config": {"ID": "c1", "Spec": {"Name": "page", "Data": "YQ=="}},
        "service": {"ID": "s1", "Spec": {"Name": "db", "TaskTemplate": {"ContainerSpec": {"Image": "db:1"}}}},
        "task": {"ServiceID": "s1"},
        "volume": {"Name": "data", "Driver": "example/csi", "ClusterVolume": {"ID": "v1", "Spec": {}, "Info": {"VolumeID": "7"}}},
        "engine": {},
    });
    merge(&mut objects, patch);
    let host = HostState { volumes: vec![json!({"Name": "local"})], ..host("a", json!([])) };
    let host = host.with_surroundings(FactLines(&format!("engine_config={}", objects["engine"])));
    let lists = objects.as_object().unwrap().iter().map(|(kind, it)| (kind.clone(), json!([it])));
    DockerSwarm {
        hosts: vec![host],
        tasks: parse(json!([objects["task"]])),
        ..DockerSwarm::from_objects(&lists.collect()).unwrap()
    }
}

/// Returns what the new cluster is created from, in the form of Docker's objects.
fn carried(docker: &DockerSwarm, plan: &MigrationPlan) -> Value {
    let (new, record) = (&plan.definition, MigrationRecord::of(docker).unwrap());
    let (node, mut spec) = (RecordedNode::of(&docker.nodes[0]), NodeSpec::default());
    node.restore(&mut spec);
    spec.availability = super::super::switch::first_availability(&node);
    let with_id = |kind, spec: Value| json!({"ID": new.ids.get(kind, spec["Name"].as_str().unwrap()), "Spec": spec});
    let (mut network, mut service) = (new.networks[0].clone(), json!(new.services[0]));
    network["Id"] = with_id(ObjectKind::Network, network.clone())["ID"].take();
    service["Networks"] = service["TaskTemplate"]["Networks"].clone();
    let mut volume = new.cluster_volumes[0].clone();
    for it in &mut volume.spec.options.secrets {
        it.secret = new.ids.get(ObjectKind::Secret, &it.secret).unwrap().to_owned();
    }
    let attached = Vec::from_iter(volume.attachments.keys().map(|it| json!({"NodeID": it})));
    json!({
        "cluster": {
            "ID": record.cluster_id, "DataPathPort": record.data_path_port, "Spec": new.spec, "SubnetSize": new.subnet_size,
            "DefaultAddrPool": new.pools,
        },
        "node": {"ID": node.id, "Spec": spec},
        "network": network,
        "secret": with_id(ObjectKind::Secret, json!(new.secrets[0])),
        "config": with_id(ObjectKind::Config, json!(new.configs[0])),
        "service": with_id(ObjectKind::Service, service),
        "volume": {
            "Name": volume.spec.name, "Driver": volume.spec.driver, "Labels": volume.spec.labels, "Options": volume.spec.driver_opts,
            "ClusterVolume": {"ID": volume.id, "Spec": volume.spec.options, "Info": volume.info, "PublishStatus": attached},
        },
    })
}

/// Returns all values within a value, itself included, by their JSON pointers.
fn parts<'a>(pointer: &str, value: &'a Value) -> Vec<(String, &'a Value)> {
    let members = value.as_object().into_iter().flatten().map(|(name, it)| (name.clone(), it));
    let items =
        value.as_array().into_iter().flatten().zip(0..).map(|(it, at)| (format!("{at}"), it));
    let inner = members.chain(items).flat_map(|(key, it)| parts(&format!("{pointer}/{key}"), it));
    inner.chain([(pointer.to_owned(), value)]).collect()
}

/// Returns the paths of a type and of all its fields, each with whether it is a structure.
fn known_paths(path: &str, of: Option<&str>) -> Vec<(String, bool)> {
    let fields = of.into_iter().flat_map(known_fields::fields);
    let inner = fields.flat_map(|(name, of)| known_paths(&format!("{path}/{name}"), of));
    inner.chain([(path.to_owned(), of.is_some())]).collect()
}

fn all_known_paths() -> impl Iterator<Item = (String, bool)> {
    KINDS.into_iter().flat_map(|kind| known_paths(&format!("/{kind}"), Some(kind)))
}

/// Returns the rows of the inventory as patches with their outcomes.
fn rows() -> impl Iterator<Item = (Value, &'static str)> {
    let lines = include_str!("inventory.txt").lines();
    lines.filter(|it| !it.is_empty() && !it.starts_with('#')).map(|line| {
        let [path, value, outcome] = Vec::from_iter(line.split(" | "))[..] else {
            panic!("{line}")
        };
        let path = path
            .replace("CONTAINER", "TASK/ContainerSpec")
            .replace("TASK", "service/Spec/TaskTemplate");
        let value: Value = serde_json::from_str(value).unwrap();
        (path.rsplit('/').fold(value, |inner, name| json!({name: inner})), outcome)
    })
}

fn risks(docker: &DockerSwarm) -> String {
    report::risks(&MigrationPlan::new(docker)).replace("\n     ", "")
}

fn text(docker: &DockerSwarm) -> String {
    let overview = report::overview(docker, &MigrationPlan::new(docker), Detail::Folded);
    risks(docker) + &overview.replace("\n     ", "")
}

#[test]
fn every_setting_of_docker_swarm_is_kept_named_or_stops_the_plan() {
    let (plain, mut failures) = (text(&cluster_with(&json!({}))), Vec::new());
    assert!(plain.starts_with("Nothing is known that will break"), "{plain}");
    for (patch, outcome) in rows() {
        let docker = cluster_with(&patch);
        let plan = MigrationPlan::new(&docker);
        let holds = match outcome.split_once(' ').unwrap_or((outcome, "")) {
            ("stops", words) => plan.obstacles.concat().contains(words),
            ("risk", words) => risks(&docker).contains(words),
            _ if !plan.obstacles.is_empty() => false,
            ("named", words) => text(&docker).contains(words),
            ("status", _) => text(&docker) == plain,
            ("kept", _) => {
                let new = carried(&docker, &plan);
                parts("", &patch).into_iter().all(|(at, old)| {
                    new.pointer(&at).is_some_and(|it| it == old || it.is_object() || it.is_array())
                })
            }
            _ => panic!("{outcome}"),
        };
        if !holds || !docker.unknown_fields.is_empty() {
            failures.push(format!(
                "{patch}: not {outcome}: {:?} {}",
                plan.obstacles,
                risks(&docker)
            ));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn inventory_has_every_field_that_the_plan_does_not_name_as_unknown() {
    let mut listed = BTreeSet::new();
    for (patch, _) in rows() {
        listed.extend(parts("", &patch).into_iter().map(|it| it.0.replace("/0", "")));
    }
    let missing = all_known_paths().map(|it| it.0).filter(|it| !listed.contains(it));
    assert_eq!(Vec::from_iter(missing), [""; 0]);
}

#[test]
fn unknown_field_of_any_structure_is_named() {
    let mut structures: BTreeSet<_> = all_known_paths().filter(|it| it.1).map(|it| it.0).collect();
    for (patch, _) in rows() {
        for (pointer, value) in parts("", &patch) {
            let path = pointer.replace("/0", "");
            if value.is_object() && structures.remove(&path) {
                let mut patch = patch.clone();
                patch.pointer_mut(&pointer).unwrap()["Future"] = false.into();
                let field = Vec::from_iter(path.split('/').skip(2).chain(["Future"])).join(".");
                let risks = risks(&cluster_with(&patch));
                assert!(risks.contains(&format!("the field {field},")), "{path}: {risks}");
            }
        }
    }
    assert_eq!(structures, BTreeSet::new());
}

#[test]
fn cluster_volume_stays_with_its_replica_unless_it_cannot_be_handed_over() {
    let mounts = json!([{"Type": "cluster", "Source": "group:a", "Target": "/data"}]);
    let used = json!({
        "service": {"Spec": {"TaskTemplate": {"ContainerSpec": {"Mounts": mounts}}}},
        "task": {"NodeID": "a", "Slot": 1, "Status": {"State": "running"}, "Volumes": [{"ID": "v1", "Source": "group:a"}]},
        "volume": {"ClusterVolume": {"PublishStatus": [{"NodeID": "a"}]}},
    });
    let plan = MigrationPlan::new(&cluster_with(&used));
    assert_eq!(json!(plan.services[0].replicas[0].cluster_volumes), json!({"group:a": "data"}));
    assert_eq!(json!(plan.definition.cluster_volumes[0].attachments), json!({"a": "i-1"}));
    for (mut patch, expected) in [
        (json!({"node": {"Status": {"State": "down"}}}), "is down and may still write"),
        (json!({"volume": {"ClusterVolume": {"Spec": {"Availability": "pause"}}}}), "no new task"),
    ] {
        merge(&mut patch, &used);
        assert!(MigrationPlan::new(&cluster_with(&patch)).obstacles.concat().contains(expected));
    }
}

#[test]
fn container_in_a_network_that_is_not_taken_over_stops_the_plan() {
    let mut docker = cluster_with(&json!({"network": {"Driver": "macvlan"}}));
    docker.hosts[0].containers = parse(json!([{"Name": "/dhcp", "Networks": {"back": {}}}]));
    assert!(MigrationPlan::new(&docker).obstacles[0].starts_with("container dhcp on host-a"));
}

#[test]
fn engine_flags_count_like_its_file() {
    for (flags, is_named) in [
        ("-H fd:// -H tcp://:2375", true),
        ("-Htcp://:1 -H fd://", true),
        ("--host=tcp://:1", true),
        ("-H fd:// --log-opt a=tcp://b", false),
    ] {
        let lines = Vec::from_iter(flags.split(' ').map(|it| format!("engine_argument={it}")));
        let hosts = vec![host("a", json!([])).with_surroundings(FactLines(&lines.join("\n")))];
        let docker = DockerSwarm { hosts, ..cluster_with(&json!({})) };
        assert_eq!(risks(&docker).contains("opens a TCP port"), is_named, "{flags}");
    }
}

#[test]
fn mounts_of_dockers_settings_are_named_unless_a_variable_overrides_the_context() {
    for (source, variable, count) in [
        ("/root/.docker/config.json", "A", 2),
        ("/root//.docker/", "A", 2),
        ("/root", "A", 2),
        ("/", "A", 0),
        ("/srv/config.json", "A", 0),
        ("/root/.docker", "DOCKER_HOST", 0),
        ("/root/.docker", "DOCKER_CONTEXT", 0),
    ] {
        let mounts = json!([{"Type": "bind", "Source": source, "Target": "/a"}]);
        let task = json!({"ContainerSpec": {"Mounts": mounts, "Env": [format!("{variable}=b")]}});
        let mut docker = cluster_with(&json!({"service": {"Spec": {"TaskTemplate": task}}}));
        let host = host("a", json!([{"Mounts": mounts, "Variables": [variable]}]));
        docker.hosts =
            vec![host.with_surroundings(FactLines("docker_config=/root/.docker/config.json"))];
        let risks = report::risks(&MigrationPlan::new(&docker));
        assert_eq!(risks.matches("DOCKER_CONTEXT=default").count(), count, "{source}: {risks}");
        assert!(
            risks.lines().all(|it| it.matches('`').count() % 2 == 0),
            "a command is wrapped: {risks}"
        );
    }
}
