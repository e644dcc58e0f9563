//! Takes over a real Docker Swarm on bare hosts, and returns to it.
//!
//! The tests run on kernels without IPVS too, on which Docker Swarm has neither virtual IPs nor a routing mesh: services are
//! found by `dnsrr` and published with `mode: host`.

mod advice;
mod behaviour;
mod cluster_volumes;
mod full;
mod ids;

use serde_json::{Value, json};

use crate::lab::{Lab, image_tar, state};
use crate::registry::{self, RegistryBuilder};
use crate::ssh_hosts::{assert_refused, on_host};

const MIGRATE: &str = "swarm migrate ssh://root@host-1";
/// The image, which only a registry with a password has.
const PRIVATE_IMAGE: &str = "127.0.0.1:5000/private:1";
/// The start of the secret's value, which must not be on any disk.
const SECRET: &str = "correct-horse-battery";
/// Notes each start and each orderly stop in the volume.
const DATABASE: &str =
    "trap 'echo stopped >>/data/log; exit' TERM; echo started >>/data/log; sleep 9999 & wait";
/// Lists each running task with its node. The tasks of global services have the node's ID in their names.
const PLACEMENT: &str = "service ps --filter desired-state=running --format '{{.Name}} {{.Node}}' shop_db shop_shard shop_web \
    shop_agent | sort";

/// Starts bare hosts that form a Docker Swarm, of which the first are managers. `variables` are for `lab.sh`.
fn docker_swarm(hosts: usize, managers: usize, variables: &[(&str, &str)]) -> Option<Lab> {
    // Docker Swarm refuses engines with live-restore.
    let lab = Lab::bare_with(hosts, &[&[("LAB_DOCKERD", "")], variables].concat())?;
    lab.docker(1, &["swarm", "init", "--advertise-addr", "10.99.0.1"]);
    for host in 2..=hosts {
        let token = lab.docker(
            1,
            &["swarm", "join-token", "-q", if host <= managers { "manager" } else { "worker" }],
        );
        lab.docker(host, &["swarm", "join", "--token", &token, "10.99.0.1:2377"]);
    }
    lab.docker(1, &["node", "update", "--label-add", "zone=b", &format!("host-{hosts}")]);
    Some(lab)
}

/// Deploys the stack `shop` to Docker Swarm, and waits until its services have the given numbers of tasks.
fn deploy(lab: &Lab, file: &Value, replicas: &[&str]) {
    std::fs::write(state().join("shop.yml"), file.to_string()).unwrap();
    let secret =
        format!(r"printf '{SECRET}\0\377\n' >/run/key; printf 'hello\n$world\n' >/run/page");
    on_host(
        lab,
        1,
        &format!(
            "{secret}; docker stack deploy --with-registry-auth -c {}/shop.yml shop",
            state().display()
        ),
    );
    lab.until("Docker Swarm runs the stack", || {
        let listed = lab.docker(1, &["service", "ls", "--format", "{{.Name}} {{.Replicas}}"]);
        replicas.iter().all(|it| listed.contains(it))
    });
}

/// Opens a registry on each host, and deploys a stack with a service of each kind. The database runs on the last host, and the
/// first has a copy of its volume that is newer but not in use.
fn deploy_shop(lab: &Lab, hosts: usize) -> Vec<registry::Registry> {
    lab.laptop(&format!(
        "{}/scripts/lab/make-image.sh >{}",
        env!("CARGO_MANIFEST_DIR"),
        image_tar().display()
    ));
    let open = |host| {
        RegistryBuilder::default()
            .image("private", "amd64")
            .edition("other", "amd64", 2)
            .open(lab, host)
    };
    let registries = (1..=hosts).map(open).collect();
    let login = json!({"auths": {registry::ADDRESS: {"auth": registry::LOGIN}}});
    on_host(lab, 1, &format!("mkdir -p /root/.docker; echo '{login}' >/root/.docker/config.json"));
    let idle = |mut service: Value| {
        for (name, value) in
            [("image", PRIVATE_IMAGE), ("command", "httpd -f -h /www"), ("stop_signal", "KILL")]
        {
            service[name] = service.get(name).cloned().unwrap_or_else(|| value.into());
        }
        service
    };
    let file = json!({
        "version": "3.9",
        "services": {
            "db": idle(json!({
                "command": ["sh", "-c", DATABASE], "stop_signal": "TERM", "volumes": ["data:/data"], "secrets": ["key"],
                "networks": {"back": {"aliases": ["database"]}},
                "deploy": {"endpoint_mode": "dnsrr", "restart_policy": {"condition": "on-failure"}, "placement": {"constraints": ["node.labels.zone==b"]}},
            })),
            "web": idle(json!({"configs": [{"source": "page", "target": "/www/index.html"}], "networks": ["back", "default"], "ports": ["80"]})),
            "shard": idle(json!({"volumes": ["shard:/data"], "networks": ["back"], "deploy": {"replicas": 3}})),
            "agent": idle(json!({"volumes": ["own:/data"], "networks": ["back"], "deploy": {"mode": "global"}})),
            "once": idle(json!({
                "command": "sh -c 'echo ran >>/lab/runs'", "volumes": [format!("{}:/lab", state().display())], "networks": ["back"],
                "deploy": {"restart_policy": {"condition": "none"}},
            })),
        },
        "networks": {"back": {"internal": true, "attachable": true, "ipam": {"config": [{"subnet": "10.0.77.0/24"}]}}},
        "volumes": {"data": {}, "shard": {"name": "shard-{{.Task.Slot}}"}, "own": {"name": "own-{{.Node.ID}}-{{.Service.ID}}"}},
        "secrets": {"key": {"file": "/run/key"}},
        "configs": {"page": {"file": "/run/page"}},
    });
    deploy(
        lab,
        &file,
        &["shop_db 1/1", "shop_web 1/1", "shop_shard 3/3", &format!("shop_agent {hosts}/{hosts}")],
    );
    lab.until("the one-time service has run", || {
        lab.docker(1, &["service", "ps", "shop_once"]).contains("Complete")
    });
    lab.docker(
        1,
        &["service", "update", "-d", "--constraint-rm", "node.labels.zone==b", "shop_db"],
    );
    on_host(
        lab,
        1,
        "docker volume create shop_data; echo stale >/var/lib/docker/volumes/shop_data/_data/log",
    );
    registries
}

/// Checks that the database has always had its own volume, and that each of its tasks was stopped in order before the next began.
fn assert_database_ran_once_at_a_time(lab: &Lab, host: usize) {
    let log = || on_host(lab, host, "cat /var/lib/docker/volumes/shop_data/_data/log");
    lab.until("the database has started", || log().ends_with("started"));
    assert_eq!(log().replace("started\nstopped\n", ""), "started");
    assert_eq!(on_host(lab, 1, "cat /var/lib/docker/volumes/shop_data/_data/log"), "stale");
    assert_eq!(std::fs::read_to_string(state().join("runs")).unwrap(), "ran\n");
}

/// Returns the specs and the nodes of Docker Swarm, without the counter with which an undo restarts some services.
fn docker_state(lab: &Lab) -> String {
    let specs = "docker service inspect --format '{{json .Spec}}' $(docker service ls -q) | sed -E 's/.ForceUpdate.:[0-9]+//'";
    on_host(
        lab,
        1,
        &format!(
            "{specs}; docker node inspect --format '{{{{.ID}}}} {{{{json .Spec}}}}' $(docker node ls -q)"
        ),
    )
}

fn assert_secret_is_on_no_disk(lab: &Lab) {
    for host in [1, 2] {
        // The second text is the first in base 64.
        let places = format!(
            "/var/lib/swarm* /run/swarm-migration /var/lib/docker/containers {}/*/*.log",
            state().display()
        );
        assert_eq!(
            on_host(
                lab,
                host,
                &format!("grep -rls -e {SECRET} -e Y29ycmVjdC1ob3JzZS1iYXR0ZXJ5 {places}; :")
            ),
            ""
        );
    }
}

#[test]
fn docker_swarm_is_taken_over_and_comes_back() {
    let Some(lab) = docker_swarm(2, 1, &[]) else { return };
    let _registries = deploy_shop(&lab, 2);
    let (placement, before) =
        (on_host(&lab, 1, &format!("docker {PLACEMENT}")), docker_state(&lab));
    assert_refused(&lab, "swarm migrate ssh://root@host-2", &["host-2 is no working manager"]);
    let plan = lab.laptop(&format!("{MIGRATE} --dry-run"));
    assert!(
        plan.contains("service shop_db: 1 running on host-2, with the data in shop_data"),
        "{plan}"
    );
    on_host(&lab, 1, "! ls -d /usr/local/bin/swarm /var/lib/swarm-migration 2>/dev/null | grep .");
    let image = lab.docker(
        1,
        &[
            "service",
            "inspect",
            "--format",
            "{{.Spec.TaskTemplate.ContainerSpec.Image}}",
            "shop_web",
        ],
    );
    let (stored, app) = (ids::list(&lab), ids::stored_spec(&lab));

    lab.laptop(MIGRATE);
    ids::assert_kept(&lab, &stored, &app);
    assert_eq!(lab.laptop(&format!("swarm {PLACEMENT}")), placement);
    assert_database_ran_once_at_a_time(&lab, 2);
    assert!(
        image.contains("@sha256:") && lab.laptop("swarm service inspect shop_web").contains(&image)
    );
    assert_eq!(lab.laptop("swarm node inspect --format {{.Spec.Labels.zone}} host-2"), "b");
    assert_eq!(
        lab.laptop("swarm exec shop_db.1 cat /run/secrets/key | cksum"),
        on_host(&lab, 1, "cksum </run/key")
    );
    assert!(lab.laptop("swarm exec shop_web.1 nslookup -type=a database").contains("10.0.77."));
    lab.until("the port stays", || {
        lab.outside(&["curl", "-sm2", "10.99.0.2:30000"]).out == "hello\n$world"
    });
    assert_secret_is_on_no_disk(&lab);
    let plan = lab.laptop("swarm stack export shop >exported.yml; swarm stack plan -c exported.yml; ! grep -e x-spec -e horse exported.yml");
    assert_eq!(plan, "nothing to do");

    // Only the login of the service can pull an image that no node has.
    lab.laptop("swarm service update --image 127.0.0.1:5000/other:1 --update-monitor 1s shop_web");
    assert_refused(&lab, "swarm migrate --undo </dev/null", &["--yes"]);
    let undone = lab.laptop("swarm migrate --undo --yes");
    assert!(undone.contains("service shop_web was changed"), "{undone}");
    assert_eq!(
        (on_host(&lab, 1, &format!("docker {PLACEMENT}")), docker_state(&lab)),
        (placement, before)
    );
    assert_database_ran_once_at_a_time(&lab, 2);
    assert_refused(&lab, "swarm migrate --finish", &["there is no migration to finish or undo"]);
    assert_eq!(ids::list(&lab), stored);

    lab.laptop(MIGRATE);
    ids::assert_kept(&lab, &stored, &app);
}
