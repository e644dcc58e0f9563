//! Tests of services that share the network of another one.

use super::*;

const POD: &str = "
services:
  web:
    image: app
    depends_on: {migrate: {condition: service_completed_successfully}, db: {condition: service_healthy}}
  migrate:
    image: app
    command: ./migrate
    network_mode: service:web
    secrets: [{source: key, x-env: KEY}]
  logs:
    image: shipper
    network_mode: service:web
    depends_on: [migrate, web]
    deploy: {resources: {limits: {memory: 64M}}}
  db:
    image: postgres
  api:
    image: api
    depends_on: {logs: {condition: service_started}}
secrets: {key: {external: true}}
";

#[test]
fn services_sharing_a_network_become_auxiliary_containers() {
    let (stack, notes) = world([("/app/stack.yml", POD)]).stack(&["stack.yml"]).unwrap();
    assert_eq!(notes, Vec::<String>::new());
    assert_eq!(stack.services.keys().collect::<Vec<_>>(), ["api", "db", "web"]);
    let web = &stack.services["web"];
    let auxiliaries = json!(web.spec.task_template.companions);
    let told = |position: usize| {
        (auxiliaries[position]["Name"].clone(), auxiliaries[position]["Role"].clone())
    };
    assert_eq!(told(0), (json!("migrate"), json!("init")));
    assert_eq!(told(1), (json!("logs"), json!("beside")));
    assert_eq!(auxiliaries[1]["Resources"]["Limits"]["MemoryBytes"], 64 << 20);
    let secret = &web.secrets[0];
    assert_eq!((secret.env.as_deref(), secret.auxiliary.as_str()), (Some("KEY"), "migrate"));
    assert_eq!(web.depends_on.keys().collect::<Vec<_>>(), ["db"]);
    assert_eq!(stack.services["api"].depends_on.keys().collect::<Vec<_>>(), ["web"]);
}

#[test]
fn shared_settings_must_be_on_the_main_service() {
    let refused = |text: &str| world([("/app/stack.yml", text)]).error_message();
    let ports =
        "services: {web: {image: a}, x: {image: b, network_mode: 'service:web', ports: ['80']}}";
    assert!(refused(ports).contains("x shares the network of web: set this key"));
    let nobody = "services: {x: {image: b, network_mode: 'service:web'}}";
    assert!(refused(nobody).contains("network of \"web\": the stack has no such service"));
    let itself = "services: {x: {image: b, network_mode: 'service:x'}}";
    assert!(refused(itself).contains("that service shares a network itself"));
}
