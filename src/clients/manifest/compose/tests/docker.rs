//! Tests of compatibility with Docker's clients: the files that they accept, and the files rendered for them.

use super::*;

/// The spec of the only service `web` in a file, and the warnings about the file.
fn read(text: &str) -> (Json, Vec<String>) {
    let (stack, notes) = world([("/app/stack.yml", text)]).stack(&["stack.yml"]).unwrap();
    (json!(stack.services["web"].spec), notes)
}

#[test]
fn flow_collections_and_quoted_scalars_may_continue_at_any_indent() {
    let text = "
services:
  web:
    image: a
    command: [
      \"sh\",
    -c
    ]
    hostname: \"a
  b\"
    labels: {
\ta: b }
    user: [x
  ]
";
    let told = world([("/app/stack.yml", text)]).error_message();
    let expected =
        "stack.yml:13:11: services.web.user must be a string\n      user: [x\n            ^";
    assert_eq!(told, expected);
    let (spec, _) = read(&text.replace("user: [x\n  ]", "user: x"));
    let container = &spec["TaskTemplate"]["ContainerSpec"];
    assert_eq!((&container["Args"], &container["Hostname"]), (&json!(["sh", "-c"]), &json!("a b")));
    // An error after such a construct is reported at its own position.
    let told = world([("/app/stack.yml", &text.replace("user: [x", "user: [x\n  - y: }"))])
        .error_message();
    assert!(told.starts_with("stack.yml:14:"), "{told}");
}

#[test]
fn syntax_accepted_by_any_docker_client_is_accepted() {
    let text = "
services:
  web:
    image: a
    use_api_socket: true
    models: [llm]
    depends_on: [db]
    oom_score_adj: -500
    devices: [/dev/a, '/dev/b:/dev/c:r', {source: /dev/d, target: /dev/e}, nvidia.com/gpu=all]
    ports: [{target: 80, published: 8083-9000}, '90-91:80']
    volumes:
      - {type: bind, source: /a, target: /a, read_only: true, bind: {recursive: writable}}
      - {type: bind, source: /b, target: /b, read_only: true, bind: {recursive: readonly}}
      - {type: volume, source: v, target: /v, volume: {labels: {a: b}}}
    deploy: {rollback_config: {failure_action: rollback}}
  db: {image: a, depends_on: [web], ports: ['8083:80']}
models: {llm: {model: ai/x}}
volumes: {v: }
";
    let (spec, notes) = read(text);
    let ignored = "ignored, since it has no effect in a swarm: labels, models, use_api_socket";
    assert_eq!(notes, [ignored]);
    assert_eq!(spec["RollbackConfig"]["FailureAction"], "rollback");
    let container = &spec["TaskTemplate"]["ContainerSpec"];
    assert_eq!(container["OomScoreAdj"], -500);
    let device = |from: &str, to: &str, permissions: &str| json!({"PathOnHost": from, "PathInContainer": to, "CgroupPermissions": permissions});
    let devices = [
        device("/dev/a", "/dev/a", "rwm"),
        device("/dev/b", "/dev/c", "r"),
        device("/dev/d", "/dev/e", "rwm"),
    ];
    assert_eq!(container["Devices"], json!(devices));
    let reserved = &spec["TaskTemplate"]["Resources"]["Reservations"];
    assert_eq!(reserved["CDIDevices"], json!([{"Kind": "nvidia.com/gpu", "Name": "all"}]));
    let options = [0, 1].map(|number| container["Mounts"][number]["BindOptions"].clone());
    let readonly = json!({"Propagation": "rprivate", "ReadOnlyForceRecursive": true});
    assert_eq!(options, [json!({"ReadOnlyNonRecursive": true}), readonly]);
    let ports = spec["EndpointSpec"]["Ports"].as_array().unwrap().iter();
    let ports: Vec<_> =
        ports.map(|it| (it["PublishedPort"].clone(), it["TargetPort"].clone())).collect();
    // A range in the long syntax resolves to the first port that no other service publishes.
    assert_eq!(ports, [90, 91, 8084].map(|port| (json!(port), json!(80))));
}

#[test]
fn dollar_signs_in_passwords_are_kept() {
    let world = world([
        (
            "/app/stack.yml",
            "services: {web: {image: a, environment: {A: '${PW:-admin:$apr1$salt$hash}', B: $FILE}}}",
        ),
        ("/app/.env", "FILE=abc$Def1\n"),
    ]);
    let (stack, notes) = world.stack(&["stack.yml"]).unwrap();
    let env = &stack.services["web"].spec.task_template.container_spec.env;
    assert_eq!(env, &["A=admin:$apr1$salt$hash", "B=abc$Def1"]);
    assert_eq!(notes, Vec::<String>::new());
}

#[test]
fn objects_of_inactive_services_are_not_required() {
    let text = "
services:
  web: {image: a, secrets: [both]}
  tool: {image: a, profiles: [debug], secrets: [both, {source: own}], configs: [own], env_file: nope}
secrets: {both: {file: both}, own: {file: nope}, idle: {file: both}}
configs: {own: {file: nope}}
";
    let world = world([("/app/stack.yml", text), ("/app/both", "x")]);
    let (stack, _) = world.stack(&["stack.yml"]).unwrap();
    assert_eq!(stack.secrets.keys().collect::<Vec<_>>(), ["t_both", "t_idle"]);
    assert!(stack.configs.is_empty());
}

#[test]
fn service_awaited_to_completion_is_not_restarted() {
    let text = "services:
  web: {image: a, depends_on: {init: {condition: service_completed_successfully}}}
  init: {image: a, restart: 'no'}
  other: {image: a, restart: 'no'}";
    let (stack, _) = world([("/app/stack.yml", text)]).stack(&["stack.yml"]).unwrap();
    let policy =
        |name: &str| json!(stack.services[name].spec)["TaskTemplate"]["RestartPolicy"].clone();
    assert_eq!(policy("init"), json!({"Condition": "none"}));
    assert_eq!(policy("other"), json!(null), "as with Docker's client");
}

/// A typical file for `docker compose`.
const COMPOSE: &str = "
name: shop
services:
  web:
    image: a
    depends_on: {db: {condition: service_healthy}}
    environment: {ON: true, OFF: no, N: 010, EMPTY: }
    ulimits: {memlock: '-1', nofile: {soft: '1', hard: 2}}
    cpus: 0.5
    mem_limit: 64m
    scale: 2
    read_only: yes
    restart: no
    pull_policy: always
    profiles: ['${NONE-}x']
    extra_hosts: {a: [1.1.1.1, 2.2.2.2]}
    configs: [{source: c, mode: 0440}]
    ports: [{target: '80', published: '8080', host_ip: 127.0.0.1, app_protocol: http}, {target: 81, published: '82', mode: host}]
    volumes: [{type: tmpfs, target: /t, tmpfs: {size: 1m}}, 'data:/data']
    devices: [{source: /dev/a}]
    healthcheck: {test: x, disable: true}
  db: {image: a}
networks: {default: {external: {name: back}}}
configs: {c: {external: true, file: x}}
secrets:
";

/// The same file, rendered for Docker's client.
const RENDERED: &str = r#"configs:
  c:
    external: true
networks:
  default:
    external: true
    name: back
services:
  db:
    image: a
  web:
    configs:
      - mode: 288
        source: c
    depends_on:
      - db
    deploy:
      replicas: 2
      resources:
        limits:
          cpus: "0.5"
          memory: "64m"
    devices:
      - "/dev/a:/dev/a:rwm"
    environment:
      EMPTY:
      "N": "010"
      "OFF": "no"
      "ON": "true"
    extra_hosts:
      - "a:1.1.1.1"
      - "a:2.2.2.2"
    healthcheck:
      disable: true
    image: a
    ports:
      - "127.0.0.1:8080:80/tcp"
      - mode: host
        published: 82
        target: 81
    read_only: true
    restart: "no"
    ulimits:
      memlock: -1
      nofile:
        hard: 2
        soft: 1
    volumes:
      - target: /t
        tmpfs:
          size: 1048576
        type: tmpfs
      - "data:/data"
    x-depends-on:
      db:
        condition: service_healthy
version: "3.9"
volumes:
  data:
x-name: shop
"#;

#[test]
fn rendered_file_is_accepted_by_dockers_client() {
    let request = StackLoadOptions {
        files: vec!["stack.yml".into()],
        profiles: vec!["x".to_owned()],
        ..StackLoadOptions::default()
    };
    let first = world([("/app/stack.yml", COMPOSE)]);
    let written = first.with(|outside| {
        let log = Diagnostics::default();
        load(&request, outside, &log).to_yaml(outside)
    });
    assert_eq!(written, RENDERED);
    // This client reads the same stack from it.
    let again = world([("/app/stack.yml", &written)]);
    let stacks = [first.convert(&request).unwrap().0, again.stack(&["stack.yml"]).unwrap().0];
    let [one, other] = stacks.map(|stack| {
        let web = &stack.services["web"];
        (web.spec.clone(), web.depends_on["db"].condition, stack.networks)
    });
    assert_eq!(one, other);
}
