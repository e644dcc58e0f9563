//! The specs that flags produce, compared with those of Docker's clients 20.10 and 28.2, without empty members.

use clap::Parser;
use serde_json::{Value, json};

use super::*;

#[derive(Parser)]
struct Program {
    #[command(flatten)]
    create: ServiceCreateArgs,
}

fn parse(words: &[&str]) -> Result<ServiceCreateArgs, String> {
    let words = std::iter::once(&"create").chain(words);
    Program::try_parse_from(words).map(|it| it.create).map_err(|error| error.to_string())
}

fn spec(words: &[&str]) -> Value {
    let lookup = |name: &str| (name == "MINE").then(|| "1".to_owned());
    serde_json::to_value(parse(words).unwrap().spec(&lookup).unwrap()).unwrap()
}

fn error_of(words: &[&str]) -> String {
    match parse(words) {
        Err(usage) => usage,
        Ok(create) => create.spec(&|_| None).unwrap_err().to_string(),
    }
}

#[test]
fn minimal_spec_matches_docker() {
    assert_eq!(
        spec(&["--name", "web", "busybox:latest", "sleep", "--help", "-x"]),
        json!({
            "Name": "web",
            "Labels": {},
            "TaskTemplate": {
                "ContainerSpec": {
                    "Image": "busybox:latest",
                    "Args": ["sleep", "--help", "-x"],
                    "DNSConfig": {},
                    "Init": false,
                },
                "ForceUpdate": 0,
            },
            "Mode": {"Replicated": {"Replicas": 1}},
            "EndpointSpec": {"Mode": "vip"},
        })
    );
}

#[test]
fn options_after_the_image_are_passed_to_the_container() {
    let words = ["--name", "db", "mysql:8", "--user=mysql", "-d", "-d", "--env", "A", "--", "-x"];
    let spec = spec(&words);
    assert_eq!(spec["Name"], json!("db"));
    let container = &spec["TaskTemplate"]["ContainerSpec"];
    assert_eq!(container["Image"], json!("mysql:8"));
    assert_eq!(container["Args"], json!(&words[3..]));
    assert_eq!((&container["User"], &container["Env"]), (&Value::Null, &Value::Null));
    assert!(error_of(&["--nmae", "db", "mysql:8"]).contains("unexpected argument '--nmae'"));
}

#[test]
fn invalid_route_error_names_the_flag_and_gives_an_example() {
    let routed = spec(&["--route", "a.test", "--route", "b.test/x", "--route-port=3000", "nginx"]);
    let expected = json!({"swarm.route": "a.test b.test/x", "swarm.route.port": "3000"});
    assert_eq!(routed["Labels"], expected);
    for (route, expected) in [
        ("https://shop.example.com:3000/x", "shop.example.com/x"),
        ("shop example", "shop.example.com"),
        ("80:80", "--publish 80:80"),
    ] {
        let error = error_of(&["--route", route, "nginx"]);
        assert!(error.contains("'--route <") && error.contains(expected), "{error}");
    }
    assert!(error_of(&["--route-port", "0", "nginx"]).contains("such as 3000"));
}

#[test]
#[expect(clippy::too_many_lines, reason = "one table")]
fn every_container_flag_is_written_to_the_spec() {
    let spec = spec(&[
        "--label",
        "l=1",
        "--container-label",
        "cl=1",
        "-e",
        "A=1",
        "-e",
        "MINE",
        "--hostname",
        "{{.Node.Hostname}}",
        "-u",
        "0",
        "-w",
        "/srv",
        "--stop-grace-period",
        "5s",
        "--stop-signal",
        "SIGINT",
        "--host",
        "a:1.2.3.4",
        "--dns",
        "1.1.1.1",
        "--dns-option",
        "ndots:2",
        "--dns-search",
        "local",
        "--group",
        "g",
        "--sysctl",
        "net.core.somaxconn=100",
        "--ulimit",
        "nofile=100",
        "--cap-add",
        "NET_ADMIN",
        "--cap-drop",
        "mknod",
        "--init",
        "--tty",
        "--read-only",
        "--log-driver",
        "json-file",
        "--log-opt",
        "max-size=1m",
        "--health-cmd",
        "true",
        "--health-interval",
        "1s",
        "--health-retries",
        "2",
        "--entrypoint",
        "sh -c",
        "--mount",
        "type=volume,src=vv,dst=/data",
        "busybox",
    ]);
    assert_eq!(
        spec["TaskTemplate"]["ContainerSpec"],
        json!({
            "Image": "busybox:latest",
            "Labels": {"cl": "1"},
            "Command": ["sh", "-c"],
            "Hostname": "{{.Node.Hostname}}",
            "Env": ["A=1", "MINE=1"],
            "Dir": "/srv",
            "User": "0",
            "Groups": ["g"],
            "TTY": true,
            "ReadOnly": true,
            "Mounts": [{"Type": "volume", "Source": "vv", "Target": "/data"}],
            "StopSignal": "SIGINT",
            "StopGracePeriod": 5_000_000_000u64,
            "Healthcheck": {
                "Test": ["CMD-SHELL", "true"], "Interval": 1_000_000_000, "Retries": 2,
            },
            "Hosts": ["1.2.3.4 a"],
            "DNSConfig": {
                "Nameservers": ["1.1.1.1"], "Search": ["local"], "Options": ["ndots:2"],
            },
            "Init": true,
            "Sysctls": {"net.core.somaxconn": "100"},
            "CapabilityAdd": ["CAP_NET_ADMIN"],
            "CapabilityDrop": ["CAP_MKNOD"],
            "Ulimits": [{"Name": "nofile", "Soft": 100, "Hard": 100}],
        })
    );
    assert_eq!(spec["Labels"], json!({"l": "1"}));
    assert_eq!(
        spec["TaskTemplate"]["LogDriver"],
        json!({"Name": "json-file", "Options": {"max-size": "1m"}})
    );
}

#[test]
#[expect(clippy::too_many_lines, reason = "one table")]
fn setting_one_policy_field_fills_in_the_defaults() {
    let spec = spec(&[
        "--replicas",
        "5",
        "--replicas-max-per-node",
        "2",
        "--update-order",
        "start-first",
        "--rollback-parallelism",
        "0",
        "--restart-condition",
        "on-failure",
        "--restart-window",
        "1m",
        "--limit-memory",
        "64M",
        "--limit-pids",
        "9",
        "--reserve-cpu",
        "0.1",
        "--generic-resource",
        "gpu=1",
        "--constraint",
        "node.role==manager",
        "--placement-pref",
        "spread=node.labels.zone",
        "--endpoint-mode",
        "dnsrr",
        "--network",
        "host",
        "-p",
        "mode=host,target=81,published=8081",
        "busybox",
    ]);
    assert_eq!(spec["Mode"], json!({"Replicated": {"Replicas": 5}}));
    assert_eq!(
        spec["UpdateConfig"],
        json!({
            "Parallelism": 1, "FailureAction": "pause", "Monitor": 5_000_000_000u64,
            "MaxFailureRatio": 0.0, "Order": "start-first",
        })
    );
    assert_eq!(spec["RollbackConfig"]["Parallelism"], json!(0));
    assert_eq!(spec["RollbackConfig"]["Order"], json!("stop-first"));
    let task = &spec["TaskTemplate"];
    assert_eq!(
        task["RestartPolicy"],
        json!({
            "Condition": "on-failure", "Delay": 5_000_000_000u64, "MaxAttempts": 0,
            "Window": 60_000_000_000u64,
        })
    );
    assert_eq!(
        task["Resources"],
        json!({
            "Limits": {"MemoryBytes": 67_108_864, "Pids": 9},
            "Reservations": {
                "NanoCPUs": 100_000_000,
                "GenericResources": [{"DiscreteResourceSpec": {"Kind": "gpu", "Value": 1}}],
            },
        })
    );
    assert_eq!(
        task["Placement"],
        json!({
            "Constraints": ["node.role==manager"],
            "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}],
            "MaxReplicas": 2,
        })
    );
    assert_eq!(task["Networks"], json!([{"Target": "host"}]));
    assert_eq!(
        spec["EndpointSpec"],
        json!({
            "Mode": "dnsrr",
            "Ports": [{
                "Protocol": "tcp", "TargetPort": 81, "PublishedPort": 8081, "PublishMode": "host",
            }],
        })
    );
}

#[test]
fn images_get_a_tag_where_they_have_none() {
    for (given, full) in [
        ("busybox", "busybox:latest"),
        ("busybox:1", "busybox:1"),
        ("r.io:5000/a/b", "r.io:5000/a/b:latest"),
        ("r.io/a@sha256:00", "r.io/a@sha256:00"),
    ] {
        assert_eq!(tagged(given), full);
    }
}

#[test]
fn global_services_have_no_replicas() {
    assert_eq!(spec(&["--mode", "global", "busybox"])["Mode"], json!({"Global": {}}));
    assert!(
        error_of(&["--mode", "global", "--replicas", "2", "busybox"])
            .contains("replicated or replicated-job mode")
    );
}

#[test]
fn invalid_flags_are_rejected_with_a_reason() {
    for (words, part) in [
        (&["--max-concurrent", "2", "busybox"][..], "replicated-job mode"),
        (&["--mode", "odd", "busybox"], "Unknown mode: odd"),
        (&["--limit-memory", "x", "busybox"], "invalid size: 'x'"),
        (&["--restart-delay", "5", "busybox"], "missing unit in duration"),
        (&["--mount", "type=bind,source=/a", "busybox"], "target is required"),
        (&["--update-order", "random", "busybox"], "expected `stop-first` or `start-first`"),
        (&["--rollback-failure-action", "rollback", "busybox"], "expected `pause` or `continue`"),
        (&["--no-healthcheck", "--health-cmd", "x", "busybox"], "conflicts with --health-*"),
        (&["--update-max-failure-ratio", "2", "busybox"], "not between 0 and 1"),
        (&["--name", "x"], "<IMAGE>"),
    ] {
        let refused = error_of(words);
        assert!(refused.contains(part), "{words:?}: {refused}");
    }
}

#[test]
fn opposite_capability_flag_first_restores_the_default() {
    let caps = |words: &[&str]| {
        let spec = spec(words);
        let container = &spec["TaskTemplate"]["ContainerSpec"];
        (container["CapabilityAdd"].clone(), container["CapabilityDrop"].clone())
    };
    let both = caps(&["--cap-add", "SYS_TIME", "--cap-drop", "SYS_TIME", "busybox"]);
    assert_eq!(both, (json!(["CAP_SYS_TIME"]), Value::Null));
    let all = caps(&["--cap-add", "ALL", "--cap-add", "SYS_TIME", "busybox"]);
    assert_eq!(all, (json!(["ALL"]), Value::Null));
}

#[test]
fn once_is_a_label_of_replicated_services() {
    assert_eq!(spec(&["--once", "db"])["Labels"], json!({"swarm.once": "true"}));
    assert_eq!(spec(&["--once=false", "-l", "swarm.once=true", "db"])["Labels"], json!({}));
    assert!(error_of(&["--once", "--mode", "global", "db"]).contains("for replicated services"));
    assert!(error_of(&["--once=yes", "db"]).contains("possible values: true, false"));
}
