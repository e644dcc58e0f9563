//! Tests of the pure parts of a migration: its plan, and the plan of the way back.

mod hosts;
mod inventory;

use serde_json::{Value, json};
use swarm_domain::service::import::ImportedReplicaState::{Complete, Failed, Running};

use super::changes::changes_between;
use super::docker_swarm::DockerSwarm;
use super::host_state::HostState;
use super::plan::MigrationPlan;
use super::record::{MigrationPhase, MigrationRecord, RecordedNode};
use super::report::{self, Detail};
use super::restart::{slot_rounds, stop_and_constrain};
use super::review::moved_volumes;

fn parse<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// Returns a Docker Swarm with the manager `a`, the worker `b`, the worker `c` that is down, and one service.
fn docker(spec: &Value, tasks: &[(u64, &str, &str, &str)]) -> DockerSwarm {
    let node = |name: &str, state: &str| {
        let description = json!({"Hostname": format!("host-{name}"), "Platform": {"OS": "linux"}});
        json!({"ID": name, "Description": description, "Status": {"State": state}})
    };
    let mut nodes = json!([node("a", "ready"), node("b", "ready"), node("c", "down")]);
    nodes[0]["ManagerStatus"] = json!({"Reachability": "reachable"});
    let mut whole = json!({"Name": "db", "TaskTemplate": {"Networks": [{"Target": "n1"}], "ContainerSpec": {}}});
    for (pointer, value) in spec.as_object().unwrap() {
        *pointer.split('/').fold(&mut whole, |it, name| &mut it[name]) = value.clone();
    }
    let image = &mut whole["TaskTemplate"]["ContainerSpec"]["Image"];
    *image = format!("{}@sha256:{}", image.as_str().unwrap_or("db:1"), "0".repeat(64)).into();
    let tasks = tasks.iter().enumerate().map(|(second, (slot, node, state, desired))| {
        let created = format!("2026-01-01T00:00:{second:02}Z");
        json!({"ServiceID": "s1", "Slot": slot, "NodeID": node, "Status": {"State": state}, "DesiredState": desired, "CreatedAt": created})
    });
    let network = |id: &str, name: &str, driver: &str, subnet: &str| {
        let options = json!({"com.docker.network.driver.overlay.vxlanid_list": "4097"});
        json!({"Id": id, "Name": name, "Driver": driver, "Options": options, "Ingress": name == "ingress", "IPAM": {"Config": [{"Subnet": subnet}]}})
    };
    DockerSwarm {
        nodes: parse(nodes),
        services: parse(json!([{"ID": "s1", "Spec": whole}])),
        tasks: parse(tasks.collect()),
        networks: vec![
            network("n0", "ingress", "overlay", "10.0.0.0/24"),
            network("n1", "back", "overlay", "10.0.1.0/24"),
            network("n2", "lan", "macvlan", "192.168.0.0/24"),
        ],
        ..DockerSwarm::default()
    }
}

fn record(plan: MigrationPlan) -> MigrationRecord {
    let node = |id: &str| RecordedNode {
        id: id.to_owned(),
        hostname: format!("host-{id}"),
        ..RecordedNode::default()
    };
    MigrationRecord {
        phase: MigrationPhase::Migrated,
        nodes: ["a", "b", "c"].map(node).into(),
        services: plan.services,
        ..MigrationRecord::default()
    }
}

/// Returns the host of a node, with some containers.
fn host(node: &str, containers: Value) -> HostState {
    HostState {
        node: node.to_owned(),
        name: format!("host-{node}"),
        containers: parse(containers),
        ..HostState::default()
    }
}

fn host_at(address: &str) -> HostState {
    HostState { addresses: vec![address.parse().unwrap()], ..host("a", json!([])) }
}

const MOUNTS: &str = "TaskTemplate/ContainerSpec/Mounts";

#[test]
fn replica_continues_on_the_node_of_its_running_task() {
    let spec = json!({"Mode/Replicated/Replicas": 4, MOUNTS: [{"Type": "volume", "Source": "data-{{.Task.Slot}}", "Target": "/data"}]});
    let tasks = [
        (1, "b", "running", "running"),
        (1, "a", "failed", "shutdown"),
        (3, "c", "running", "shutdown"),
        (3, "a", "running", "running"),
        (4, "c", "running", "shutdown"),
        (4, "", "pending", "running"),
        (5, "a", "failed", "shutdown"),
        (5, "b", "ready", "ready"),
        (6, "a", "running", "remove"),
    ];
    let plan = MigrationPlan::new(&docker(&spec, &tasks));
    let service = &plan.services[0];
    let replicas: Vec<_> =
        service.replicas.iter().map(|it| (it.slot.unwrap(), it.node.as_str())).collect();
    assert_eq!((replicas, service.running), (vec![(1, "b"), (3, "a"), (5, "b")], 2));
    let volumes: Vec<_> =
        service.volumes.iter().map(|(node, name)| format!("{node}/{name}")).collect();
    assert_eq!(volumes, ["a/data-3", "b/data-1", "b/data-5"]);
}

#[test]
fn task_that_has_ended_runs_again_only_if_its_restart_policy_says_so() {
    for (condition, state, expected) in [
        ("none", "complete", Complete),
        ("none", "failed", Failed),
        ("on-failure", "complete", Complete),
        ("on-failure", "failed", Running),
        ("any", "complete", Running),
    ] {
        let spec = json!({"TaskTemplate/RestartPolicy/Condition": condition});
        let plan = MigrationPlan::new(&docker(&spec, &[(1, "a", state, "shutdown")]));
        assert_eq!(plan.services[0].replicas[0].state, expected, "{condition} {state}");
    }
}

#[test]
fn networks_keep_their_subnets_and_the_pools_avoid_them() {
    let mut old = docker(&json!({}), &[]);
    old.hosts = vec![host_at("10.4.0.7/16")];
    let plan = MigrationPlan::new(&old);
    assert_eq!(plan.obstacles, [""; 0]);
    let [network] = &plan.definition.networks[..] else { panic!("{:?}", plan.definition.networks) };
    assert_eq!(
        (&network["IPAM"]["Config"][0]["Subnet"], &network["Options"]),
        (&json!("10.0.1.0/24"), &json!({}))
    );
    assert_eq!(plan.definition.services[0].task_template.networks[0].target, "back");
    assert_eq!(
        plan.definition.pools,
        ["10.8.0.0/13", "10.16.0.0/12", "10.32.0.0/11", "10.64.0.0/10"]
    );
}

#[test]
fn what_is_not_supported_is_an_obstacle() {
    let obstacles = |docker: &DockerSwarm| MigrationPlan::new(docker).obstacles.join("\n");
    for (spec, expected) in [
        (
            json!({"TaskTemplate/Networks": [{"Target": "n2"}]}),
            "service db: the network lan has the driver macvlan",
        ),
        (
            json!({MOUNTS: [{"Type": "cluster", "Source": "data", "Target": "/data"}]}),
            "the cluster volume data does not exist",
        ),
        (json!({MOUNTS: [{"Type": "future", "Target": "/data"}]}), "unknown variant `future`"),
        (
            json!({MOUNTS: [{"Type": "volume", "Source": "v", "Target": "/data"}]}),
            "the volume name",
        ),
        (json!({"TaskTemplate/ContainerSpec/Image": "swarm.invalid/db:1"}), "is reserved"),
        (json!({"Mode/ReplicatedJob": {}}), "the job is running"),
        (json!({"Labels": {"swarm.route": "a.test", "swarm.route.port": "x"}}), "swarm.route"),
    ] {
        let found = obstacles(&docker(&spec, &[(0, "a", "running", "running")]));
        assert!(found.contains(expected), "{expected}: {found}");
    }
    let mut old = docker(&json!({}), &[]);
    old.nodes[2].manager_status = Some(parse(json!({"Reachability": "unreachable"})));
    old.nodes[1].description.machine.platform.os = "windows".to_owned();
    old.services[0].update_status = Some(parse(json!({"State": "updating"})));
    old.secrets = parse(
        json!([{"Spec": {"Name": "a", "Templating": {"Name": "golang"}}}, {"Spec": {"Name": "b", "Driver": {"Name": "vault"}}}]),
    );
    old.hosts = vec![host_at("10.0.1.7/16")];
    let found = obstacles(&old);
    assert!(
        found.contains("network back: its subnet contains 10.0.1.7, an address of host-a"),
        "{found}"
    );
    for expected in [
        "host-b: only Linux",
        "host-c: the manager is down",
        "secret a: a task gets only",
        "secret b: secret drivers",
        "in progress",
    ] {
        assert!(found.contains(expected), "{expected}: {found}");
    }
}

#[test]
fn ports_on_internal_networks_and_other_volume_options_are_obstacles() {
    let share = |server: &str| json!({"type": "nfs", "o": server, "device": ":/srv"});
    let mount = json!({"Source": "data", "Target": "/data", "VolumeOptions": {"DriverConfig": {"Options": share("addr=a")}}});
    let mut old = docker(
        &json!({MOUNTS: [mount], "EndpointSpec/Ports": [{"TargetPort": 80, "PublishedPort": 81}]}),
        &[],
    );
    let volumes = vec![json!({"Name": "data", "Driver": "local", "Options": share("addr=a")})];
    old.hosts = vec![HostState { volumes, ..host("b", json!([])) }];
    assert_eq!(MigrationPlan::new(&old).obstacles, [""; 0]);
    old.networks[1]["Internal"] = true.into();
    assert!(MigrationPlan::new(&old).obstacles[0].contains("port 81 is published through"));
    old.hosts[0].volumes[0]["Options"] = share("addr=b");
    assert!(
        MigrationPlan::new(&old).obstacles[0]
            .contains("the volume data on host-b has other options")
    );
}

#[test]
fn plan_names_what_differs_and_adapts_what_would_not_work() {
    let socket = "/var/run/docker.sock";
    let mut old = docker(
        &json!({
            "TaskTemplate/ContainerSpec/Image": "traefik:3", MOUNTS: [{"Type": "bind", "Source": socket, "Target": socket}],
            "TaskTemplate/Placement/Constraints": ["node.id != b"], "EndpointSpec/Ports": [{"TargetPort": 80}],
            // This ID of Docker's has more than 128 bits.
            "TaskTemplate/ContainerSpec/Secrets": [{"SecretID": "z".repeat(25), "SecretName": "key", "File": {"Name": "key", "UID": "0", "GID": "0"}}],
        }),
        &[],
    );
    old.services[0].endpoint =
        parse(json!({"Ports": [{"TargetPort": 80, "PublishedPort": 30001}]}));
    old.hosts = vec![host(
        "a",
        json!([
            {"Name": "/panel", "IsRunning": true, "Mounts": [{"Source": socket}], "Networks": {"back": {}}},
            {"IsRunning": true, "Labels": {"com.docker.swarm.service.name": "db"}, "Mounts": [{"Name": "0a1b", "Destination": "/acme"}]},
        ]),
    )];
    let plan = MigrationPlan::new(&old);
    assert_eq!(plan.obstacles, [""; 0]);
    let spec = &plan.definition.services[0];
    assert_eq!(
        (spec.labels.get("swarm.api"), spec.ingress_ports().next().unwrap().published_port),
        (None, 30001)
    );
    assert_eq!(spec.task_template.placement.as_ref().unwrap().constraints, ["node.id != b"]);
    expect_test::expect![[r#"
        What may break, or needs you:
          container panel on host-a: its mounted socket will show no services or nodes: if it needs them, create it again
              afterwards
          db at /acme: the anonymous volume starts empty, as after every restart
          lan: the network has the driver macvlan, and is not taken over
          host-c: the node is down and is left out, with its volumes: repeat this command when it is back


        Taken over:
          networks: back
          service db: 0 running

        What differs, usually without effect:
          all hosts: an engine that keeps an overlay network after it has left is restarted, with its standalone containers;
              that removes those started with --rm
          new networks: subnets come from 10.4.0.0/14, 10.8.0.0/13, 10.16.0.0/12, 10.32.0.0/11
          db: tasks see their clients' addresses, not those of the ingress network
          panel: the container stays as it is, and is connected to its overlay networks again
          the cluster: the history and the logs of tasks, and the versions and creation times of objects, are not kept
          all hosts: the hosts' own programs see tasks with their overlay addresses, not with those of docker_gwbridge
          ingress: the ingress network is not taken over, nor is its ID: published ports use the services' own networks
          db (30001): the port that Docker Swarm chose stays until a file without it is deployed
          all hosts: the program docker talks to swarm, for root and the members of the engine's group (the context swarm-node)
          the cluster: the root certificate, the join tokens and the networks' VXLAN identifiers are new

        All tasks restart. Expected downtime: 5 s plus the programs' own start.
        Tasks that need their whole grace periods to stop add up to 10 s.

    "#]]
        .assert_eq(&(report::risks(&plan) + &report::overview(&old, &plan, Detail::Folded)));
}

#[test]
fn plan_of_a_large_cluster_is_short_and_narrow() {
    let mut old = docker(
        &json!({"TaskTemplate/Networks": [], "EndpointSpec/Ports": [{"TargetPort": 80, "PublishMode": "host"}]}),
        &[],
    );
    let service = |number| {
        let mut service = old.services[0].clone();
        service.spec["Name"] = format!("service-{number}").into();
        service
    };
    old.services = (0..119).map(service).collect();
    let plan = MigrationPlan::new(&old);
    let (risks, overview) = (report::risks(&plan), report::overview(&old, &plan, Detail::Folded));
    assert!(risks.contains("service-118") && overview.lines().count() < 30, "{risks}{overview}");
    assert!(risks.lines().chain(overview.lines()).all(|it| it.len() <= 120), "{risks}{overview}");
    assert!(
        report::overview(&old, &plan, Detail::Complete).contains("service service-118: 0 running")
    );
}

#[test]
fn replica_that_waits_for_its_restart_delay_keeps_its_time() {
    let spec = json!({"Mode/Replicated/Replicas": 2, "TaskTemplate/RestartPolicy/Delay": 86_400_000_000_000_u64});
    let tasks = [
        (1, "a", "complete", "shutdown"),
        (1, "b", "ready", "ready"),
        (2, "a", "running", "running"),
    ];
    let plan = MigrationPlan::new(&docker(&spec, &tasks));
    let times: Vec<_> = plan.services[0].replicas.iter().map(|it| it.not_before).collect();
    assert_eq!(times, [swarm_domain::text::units::parse_time("2026-01-02T00:00:01Z"), None]);
    let is_idle = |spec: &Value, tasks: &[(u64, &str, &str, &str)]| {
        let old = docker(spec, tasks);
        super::review::is_idle(
            &MigrationPlan::new(&old).definition.services[0],
            &Vec::from_iter(&old.tasks),
        )
    };
    assert!(is_idle(&spec, &tasks[..2]) && !is_idle(&spec, &tasks) && !is_idle(&spec, &[]));
    assert!(!is_idle(&json!({}), &tasks[..2]), "a service that fails is due");
    assert!(is_idle(&json!({"TaskTemplate/RestartPolicy/Condition": "on-failure"}), &tasks[..1]));
}

#[test]
fn tasks_stop_within_their_grace_periods_and_databases_last() {
    use super::departure::StopStage;
    let volume = json!([{"Type": "volume", "Source": "data", "Target": "/data"}]);
    let spec =
        json!({MOUNTS: volume, "TaskTemplate/ContainerSpec/StopGracePeriod": 120_500_000_000_u64});
    let record = record(MigrationPlan::new(&docker(&spec, &[(1, "a", "running", "running")])));
    assert_eq!(record.stop_arguments(StopStage::Clients), ["121", "s1=later"]);
    assert_eq!(record.stop_arguments(StopStage::All), ["121", "s1=121"]);
}

#[test]
fn record_of_the_released_format_opens() {
    let service = json!({
        "id": "s1", "name": "db", "scale": 1, "running": 1, "constraints": [], "depends_on_slot": false, "volumes": [["a", "data"]],
        "replicas": [{"slot": 1, "node": "a", "state": "running"}],
    });
    let record: MigrationRecord = parse(json!({
        "phase": "migrated", "nodes": [], "services": [service], "data_path_port": 4789, "unlock_key_digest": null, "baseline": {"node a": "1"},
    }));
    assert_eq!(
        (record.services[0].grace_period.as_secs(), record.services[0].live_replicas().count()),
        (10, 1)
    );
    assert_eq!(
        changes_between(
            &record.baseline,
            &parse(json!({"node a": "1", "cluster setting Name": "1"}))
        ),
        [""; 0]
    );
}

#[test]
fn undo_gives_each_slot_with_an_identity_its_node() {
    let spec = json!({"Mode/Replicated/Replicas": 4, "TaskTemplate/ContainerSpec/Hostname": "db-{{.Task.Slot}}"});
    let tasks = [(1, "b"), (2, "a"), (3, "a"), (4, "b")]
        .map(|(slot, node)| (slot, node, "running", "running"));
    let record = record(MigrationPlan::new(&docker(&spec, &tasks)));
    let rounds = slot_rounds(&[&record.services[0]]);
    assert_eq!(
        rounds.iter().map(|it| (it.node, it.scales[0].1)).collect::<Vec<_>>(),
        [("b", 1), ("a", 3), ("b", 4)]
    );
    let mut spec = json!({"TaskTemplate": {}});
    stop_and_constrain(&mut spec, &record.services[0], &record);
    assert_eq!(
        spec,
        json!({"Mode": {"Replicated": {"Replicas": 0}}, "TaskTemplate": {"Placement": {"Constraints": ["node.id!=c"]}}})
    );
}

#[test]
fn undo_finds_changes_and_moved_volumes() {
    let changes = changes_between(
        &parse(json!({"a": "1", "b": "1", "c": "1"})),
        &parse(json!({"b": "2", "c": "1", "d": "1"})),
    );
    assert_eq!(changes, ["a was removed", "b was changed", "d was added"]);
    let spec = json!({MOUNTS: [{"Type": "volume", "Source": "data", "Target": "/data"}]});
    let record = record(MigrationPlan::new(&docker(&spec, &[(1, "a", "running", "running")])));
    let moved = |on_a: &str, on_b: &str| {
        let copy = |host: &str, standing: &str| json!({"Node": "", "Hostname": host, "Name": "data", "Services": [], "State": "", "Standing": standing});
        moved_volumes(
            &record,
            &parse::<Vec<_>>(json!([copy("host-a", on_a), copy("host-b", on_b)])),
        )
        .into_iter()
        .collect::<String>()
    };
    assert_eq!(moved("current", "standby") + &moved("current", "current"), "");
    assert!(moved("superseded", "current").ends_with("run `swarm volume move host-b/data host-a`"));
}

#[test]
fn plan_names_the_services_for_which_a_name_is_ambiguous() {
    let service = |(stack, key): (&str, &str)| {
        let spec = json!({"Name": format!("{stack}_{key}"), "Labels": {swarm_domain::access::STACK: stack},
            "TaskTemplate/Networks": [{"Target": "n1", "Aliases": [key]}]});
        docker(&spec, &[]).services.remove(0)
    };
    let mut old = docker(&json!({}), &[]);
    old.services = [("shop", "app"), ("shop", "cache"), ("blog", "cache"), ("wiki", "web")]
        .map(service)
        .into();
    let risks = report::risks(&MigrationPlan::new(&old));
    assert!(
        risks.contains("name cache is ambiguous, and resolves to blog_cache, shop_cache"),
        "{risks}"
    );
    assert!(risks.contains("wiki_web") && !risks.contains("shop_app"), "{risks}");
}
