//! What works in Docker Swarm beside its services, and must work the same after a migration and after the way back.

use serde_json::json;

use super::{MIGRATE, docker_swarm};
use crate::lab::{Lab, image_tar, state, tool};
use crate::ssh_hosts::{assert_refused, on_host};

/// Needs longer to stop than the engine's default grace period.
const SLOW_DATABASE: &str = "trap 'echo stopping >>/data/log; sleep 12; echo clean >>/data/log; exit' TERM; httpd -p 5432 -h /www; sleep 9999 & wait";
const CLOSE_PORT: &str = "DOCKER-USER -p tcp -m conntrack --ctorigdstport 5432 -j DROP";

/// Returns the line with which the team's pipeline deploys.
fn deploy_command() -> String {
    format!("docker stack deploy --resolve-image never -c {}/ops.yml ops", state().display())
}

fn write_stack_file() {
    let service = |command: &str| {
        json!({
            "image": "busybox:latest", "command": ["sh", "-c", command], "stop_signal": "KILL", "networks": ["ov"],
            "volumes": [format!("{}:/lab", state().display())], "deploy": {"endpoint_mode": "dnsrr"},
        })
    };
    let mut services = json!({
        "slow": service(SLOW_DATABASE), "mq": service("exec httpd -f -p 80 -h /etc"),
        "daily": service("echo ran >>/lab/daily"), "nightly": service("echo ran >>/lab/nightly"),
    });
    for (pointer, value) in [
        ("slow/stop_signal", json!("TERM")),
        ("slow/stop_grace_period", json!("2m")),
        ("slow/volumes", json!(["data:/data"])),
        ("slow/ports", json!([{"target": 5432, "published": 5432, "mode": "host"}])),
        ("slow/deploy/placement/constraints", json!(["node.hostname==host-2"])),
        ("mq/hostname", json!("mq-{{.Task.Slot}}")),
        ("mq/deploy", json!({"replicas": 2})),
        ("daily/deploy/restart_policy/delay", json!("24h")),
        ("daily/deploy/labels", json!({"swarm.cronjob.enable": "true"})),
        (
            "nightly/deploy",
            json!({"mode": "global", "restart_policy": {"delay": "24h"}, "placement": {"constraints": ["node.role==manager", "node.hostname==host-1"]}}),
        ),
    ] {
        *pointer.split('/').fold(&mut services, |it, name| &mut it[name]) = value;
    }
    let file = json!({"version": "3.9", "services": services, "networks": {"ov": {"external": true}}, "volumes": {"data": {}}});
    std::fs::write(state().join("ops.yml"), file.to_string()).unwrap();
}

pub(super) fn load_busybox(lab: &Lab, hosts: usize) {
    lab.laptop(&format!(
        "{}/scripts/lab/make-image.sh >{}",
        env!("CARGO_MANIFEST_DIR"),
        image_tar().display()
    ));
    for host in 1..=hosts {
        lab.act(&["load", &host.to_string(), image_tar().to_str().unwrap(), "busybox:latest"]);
    }
}

/// Deploys the stack `ops`, starts standalone containers on the first two hosts, and prepares the hosts as a team would.
pub(super) fn deploy_ops(lab: &Lab, hosts: usize) {
    load_busybox(lab, hosts);
    write_stack_file();
    // Only root can follow the link to the latest engine's client.
    on_host(
        lab,
        1,
        "cp -L \"$(command -v docker)\" /usr/local/bin/client && mv /usr/local/bin/client /usr/local/bin/docker",
    );
    on_host(
        lab,
        1,
        "useradd -m -G docker ci; docker network create -d overlay --attachable --subnet 10.0.9.0/24 ov",
    );
    on_host(lab, 1, &format!("runuser -u ci -- sh -c '{}'", deploy_command()));
    for host in [1, 2] {
        let run = "docker run --network ov --stop-signal KILL";
        on_host(lab, host, &format!(
            "iptables -I {CLOSE_PORT} && {run} --name off-{host} busybox true &&
            {run} -d --name static-{host} --ip 10.0.9.20{host} busybox sleep 9999 &&
            {run} -d --name proxy-{host} --network-alias edge-{host} -p 8081:80 busybox httpd -f -p 80 -h /etc &&
            docker run -d --name exporter --network host --stop-signal KILL busybox httpd -f -p 9100 -h /etc"
        ));
    }
    lab.until("the periodic services have run", || {
        lab.docker(1, &["stack", "ps", "--format", "{{.CurrentState}}", "ops"])
            .matches("Ready")
            .count()
            == 2
    });
}

/// Checks all that [`deploy_ops`] has set up, after the database was stopped `stops` times.
pub(super) fn assert_ops_work(lab: &Lab, stops: usize) {
    let services = "docker service ls --filter name=ops_ --format '{{.Name}} {{.Replicas}}' | grep -v ly | sort | xargs";
    lab.until("the pipeline sees its services", || {
        on_host(lab, 1, &format!("runuser -u ci -- sh -c \"{services}\""))
            == "ops_mq 2/2 ops_slow 1/1"
    });
    assert_eq!(
        lab.laptop(&format!("export DOCKER_HOST=ssh://root@host-1; {services}")),
        "ops_mq 2/2 ops_slow 1/1"
    );
    let log = on_host(lab, 2, "cat /var/lib/docker/volumes/ops_data/_data/log 2>/dev/null; :");
    assert_eq!(log, "stopping\nclean\n".repeat(stops).trim_end());
    for name in ["daily", "nightly"] {
        assert_eq!(std::fs::read_to_string(state().join(name)).unwrap(), "ran\n", "{name}");
    }
    assert!(!lab.outside(&["curl", "-sm1", "10.99.0.2:5432"]).ok);
    for host in [1, 2] {
        assert!(
            lab.outside(&["curl", "-sfm3", &format!("10.99.0.{host}:8081/hostname")]).ok,
            "{host}"
        );
        let get = |from: &str, address: &str| {
            let fetched = lab.try_docker(
                host,
                &["exec", from, "timeout", "2", "wget", "-qO-", &format!("{address}/hostname")],
            );
            fetched.ok.then_some(fetched.out)
        };
        let (client, other) = (format!("static-{host}"), 3 - host);
        lab.until("host names resolve", || {
            ["mq-1", "mq-2"].iter().all(|it| get(&client, it).as_deref() == Some(it))
        });
        lab.until("aliases resolve", || get(&client, &format!("edge-{other}")).is_some());
        assert!(get(&client, &format!("10.99.0.{host}:9100")).is_some(), "{host}");
        assert!(
            lab.docker(host, &["exec", &client, "ip", "address"])
                .contains(&format!("10.0.9.20{host}/"))
        );
        assert_eq!(lab.docker(host, &["ps", "-q", "--filter", "name=off"]), "");
        on_host(lab, host, &format!("docker start -a off-{host}"));
    }
}

/// Deploys the unchanged file as the team's pipeline does, and checks that no container changes.
pub(super) fn redeploy_ops(lab: &Lab) {
    let containers = || [1, 2].map(|host| lab.docker(host, &["ps", "-q"]));
    let before = containers();
    let said = on_host(lab, 1, &format!("runuser -u ci -- sh -c '{}' 2>&1", deploy_command()));
    assert!(said.contains("Updating service ops_mq") && !said.contains("cronjob"), "{said}");
    assert_eq!(
        lab.laptop(&format!(
            "swarm stack plan --resolve-image never -c {}/ops.yml ops",
            state().display()
        )),
        "nothing to do"
    );
    assert_eq!(containers(), before);
}

fn virtual_ip(lab: &Lab) -> String {
    on_host(
        lab,
        1,
        "docker service inspect --format '{{range .Endpoint.VirtualIPs}}{{.Addr}}{{end}}' ops_mq",
    )
}

#[test]
fn hosts_containers_and_pipelines_work_as_before() {
    let variants = if tool("dockerd").is_some() { "2:latest-engine" } else { "" };
    let Some(lab) = docker_swarm(2, 1, &[("LAB_BARE", variants)]) else { return };
    deploy_ops(&lab, 2);
    assert_ops_work(&lab, 0);
    let rule = "DOCKER-USER -i docker_gwbridge -d 192.0.2.1 -j DROP";
    on_host(&lab, 2, &format!("iptables -I {rule}"));
    assert_refused(&lab, MIGRATE, &["host-2: the firewall rule", "would no longer match tasks"]);
    on_host(&lab, 2, &format!("iptables -I {}", rule.replace("docker_gwbridge", "ov+")));
    let started = || lab.docker(2, &["inspect", "--format", "{{.State.StartedAt}}", "proxy-2"]);
    let before = (virtual_ip(&lab), started());

    let said = lab.laptop("swarm migrate --yes ssh://root@host-1 2>&1");
    assert!(
        said.contains("as before (published ports: 2, names: 12)") && !said.contains("cronjob"),
        "{said}"
    );
    assert_eq!((virtual_ip(&lab), started()), before);
    assert_ops_work(&lab, 1);
    redeploy_ops(&lab);
    let reaches_host = || {
        lab.try_docker(
            2,
            &["exec", "static-2", "timeout", "1", "wget", "-qO-", "10.99.0.2:9100/hostname"],
        )
        .ok
    };
    // The host's own firewall still decides.
    on_host(&lab, 2, "iptables -A INPUT -p tcp --dport 9100 -j DROP");
    lab.until("the host's firewall applies", || !reaches_host());
    on_host(&lab, 2, "iptables -D INPUT -p tcp --dport 9100 -j DROP");
    assert!(reaches_host());
    lab.laptop(
        "swarm network test ops_slow 169.254.169.254:80 && swarm network test ops_slow hosts:9100",
    );
    lab.laptop("swarm update --guard-hosts --guard-own-host");
    lab.until("the stricter setting applies", || !reaches_host());
    let said = lab.try_laptop("swarm network test ops_slow hosts:9100 2>&1");
    assert!(!said.ok && said.out.contains("only by a rule"), "{}", said.out);

    lab.laptop("swarm user add --program ann && swarm network deny ops_mq --to outside");
    on_host(&lab, 2, "docker network create --subnet 10.0.0.0/24 squatter");
    assert_refused(
        &lab,
        "swarm migrate --undo --yes",
        &["host-2: the network squatter has taken the subnet of ingress"],
    );
    on_host(&lab, 2, "docker network rm squatter");
    lab.docker(
        2,
        &[
            "create",
            "--name",
            "copy",
            "--label",
            "com.docker.swarm.task.id=0123456789",
            "busybox",
            "true",
        ],
    );
    let said = lab.laptop("swarm migrate --undo --yes");
    lab.docker(2, &["inspect", "copy"]);
    for change in
        ["account ann", "network rule `deny ops_mq --to outside`", "cluster setting GuardHosts"]
    {
        assert!(said.contains(change), "{said}");
    }
    assert_ops_work(&lab, 2);
    assert_eq!(
        on_host(&lab, 1, "runuser -u ci -- sh -c 'docker context ls -q'; docker context ls -q"),
        "default\ndefault"
    );
    let resolvers = lab.docker(2, &["exec", "proxy-2", "grep", "^nameserver", "/etc/resolv.conf"]);
    assert_eq!(resolvers, "nameserver 127.0.0.11");
}
