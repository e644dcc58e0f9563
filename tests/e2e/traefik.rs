//! Traefik in its usual setup: a service that mounts the engine's socket, and forwards clients to other services' tasks (swarm
//! provider) and to standalone containers (Docker provider). Also the suites in `tests/proxy`, by which the built-in proxy must do
//! at least as well.

use std::collections::BTreeSet;

use crate::lab::{CommandOutput, IMAGE, Lab, script, tool};

fn run_proxy_suite(suite: &str, needed_tool: &str) {
    let Some(_) = tool(needed_tool) else { return };
    let _lab = Lab::cluster(1, 1);
    let CommandOutput { ok, out, err } =
        script("stages/proxy.sh").arg(suite).output().unwrap().into();
    assert!(ok, "{out}\n{err}");
}

#[test]
fn headers_differ_from_traefiks_only_as_documented() {
    run_proxy_suite("headers", "traefik");
}

#[test]
fn early_responses_reach_every_client() {
    run_proxy_suite("uploads", "gunicorn");
}

#[test]
fn traefik_routes_requests_to_every_task() {
    let Some(traefik) = tool("traefik") else { return };
    let lab = Lab::cluster(2, 1);
    lab.swarm(1, &["network", "create", "--attachable", "front"]);
    let labels = [
        "traefik.enable=true",
        "traefik.http.routers.web.rule=Host(`web.test`)",
        "traefik.http.services.web.loadbalancer.server.port=80",
    ];
    let labels = labels.iter().flat_map(|label| ["--label", label]);
    lab.web(1, "web", 3, &[&["--network", "front"], &labels.collect::<Vec<_>>()[..]].concat());
    let program = format!("type=bind,source={traefik},target=/traefik,readonly");
    let api = "type=bind,source=/var/run/docker.sock,target=/var/run/docker.sock,readonly";
    let service = ["service", "create", "--name", "traefik", "--network", "front"];
    let place = ["--publish", "80:80", "--constraint", "node.role==manager"];
    let mounts = ["--mount", &program, "--mount", api, IMAGE, "/traefik"];
    let settings = [
        "--providers.docker.network=front",
        "--providers.docker.exposedByDefault=false",
        "--providers.swarm.network=front",
        "--providers.swarm.exposedByDefault=false",
        "--providers.swarm.refreshSeconds=1",
        "--entryPoints.web.address=:80",
    ];
    lab.swarm(1, &[&service[..], &place, &mounts, &settings].concat());

    let ask = |name: &str| {
        let host = format!("Host: {name}");
        lab.outside(&["curl", "-s", "-m", "3", "-H", &host, "http://10.99.0.2/"]).out
    };
    let answering = || (0..6).map(|_| ask("web.test")).collect::<BTreeSet<_>>();
    let tasks = || {
        let containers = lab.all_containers(&[1, 2], "web");
        containers.iter().map(|(id, _)| id[..12].to_owned()).collect::<BTreeSet<_>>()
    };
    lab.until("all tasks are asked", || tasks().len() == 3 && answering() == tasks());
    assert!(ask("other.test").contains("404"));

    // Traefik must choose the address in its own network, among several.
    let page = ["sh", "-c", "echo alone >/www/index.html; exec httpd -f -p 80 -h /www"];
    let run = [
        "run",
        "--detach",
        "--name=alone",
        "--network=front",
        "--expose=80",
        "--label=traefik.enable=true",
    ];
    let rule = "--label=traefik.http.routers.alone.rule=Host(`alone.test`)";
    lab.stock(1, &[&run[..], &[rule, IMAGE], &page].concat());
    for other in ["a", "z"] {
        lab.stock(1, &["network", "create", "--driver=bridge", other]);
        lab.stock(1, &["network", "connect", other, "alone"]);
    }
    for _ in 0..3 {
        lab.stock(1, &["restart", "-t", "0", "alone"]);
        lab.until("the container is asked", || ask("alone.test") == "alone");
    }
    let proxy = lab.containers(1, "traefik");
    lab.act(&["kill", "1", "daemon"]);
    lab.act(&["start", "1", "daemon"]);
    lab.until("the node is back", || lab.ready() == 2);
    lab.stock(1, &["rm", "--force", "alone"]);
    lab.until("its route is gone", || ask("alone.test").contains("404"));
    assert_eq!(lab.containers(1, "traefik"), proxy);

    lab.swarm(1, &["service", "scale", "web=1"]);
    lab.until("only what is left is asked", || tasks().len() == 1 && answering() == tasks());
    lab.swarm(1, &["service", "rm", "traefik"]);
    lab.until("the labels work without it", || answering() == tasks());
}
