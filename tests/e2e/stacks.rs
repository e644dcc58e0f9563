//! Typical stack files, deployed by the stock `docker` clients on three hosts.

mod full;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use crate::clients::found;
use crate::lab::{CommandOutput, ContainerIdentity, Lab, state};

/// A shop: web pages on two hosts, a store with a volume, and on every host an agent that reads its
/// engine.
const SHOP: &str = r#"
version: "3.8"

x-logging: &small
  driver: json-file
  options: { max-size: 1m, max-file: "2" }

services:
  page:
    image: swarm/test
    command: httpd -f -p 8000 -h /site
    hostname: page-{{.Task.Slot}}
    stop_grace_period: 1s
    environment:
      SLOT: "{{.Task.Slot}}"
      COLOUR: ${COLOUR:-blue}
    configs:
      - source: index
        target: /site/index.html
        uid: "7"
        mode: 0440
    secrets:
      - source: token
        target: pass
    user: "7"
    ports:
      - "8090:8000"
    networks:
      default:
      market:
        aliases: [stall]
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1:8000/
      interval: 1s
    logging: *small
    ulimits: { nofile: { soft: 1024, hard: 2048 } }
    deploy:
      replicas: 2
      labels: [ "route=Host(`shop.test`)" ]
      update_config: { parallelism: 2, order: start-first, failure_action: rollback, monitor: 1s }
      rollback_config: { parallelism: 0, order: stop-first }
      restart_policy: { condition: on-failure, delay: 1s, max_attempts: 5, window: 2m }
      resources:
        limits: { cpus: "0.50", memory: 64M }
        reservations: { memory: 8M }
      placement:
        preferences: [ { spread: node.labels.aisle }, { spread: aisle } ]
        max_replicas_per_node: 2

  store:
    image: swarm/test
    command: sh -c 'echo kept > /goods/one; exec nc -ll -p 7000 -e cat /goods/one'
    stop_grace_period: 1s
    depends_on: [ page ]
    volumes:
      - goods:/goods
      - type: tmpfs
        target: /scratch
        tmpfs: { size: 65536 }
    deploy:
      endpoint_mode: dnsrr
      placement: { constraints: [ node.role == manager ] }

  agent:
    image: swarm/test
    command: sh -c 'test -S /engine.sock && test -d /host/etc && exec sleep 1h'
    stop_grace_period: 1s
    environment: [ "ON={{.Node.Hostname}}" ]
    cap_add: [ SYS_PTRACE ]
    volumes:
      - /var/run/docker.sock:/engine.sock
      - /:/host:ro
    deploy: { mode: global }

networks:
  market: { external: true }

volumes:
  goods:
    driver: local
    driver_opts: { type: tmpfs, device: tmpfs, o: "size=1m" }

secrets:
  token: { file: ./token }

configs:
  index:
    name: shop-index-${EDITION:-1}
    file: ./index-${EDITION:-1}
    template_driver: golang
"#;

/// A client outside of the hosts that talks to host 1, and runs in the directory with the stack's
/// files.
struct Client<'a> {
    program: &'a str,
    folder: &'a Path,
}

impl Client<'_> {
    fn run(&self, words: &[&str], edition: &str) -> CommandOutput {
        let socket = format!("unix://{}", crate::lab::socket(1).display());
        let mut command = Command::new(self.program);
        command.current_dir(self.folder).env("EDITION", edition).args(["-H", &socket]).args(words);
        command.output().unwrap().into()
    }

    fn deploy(&self, edition: &str) {
        let line = ["stack", "deploy", "--resolve-image", "never", "-c", "shop.yml", "shop"];
        let said = self.run(&line, edition);
        assert!(said.ok, "{}: {}\n{}", self.program, said.out, said.err);
    }

    fn remove(&self) {
        let said = self.run(&["stack", "rm", "shop"], "");
        assert!(said.ok, "{}: {}", self.program, said.err);
    }
}

/// The page that a host serves to a machine outside of the cluster.
fn read(lab: &Lab, host: usize) -> String {
    let url = format!("http://10.99.0.{host}:8090/");
    lab.outside(&["busybox", "timeout", "3", "wget", "-q", "-O", "-", &url]).out
}

/// Waits until all services of the stack run, and returns their containers.
fn wait_until_running(lab: &Lab, edition: &str) -> BTreeMap<String, ContainerIdentity> {
    let services = [("shop_page", "2/2"), ("shop_store", "1/1"), ("shop_agent", "3/3")];
    for (service, count) in services {
        lab.until(&format!("{service} stands"), || lab.replicas(1, service).starts_with(count));
    }
    for host in 1..=3 {
        // The page contains its slot, a variable, the secret and the host's name.
        lab.until(&format!("host {host} answers with edition {edition}"), || {
            let said = read(lab, host);
            let slot =
                |slot| said.starts_with(&format!("{edition}: {slot} blue open sesame host-"));
            slot(1) || slot(2)
        });
    }
    let mut lives = lab.container_identities(3);
    lives.retain(|_, life| life.pid != "0");
    lives
}

/// The services whose containers have been replaced.
fn replaced(
    before: &BTreeMap<String, ContainerIdentity>,
    after: &BTreeMap<String, ContainerIdentity>,
) -> Vec<String> {
    let new = after.iter().filter(|(id, _)| !before.contains_key(*id));
    let mut services: Vec<_> = new.map(|(_, life)| life.service.clone()).collect();
    services.dedup();
    services
}

#[test]
fn stack_file_deploys_unmodified_and_redeploys_after_removal() {
    let lab = Lab::cluster(3, 1);
    let folder = state().join("shop");
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("shop.yml"), SHOP).unwrap();
    std::fs::write(folder.join("token"), "open sesame").unwrap();
    for edition in ["1", "2"] {
        let page = "{{env \"SLOT\"}} {{env \"COLOUR\"}} {{secret \"pass\"}} {{.Node.Hostname}}";
        let text = format!("{edition}: {page}\n");
        std::fs::write(folder.join(format!("index-{edition}")), text).unwrap();
    }
    lab.swarm(1, &["network", "create", "--attachable", "market"]);
    let clients: Vec<_> = found().map(|program| Client { program, folder: &folder }).collect();
    let (first, last) = (clients.first().unwrap(), clients.last().unwrap());

    first.deploy("1");
    let before = wait_until_running(&lab, "1");
    assert_eq!(lab.resolve(1, "shop_agent", "tasks.shop_store").len(), 1);
    // A deployment without changes restarts nothing, whatever the client's version.
    for client in &clients {
        client.deploy("1");
        assert_eq!(
            replaced(&before, &wait_until_running(&lab, "1")),
            Vec::<String>::new(),
            "{}",
            client.program
        );
    }
    // A changed config updates only the service that uses it.
    last.deploy("2");
    lab.until("the update is done", || {
        let state = ["service", "inspect", "--format", "{{.UpdateStatus.State}}", "shop_page"];
        lab.swarm(1, &state) == "completed"
    });
    assert_eq!(replaced(&before, &wait_until_running(&lab, "2")), ["shop_page"]);
    // The stack's name and the names of its objects are free at once after the removal.
    last.remove();
    first.deploy("1");
    wait_until_running(&lab, "1");
    first.remove();
    lab.until("nothing is left of it", || lab.container_identities(3).is_empty());
    for kind in ["secret", "config"] {
        assert_eq!(lab.swarm(1, &[kind, "ls", "--quiet"]), "");
    }
}
