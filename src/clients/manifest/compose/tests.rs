//! Tests of typical stack files and the specs that result.

mod auxiliary_containers;
mod build;
mod docker;
mod mounts;
mod variables;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use proptest::prelude::*;
use serde_json::{Value as Json, json};

use crate::{ClientEnvironment, Diagnostics, Stack, StackLoadOptions, load, order};

/// The files and variables of a test.
struct World {
    files: BTreeMap<&'static str, Vec<u8>>,
    variables: BTreeMap<&'static str, &'static str>,
}

fn world<const N: usize>(files: [(&'static str, &str); N]) -> World {
    let files = files.into_iter().map(|(path, text)| (path, text.as_bytes().to_vec())).collect();
    World { files, variables: BTreeMap::from([("HOME", "/home/me"), ("SHELL", "sh")]) }
}

impl World {
    fn with<T>(&self, run: impl FnOnce(&ClientEnvironment<'_>) -> T) -> T {
        let read = |path: &Path, _: usize| -> io::Result<Vec<u8>> {
            let whole = Path::new("/app").join(path);
            let file = self.files.get(whole.to_str().unwrap());
            file.cloned().ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))
        };
        let variable = |name: &str| self.variables.get(name).map(|value| (*value).to_owned());
        run(&ClientEnvironment { read: &read, variable: &variable, dir: Path::new("/app") })
    }

    /// The stack `t` of the given files, and the warnings about them.
    fn stack(&self, files: &[&str]) -> anyhow::Result<(Stack, Vec<String>)> {
        let files = files.iter().map(Into::into).collect();
        self.convert(&StackLoadOptions { files, ..StackLoadOptions::default() })
    }

    fn convert(&self, request: &StackLoadOptions) -> anyhow::Result<(Stack, Vec<String>)> {
        self.with(|outside| {
            let log = Diagnostics::default();
            let stack = load(request, outside, &log).stack("t", outside, &log);
            log.finish().map(|notes| (stack, notes))
        })
    }

    fn error_message(&self) -> String {
        self.stack(&["stack.yml"]).map(drop).unwrap_err().to_string()
    }
}

/// The service of a file as JSON of Docker's API.
fn service(text: &str) -> Json {
    let (stack, _) = world([("/app/stack.yml", text)]).stack(&["stack.yml"]).unwrap();
    json!(stack.services["web"].spec)
}

/// A service with additional lines in the file, as the JSON at a path of Docker's API.
fn spec_at(lines: &str, pointer: &str) -> Json {
    let text = format!("services:\n  web:\n    image: a\n{lines}\n");
    service(&text).pointer(pointer).cloned().unwrap_or_default()
}

const CONTAINER: &str = "/TaskTemplate/ContainerSpec";

#[test]
fn a_service_is_sent_as_dockers_client_sends_it() {
    let text = "
version: '3.8'
services:
  web:
    image: nginx:${TAG:-1}
    command: sh -c \"echo $$HOME 'a b'\"
    environment: [B=2, A=\"x\", SHELL, NONE, EMPTY=]
    labels: {port: 80, plain: }
    ports: [8080:80, 53:53/udp]
    networks: {front: {aliases: [www]}, default: }
    volumes: [data:/data, /srv:/srv:ro, ./conf:/conf, ~/x:/x]
    healthcheck: {test: curl -f localhost, interval: 1m30s}
    deploy:
      mode: replicated
      replicas: 2
      labels: [traefik.http.routers.web.rule=Host(`a.b`)]
      placement: {constraints: [node.role==manager]}
      resources: {limits: {cpus: '0.5', memory: 64M}}
      update_config: {parallelism: 2, order: start-first}
      restart_policy: {condition: on-failure}
networks: {front: }
volumes: {data: }
";
    let expected = json!({
        "Name": "t_web",
        "Labels": {
            "com.docker.stack.image": "nginx:1",
            "com.docker.stack.namespace": "t",
            "traefik.http.routers.web.rule": "Host(`a.b`)",
        },
        "Mode": {"Replicated": {"Replicas": 2}},
        "UpdateConfig": {"Parallelism": 2, "MaxFailureRatio": 0.0, "Order": "start-first"},
        "EndpointSpec": {"Mode": "vip", "Ports": [
            {"Protocol": "udp", "TargetPort": 53, "PublishedPort": 53, "PublishMode": "ingress"},
            {"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress"},
        ]},
        "TaskTemplate": {
            "ForceUpdate": 0,
            "Networks": [{"Target": "t_default", "Aliases": ["web"]}, {"Target": "t_front", "Aliases": ["www", "web"]}],
            "Placement": {"Constraints": ["node.role==manager"]},
            "Resources": {"Limits": {"NanoCPUs": 500_000_000, "MemoryBytes": 67_108_864}},
            "RestartPolicy": {"Condition": "on-failure"},
            "ContainerSpec": {
                "Image": "nginx:1",
                "Args": ["sh", "-c", "echo $HOME 'a b'"],
                "Env": ["A=\"x\"", "B=2", "EMPTY=", "NONE", "SHELL=sh"],
                "Labels": {"com.docker.stack.namespace": "t", "plain": "", "port": "80"},
                "Healthcheck": {"Test": ["CMD-SHELL", "curl -f localhost"], "Interval": 90_000_000_000u64},
                "Mounts": [
                    {"Type": "volume", "Source": "t_data", "Target": "/data",
                     "VolumeOptions": {"Labels": {"com.docker.stack.namespace": "t"}}},
                    {"Type": "bind", "Source": "/srv", "Target": "/srv", "ReadOnly": true},
                    {"Type": "bind", "Source": "/app/conf", "Target": "/conf"},
                    {"Type": "bind", "Source": "/home/me/x", "Target": "/x"},
                ],
            },
        },
    });
    assert_eq!(service(text), expected);
}

#[test]
fn scalars_are_typed_by_field_not_by_yaml_syntax() {
    for (lines, position, expected) in [
        ("    deploy: {replicas: \"3\"}", "/Mode/Replicated/Replicas", json!(3)),
        ("    deploy: {replicas: '${N:-4}'}", "/Mode/Replicated/Replicas", json!(4)),
        ("    deploy: {mode: global}", "/Mode", json!({"Global": {}})),
        ("    replicas: 5", "/Mode/Replicated/Replicas", json!(5)),
        ("    restart: on-failure:3", "/TaskTemplate/RestartPolicy/MaxAttempts", json!(3)),
        ("    restart: unless-stopped", "/TaskTemplate/RestartPolicy/Condition", json!("any")),
        ("    restart: no", "/TaskTemplate/RestartPolicy", json!(null)),
        ("    tty: yes", "/TaskTemplate/ContainerSpec/TTY", json!(true)),
        (
            "    environment: {V: 1.10, D: off, M: 0755}",
            "/TaskTemplate/ContainerSpec/Env",
            json!(["D=off", "M=0755", "V=1.10"]),
        ),
        ("    mem_limit: 1g", "/TaskTemplate/Resources/Limits/MemoryBytes", json!(1 << 30)),
        (
            "    extra_hosts: {a: host-gateway}",
            "/TaskTemplate/ContainerSpec/Hosts",
            json!(["host-gateway a"]),
        ),
        (
            "    ulimits: {nofile: {soft: 1, hard: 2}}",
            "/TaskTemplate/ContainerSpec/Ulimits/0/Hard",
            json!(2),
        ),
        (
            "    healthcheck: {disable: true}",
            "/TaskTemplate/ContainerSpec/Healthcheck/Test",
            json!(["NONE"]),
        ),
        (
            "    tmpfs: /run:size=1m",
            "/TaskTemplate/ContainerSpec/Mounts/0/TmpfsOptions/SizeBytes",
            json!(1 << 20),
        ),
        (
            "    ports: [{target: 80, published: \"81\", mode: host}]",
            "/EndpointSpec/Ports/0/PublishedPort",
            json!(81),
        ),
        (
            "    stop_grace_period: 1m",
            "/TaskTemplate/ContainerSpec/StopGracePeriod",
            json!(60_000_000_000u64),
        ),
        (
            "    labels:\n      - a=b\t# a comment\t",
            "/TaskTemplate/ContainerSpec/Labels/a",
            json!("b"),
        ),
    ] {
        assert_eq!(spec_at(lines, position), expected, "{lines}");
    }
    assert_eq!(
        spec_at("    dns: 1.1.1.1", &format!("{CONTAINER}/DNSConfig/Nameservers")),
        json!(["1.1.1.1"])
    );
}

#[test]
fn files_are_merged_as_dockers_client_merges_them() {
    let world = world([
        (
            "/app/a.yml",
            "
services:
  web:
    image: a
    command: [one, two]
    environment: {A: 1, B: 1}
    ports: [80:80, 443:443]
    volumes: [./x:/data]
    dns: [1.1.1.1]
    configs: [conf]
    logging: {driver: json-file, options: {max-size: 1m}}
  old: {image: o}
configs: {conf: {content: x}}
",
        ),
        (
            "/app/sub/b.yml",
            "
services:
  web:
    command: three
    environment: [B=2, C=3]
    ports: [80:8080]
    volumes: [./y:/data]
    dns: [2.2.2.2]
    configs: [{source: conf, target: /etc/conf}]
    logging: {driver: syslog}
  old: !reset
",
        ),
    ]);
    let (stack, _) = world.stack(&["a.yml", "sub/b.yml"]).unwrap();
    assert_eq!(stack.services.len(), 1);
    let web = json!(stack.services["web"].spec);
    let container = &web["TaskTemplate"]["ContainerSpec"];
    assert_eq!(container["Args"], json!(["three"]));
    assert_eq!(container["Env"], json!(["A=1", "B=2", "C=3"]));
    assert_eq!(container["Mounts"].as_array().map(Vec::len), Some(1));
    assert_eq!(container["Mounts"][0]["Source"], "/app/y", "paths count from the first file");
    assert_eq!(container["DNSConfig"]["Nameservers"], json!(["1.1.1.1", "2.2.2.2"]));
    assert_eq!(web["TaskTemplate"]["LogDriver"], json!({"Name": "syslog"}));
    let ports = web["EndpointSpec"]["Ports"].as_array().unwrap();
    let targets: Vec<_> = ports.iter().map(|port| port["TargetPort"].clone()).collect();
    assert_eq!(targets, [json!(8080), json!(443)]);
    let places: Vec<_> =
        stack.services["web"].configs.iter().map(|it| it.file.name.as_str()).collect();
    assert_eq!(places, ["/etc/conf"]);
}

#[test]
fn files_extend_and_include_others() {
    let world = world([
        (
            "/app/stack.yml",
            "
include: [other/db.yml]
x-common: &common
  image: a
  labels: {from: anchor}
services:
  web: {<<: *common, extends: {file: base/base.yml, service: web}, hostname: h}
  tool: {image: t, profiles: [debug]}
",
        ),
        (
            "/app/base/base.yml",
            "
services:
  web: {extends: root, volumes: [./data:/data], image: b}
  root: {image: r, user: me, hostname: r}
",
        ),
        ("/app/other/db.yml", "services: {db: {image: 'db:${V}', env_file: my.env}}"),
        ("/app/other/.env", "V=7 # the newest"),
        ("/app/other/my.env", "# comment\nA=\"x\"\n  B=$y\nNONE\nSHELL\n"),
    ]);
    let (stack, notes) = world.stack(&["stack.yml"]).unwrap();
    assert_eq!(notes, Vec::<String>::new());
    assert_eq!(stack.services.keys().collect::<Vec<_>>(), ["db", "web"]);
    let container = |name: &str| stack.services[name].spec.task_template.container_spec.clone();
    let web = container("web");
    assert_eq!((web.image.as_str(), web.user.as_str(), web.hostname.as_str()), ("a", "me", "h"));
    assert_eq!(web.mounts[0].source, "/app/base/data", "paths count from the file that has them");
    assert_eq!(container("db").image, "db:7");
    assert_eq!(
        container("db").env,
        ["A=\"x\"", "B=$y", "SHELL=sh"],
        "values of env files stay as they are"
    );
    let profiles = vec!["debug".to_owned()];
    let files = vec!["stack.yml".into()];
    let (stack, _) = world
        .convert(&StackLoadOptions { files, profiles, ..StackLoadOptions::default() })
        .unwrap();
    assert!(stack.services.contains_key("tool"));
}

#[test]
fn networks_volumes_secrets_and_configs_have_dockers_names() {
    let world = world([
        (
            "/app/stack.yml",
            "
services:
  web:
    image: a
    networks: [back, proxy, old]
    secrets: [key, {source: cert, target: tls, mode: 0440}]
    volumes: [{type: volume, source: nfs, target: /n}, ours:/o]
networks:
  back: {driver: bridge, internal: yes, enable_ipv6: true, ipam: {config: [{subnet: 10.1.0.0/24}]}}
  proxy: {external: true}
  old: {external: {name: older}}
  idle: {}
secrets:
  key: {file: ./key.txt}
  cert: {external: true, name: my_cert}
volumes:
  nfs: {driver_opts: {type: nfs4, device: ':/x'}}
  ours: {external: true}
",
        ),
        ("/app/key.txt", "k"),
    ]);
    let (stack, notes) = world.stack(&["stack.yml"]).unwrap();
    assert!(notes[0].contains("using the overlay driver instead of bridge"), "{notes:?}");
    assert_eq!(stack.networks.keys().collect::<Vec<_>>(), ["older", "proxy", "t_back"]);
    assert!(stack.networks["older"].is_none() && stack.networks["proxy"].is_none());
    let back = stack.networks["t_back"].as_ref().unwrap();
    assert_eq!((&back["Driver"], &back["Internal"]), (&json!("overlay"), &json!(true)));
    assert_eq!(back["EnableIPv6"], true);
    assert_eq!(back["IPAM"]["Config"], json!([{"Subnet": "10.1.0.0/24"}]));
    assert_eq!(stack.secrets["t_key"].as_ref().unwrap().data, b"k");
    assert!(stack.secrets["my_cert"].is_none());
    let web = &stack.services["web"];
    let secrets: Vec<_> = web
        .secrets
        .iter()
        .map(|it| (it.source.as_str(), it.file.name.as_str(), it.file.mode))
        .collect();
    assert_eq!(secrets, [("my_cert", "tls", 0o440), ("t_key", "key", 0o444)]);
    let mounts = json!(web.spec.task_template.container_spec.mounts);
    assert_eq!(mounts[0]["VolumeOptions"]["DriverConfig"]["Options"]["type"], "nfs4");
    assert_eq!(mounts[1], json!({"Type": "volume", "Source": "ours", "Target": "/o"}));
}

#[test]
fn all_errors_are_reported_with_positions() {
    let text = "services:
  web:
    image: a
    enviroment: {A: b}
    ports: [80:80:80:80]
    deploy: {replicas: two}
    networks: [back]
  web:
    image: b
";
    let told = world([("/app/stack.yml", text)]).error_message();
    let expected = "stack.yml:8:3: mapping key \"web\" already defined at line 2
    web:
    ^
stack.yml:6:24: services.web.deploy.replicas must be a integer
      deploy: {replicas: two}
                         ^
stack.yml:7:16: service web: undefined network \"back\"
      networks: [back]
                 ^
stack.yml:5:13: services.web.ports.0: invalid IP address: 80
      ports: [80:80:80:80]
              ^
stack.yml:4:5: services.web Additional property enviroment is not allowed: did you mean `environment`?
      enviroment: {A: b}
      ^";
    assert_eq!(told, expected);
}

#[test]
fn each_invalid_file_has_a_specific_error() {
    for (text, expected) in [
        ("", "no services"),
        ("- a", "top-level object must be a mapping"),
        (
            "services: {web: {image: 'a:${T:?which one}'}}",
            "stack.yml:1:25: invalid interpolation format for services.web.image: \"required variable T is missing a value: which one\"; you may need to escape any $ with another $",
        ),
        (
            "services: {web: {image: a, command: [a, 'echo 5$']}}",
            "invalid interpolation format for services.web.command.[]: \"echo 5$\"",
        ),
        (
            "services: {web: {user: a}}",
            "invalid image reference for service web: no image specified: set `image` or `build`",
        ),
        (
            "services: {web: {image: a, deploy: {mode: global, replicas: 2}}}",
            "replicas can only be used with replicated or replicated-job mode",
        ),
        (
            "services: {web: {image: a, volumes: ['x:/y']}}\nvolumes: {z: }",
            "service web: undefined volume \"x\"",
        ),
        (
            "services: {web: {image: a, volumes: ['$NONE:/y']}}",
            "services.web.volumes.0: invalid spec: :/y: empty section between colons",
        ),
        ("services: {web: {image: a, secrets: [x]}}", "service web: undefined secret \"x\""),
        (
            "services: {web: {image: a}}\nconfigs: {c: {file: nope}}",
            "configs.c.file: cannot read /app/nope: entity not found: create the file, or use",
        ),
        (
            "services: {a: {image: a, depends_on: {b: {condition: service_healthy}}}, b: {image: b, depends_on: {a: {condition: service_healthy}}}}",
            "services wait for each other: a → b → a",
        ),
        (
            "services: {a: {image: a, depends_on: {b: {condition: service_healthy}}}}",
            "there is no service `b`",
        ),
        ("services: {a: {extends: a}}", "cycle: services extend each other"),
        ("include: stack.yml", "cycle: files include each other"),
        ("services:\n\tweb: {image: a}", "stack.yml:2:2: invalid YAML"),
        ("services: {web: {image: a, env_file: [x]}}", "cannot read /app/x"),
    ] {
        let told = world([("/app/stack.yml", text)]).error_message();
        assert!(told.contains(expected), "{text}: {told}");
    }
}

#[test]
fn hostile_files_are_refused_quickly() {
    let mut laughs = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..12 {
        let before = format!("*a{}, ", level - 1).repeat(10);
        laughs.push_str(&format!("a{level}: &a{level} [{before}]\n"));
    }
    let deep = "[".repeat(100_000);
    let wide = format!("services: {{{}}}", "{a: ".repeat(300));
    let blocks = (0..100).map(|depth| format!("{}a:\n", " ".repeat(depth))).collect::<String>();
    let long: String = (0..110_000).map(|number| format!("a{number}:\n")).collect();
    for text in [laughs.as_str(), &deep, &wide, &blocks, &long] {
        let told = world([("/app/stack.yml", text)]).error_message();
        let message = ["is too large", "nested deeper", "invalid YAML"];
        assert!(message.iter().any(|message| told.contains(message)), "{told}");
    }
}

#[test]
fn ignored_keys_are_reported_once() {
    let text = "services:
  a: {image: a, container_name: x, build: ., x-mine: 1, expose: [80]}
  b: {image: b, build: ., privileged: true, environment: {A: $NONE}}";
    let (_, notes) = world([("/app/stack.yml", text)]).stack(&["stack.yml"]).unwrap();
    let ignored = "ignored, since it has no effect in a swarm: container_name, privileged";
    assert_eq!(notes, ["the variable NONE is not set: using an empty string", ignored]);
}

#[test]
fn services_start_after_their_dependencies() {
    let text = "services:
  a: {image: a, depends_on: [c, elsewhere]}
  b: {image: b}
  c: {image: c, depends_on: {b: {condition: service_healthy}}}";
    let (stack, _) = world([("/app/stack.yml", text)]).stack(&["stack.yml"]).unwrap();
    assert_eq!(order(&stack.services).unwrap(), ["b", "c", "a"]);
}

/// Texts with characters that have a meaning in YAML or in variables.
fn any_text() -> impl Strategy<Value = String> {
    proptest::string::string_regex("[ -~äß\n\t$\"'#:]{0,12}").unwrap()
}

proptest! {
    /// The output of `config` deploys the same stack as the original file, whatever texts the file has.
    #[test]
    fn rendered_file_converts_to_the_same_stack(
        texts in proptest::collection::btree_map("[a-zA-Z.]{1,6}", any_text(), 0..5),
        command in proptest::collection::vec(any_text(), 0..4),
    ) {
        let quote = |text: &String| Json::from(text.replace('$', "$$")).to_string();
        let labels: Vec<String> = texts.iter().map(|(key, text)| format!("\"{key}\": {}", quote(text))).collect();
        let command: Vec<String> = command.iter().map(quote).collect();
        let text = format!(
            "services: {{web: {{image: a, labels: {{{}}}, command: [{}]}}}}",
            labels.join(", "),
            command.join(", ")
        );
        let first = world([("/app/stack.yml", &text)]);
        let written = first.with(|outside| {
            let log = Diagnostics::default();
            load(&StackLoadOptions { files: vec!["stack.yml".into()], ..StackLoadOptions::default() }, outside, &log).to_yaml(outside)
        });
        let stack = first.stack(&["stack.yml"]).unwrap().0;
        let again = world([("/app/stack.yml", &written)]).stack(&["stack.yml"]).unwrap().0;
        prop_assert_eq!(&stack.services["web"].spec, &again.services["web"].spec, "{}", written);
        for (key, text) in &texts {
            prop_assert_eq!(&stack.services["web"].spec.task_template.container_spec.labels[key], text);
        }
    }

    /// Merging a file with itself, or an empty file over it, changes nothing.
    #[test]
    fn merging_with_itself_or_with_nothing_changes_nothing(
        variables in proptest::collection::btree_map("[A-Z]{1,3}", "[a-z0-9]{0,5}", 0..5),
        ports in proptest::collection::btree_set(1u16..2000, 0..5),
    ) {
        let variables: Vec<String> = variables.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let ports: Vec<String> = ports.iter().map(|port| format!("'{port}:80'")).collect();
        let text = format!(
            "services: {{web: {{image: a, environment: [{}], ports: [{}]}}}}",
            variables.join(", "),
            ports.join(", ")
        );
        let world = world([("/app/a.yml", &text), ("/app/b.yml", "services: {web: }")]);
        let spec = |files: &[&str]| world.stack(files).unwrap().0.services["web"].spec.clone();
        let alone = spec(&["a.yml"]);
        prop_assert_eq!(&alone, &spec(&["a.yml", "a.yml"]));
        prop_assert_eq!(&alone, &spec(&["a.yml", "b.yml"]));
    }
}

#[test]
fn x_autoscale_sets_an_autoscaling_policy() {
    let text =
        "services: {web: {image: a, x-autoscale: {min: 2, max: 9, cpu: 70%, up_cooldown: 10s}}}";
    let (stack, _) = world([("/app/stack.yml", text)]).stack(&["stack.yml"]).unwrap();
    let policy = stack.services["web"].autoscale.clone().unwrap();
    assert_eq!((policy.min, policy.max, policy.cpu), (2, 9, Some(70)));
    assert_eq!(policy.up_cooldown, swarm_domain::Nanos::from_secs(10));
    let error_message = world([("/app/stack.yml", &text.replace("max", "maxx"))]).error_message();
    for message in ["did you mean `max`?", "services.web.x-autoscale: min 2, max 0"] {
        assert!(error_message.contains(message), "{error_message}");
    }
}

#[test]
fn x_allow_and_x_deny_set_network_policy() {
    let services = "services: {web: {image: a}, db: {image: b}}";
    let text = format!(
        "x-allow: [web --to db:5432, other_web --to db]\nx-deny: [web --to outside]\n{services}"
    );
    let (stack, _) = world([("/app/stack.yml", &text)]).stack(&["stack.yml"]).unwrap();
    let rules = |name: &str| stack.services[name].spec.labels["swarm.network.rules"].clone();
    assert_eq!(rules("db"), "allow t_web --to t_db:5432, allow other_web --to t_db");
    assert_eq!(rules("web"), "deny t_web --to outside");
    for (rule, part) in [
        ("weeb --to db", "did you mean `web`?"),
        ("web --to other_db", "no service `other_db` in the file"),
        ("web --to db:99999", "from 1 to 65535"),
        ("web db", "is not a rule"),
    ] {
        let text = format!("x-allow: [{rule}]\n{services}");
        let error_message = world([("/app/stack.yml", &text)]).error_message();
        assert!(
            error_message.contains(part) && error_message.contains("x-allow.0"),
            "{error_message}"
        );
    }
}
