//! Tests that `swarm service update` changes only the fields that its flags name, and keeps all others, including unknown
//! fields.

use clap::{CommandFactory as _, Parser};
use serde_json::{Value, json};

use super::*;

#[derive(Parser)]
struct Program {
    #[command(flatten)]
    update: ServiceUpdateArgs,
}

fn known() -> ServiceSpec {
    serde_json::from_value(json!({
        "Name": "web",
        "Labels": {"a": "1", "b": "2"},
        "Unknown": {"kept": true},
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "busybox:1",
                "Args": ["sleep", "1"],
                "Env": ["A=1", "B=2"],
                "Hosts": ["1.2.3.4 a", "1.2.3.5 a", "1.2.3.6 b"],
                "Mounts": [{"Type": "volume", "Source": "v", "Target": "/data"}],
                "DNSConfig": {"Nameservers": ["1.1.1.1"]},
                "CapabilityAdd": ["CAP_NET_ADMIN"],
                "Isolation": "default",
            },
            "Placement": {"Constraints": ["node.role==worker"]},
            "Resources": {"Limits": {"MemoryBytes": 1}},
            "ForceUpdate": 3,
        },
        "Mode": {"Replicated": {"Replicas": 2}},
        "EndpointSpec": {"Mode": "vip", "Ports": [
            {"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"},
        ]},
    }))
    .unwrap()
}

fn edit(words: &[&str]) -> Result<Value, String> {
    let words = std::iter::once(&"update").chain(words).chain(std::iter::once(&"web"));
    let update = Program::try_parse_from(words).map_err(|error| error.to_string())?.update;
    let mut spec = known();
    update.edit(&mut spec, &|_| None).map_err(|error| error.to_string())?;
    Ok(serde_json::to_value(spec).unwrap())
}

#[test]
fn no_flags_change_nothing() {
    assert_eq!(edit(&[]).unwrap(), serde_json::to_value(known()).unwrap());
    assert_eq!(edit(&[]).unwrap()["Unknown"], json!({"kept": true}));
}

#[test]
fn each_flag_changes_only_its_own_field() {
    for (words, pointer, expected) in [
        (&["--image", "busybox:2"][..], "/TaskTemplate/ContainerSpec/Image", json!("busybox:2")),
        (
            &["--args", "sh -c 'sleep 2'"],
            "/TaskTemplate/ContainerSpec/Args",
            json!(["sh", "-c", "sleep 2"]),
        ),
        (&["--force"], "/TaskTemplate/ForceUpdate", json!(4)),
        (&["--replicas", "9"], "/Mode/Replicated/Replicas", json!(9)),
        (&["--label-add", "a=9", "--label-rm", "b"], "/Labels", json!({"a": "9"})),
        (
            &["--env-add", "A=9", "--env-add", "C=3", "--env-rm", "B"],
            "/TaskTemplate/ContainerSpec/Env",
            json!(["A=9", "C=3"]),
        ),
        (
            &["--host-rm", "a:1.2.3.4", "--host-rm", "b", "--host-add", "c:9.9.9.9"],
            "/TaskTemplate/ContainerSpec/Hosts",
            json!(["1.2.3.5 a", "9.9.9.9 c"]),
        ),
        (
            &["--mount-add", "type=tmpfs,target=/data"],
            "/TaskTemplate/ContainerSpec/Mounts",
            json!([{"Type": "tmpfs", "Target": "/data"}]),
        ),
        (&["--mount-rm", "/data"], "/TaskTemplate/ContainerSpec/Mounts", Value::Null),
        (
            &["--dns-add", "8.8.8.8", "--dns-rm", "1.1.1.1"],
            "/TaskTemplate/ContainerSpec/DNSConfig/Nameservers",
            json!(["8.8.8.8"]),
        ),
        (&["--cap-drop", "NET_ADMIN"], "/TaskTemplate/ContainerSpec/CapabilityAdd", Value::Null),
        (
            &["--constraint-add", "node.id==x", "--constraint-rm", "node.role==worker"],
            "/TaskTemplate/Placement/Constraints",
            json!(["node.id==x"]),
        ),
        (
            &["--limit-cpu", "0.5"],
            "/TaskTemplate/Resources/Limits",
            json!({"NanoCPUs": 500_000_000, "MemoryBytes": 1}),
        ),
        (&["--publish-rm", "80"], "/EndpointSpec/Ports", Value::Null),
        (&["--publish-rm", "8080"], "/EndpointSpec/Ports", Value::Null),
        (
            &["--publish-add", "mode=host,target=80,published=8080"],
            "/EndpointSpec/Ports",
            json!([{
                "Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host",
            }]),
        ),
        (&["--network-add", "host"], "/TaskTemplate/Networks", json!([{"Target": "host"}])),
        (&["--no-healthcheck"], "/TaskTemplate/ContainerSpec/Healthcheck/Test", json!(["NONE"])),
        (&["--tty=false"], "/TaskTemplate/ContainerSpec/TTY", Value::Null),
        (&["--init=true"], "/TaskTemplate/ContainerSpec/Init", json!(true)),
    ] {
        let edited = edit(words).unwrap();
        let found = edited.pointer(pointer).cloned().unwrap_or_default();
        assert_eq!(found, expected, "{words:?}");
    }
}

#[test]
fn routes_are_labels() {
    let mut spec = known();
    for (words, routes, port) in [
        (
            "--route-add a.test --route-add http://b.test/x --route-port 80",
            "a.test http://b.test/x",
            "80",
        ),
        ("--route-add A.test. --route-rm http://b.test/x/", "a.test", "80"),
        ("--route-port 81", "a.test", "81"),
        ("--route-rm a.test", "", ""),
    ] {
        let words = std::iter::once("update").chain(words.split(' ')).chain(["web"]);
        let update = Program::try_parse_from(words).unwrap().update;
        assert_eq!(
            update.unmatched_removal_warnings(&spec, &BTreeMap::new()),
            Vec::<String>::new()
        );
        update.edit(&mut spec, &|_| None).unwrap();
        let label = |name: &str| spec.labels.get(name).map(String::as_str).unwrap_or_default();
        assert_eq!((label("swarm.route"), label("swarm.route.port")), (routes, port));
    }
    let words = ["update", "--route-rm", "a.test", "web"];
    let absent = Program::try_parse_from(words)
        .unwrap()
        .update
        .unmatched_removal_warnings(&spec, &BTreeMap::new());
    assert_eq!(absent, ["WARNING: --route-rm a.test: the service has no such entry"]);
}

#[test]
fn rollback_rejects_other_flags() {
    let update = |words: &[&str]| Program::try_parse_from(words).unwrap().update;
    let alone = update(&["update", "--rollback", "web"]);
    assert!(alone.reject_edits_with_rollback(&known()).is_ok());
    for extra in ["--force", "--secret-rm=x", "--image=busybox:9"] {
        let refused =
            update(&["update", "--rollback", extra, "web"]).reject_edits_with_rollback(&known());
        assert!(refused.unwrap_err().to_string().contains("may not be combined"), "{extra}");
    }
}

#[test]
fn invalid_edits_are_rejected() {
    let clash = edit(&["--publish-add", "mode=host,target=81,published=8080"]).unwrap_err();
    assert!(clash.contains("conflicting port mapping"), "{clash}");
    assert!(edit(&["--args", "'open"]).unwrap_err().contains("unclosed quote"));
    assert!(edit(&["--env-add", "=x"]).unwrap_err().contains("invalid environment variable"));
}

#[test]
fn removing_a_missing_entry_prints_a_warning() {
    let words = "--publish-rm 81 --publish-rm 80 --env-rm A --env-rm TYPO --mount-rm /nowhere web";
    let program = Program::try_parse_from(["update"].into_iter().chain(words.split(' '))).unwrap();
    let expected = [
        "WARNING: --env-rm TYPO: the service has no such entry",
        "WARNING: --mount-rm /nowhere: the service has no such entry",
        "WARNING: --publish-rm 81/tcp: the service has no such entry",
    ];
    assert_eq!(program.update.unmatched_removal_warnings(&known(), &BTreeMap::new()), expected);
}

/// Each `--…-rm` flag, with the value of its `--…-add` flag, a value that removes that entry, and one that does not.
const REMOVALS: &[(&str, [&str; 3])] = &[
    ("config", ["", "site", "other"]),
    ("constraint", ["node.labels.a==1", "node.labels.a==1", "node.labels.a==2"]),
    ("container-label", ["k=v", "k", "k=v"]),
    ("device", ["/dev/a:/dev/b", "/dev/a", "/dev/b"]),
    ("dns", ["192.0.2.1", "192.0.2.1", "192.0.2.2"]),
    ("dns-option", ["ndots:1", "ndots:1", "ndots"]),
    ("dns-search", ["a.test", "a.test", "b.test"]),
    ("env", ["K=v", "K", "K=v"]),
    ("generic-resource", ["gpu=1", "gpu", "ssd"]),
    ("group", ["audio", "audio", "video"]),
    ("host", ["db:192.0.2.1", "db", "db:192.0.2.2"]),
    ("label", ["k=v", "k", "other"]),
    ("mount", ["source=files,target=/files", "/files", "files"]),
    ("network", ["id-of-back", "back", "front"]),
    ("placement-pref", ["spread=node.labels.a", "spread=node.labels.a", "spread=node.labels.b"]),
    ("publish", ["8090:90", "90", "90/udp"]),
    ("route", ["a.test", "a.test", "b.test"]),
    ("secret", ["", "key", "other"]),
    ("sysctl", ["net.a=1", "net.a", "net.b"]),
    ("traffic-http", ["80", "80", "81"]),
    ("ulimit", ["nofile=9", "nofile", "nproc"]),
];

#[test]
fn every_removal_flag_warns_only_if_it_removes_nothing() {
    let program = Program::command();
    let flags = program.get_arguments().filter_map(|arg| arg.get_long()?.strip_suffix("-rm"));
    let network_ids = BTreeMap::from([("back".to_owned(), "id-of-back".to_owned())]);
    let id = swarm_domain::SecretId::from_bytes([1; 16]).to_string();
    for flag in flags {
        let found = REMOVALS.iter().find(|(name, _)| *name == flag);
        let (_, [added, present, absent]) =
            found.unwrap_or_else(|| panic!("add --{flag}-rm to REMOVALS"));
        let update = |action: &str, value: &str| {
            let words = ["update", &format!("--{flag}-{action}"), value, "web"];
            Program::try_parse_from(words).unwrap().update
        };
        let mut spec = known();
        let container = &mut spec.task_template.container_spec;
        container.secrets =
            serde_json::from_value(json!([{"SecretID": id, "SecretName": "key"}])).unwrap();
        container.configs =
            serde_json::from_value(json!([{"ConfigID": id, "ConfigName": "site"}])).unwrap();
        if !added.is_empty() {
            update("add", added).edit(&mut spec, &|_| None).unwrap();
        }
        let warnings = |value| update("rm", value).unmatched_removal_warnings(&spec, &network_ids);
        assert_eq!(warnings(present), Vec::<String>::new(), "--{flag}-rm {present}");
        let expected = format!("WARNING: --{flag}-rm {absent}: the service has no such entry");
        assert_eq!(warnings(absent), [expected]);
    }
}

#[test]
fn once_adds_its_label_to_the_others() {
    let labels = |words: &[&str]| edit(words).unwrap()["Labels"].clone();
    assert_eq!(labels(&["--once"]), json!({"a": "1", "b": "2", "swarm.once": "true"}));
    assert_eq!(labels(&["--once=false"]), json!({"a": "1", "b": "2"}));
}
