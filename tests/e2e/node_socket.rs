//! A mount of the engine's socket, as control panels and proxies use it.

mod access;

use std::path::Path;

use serde_json::{Value, json};

use crate::lab::{IMAGE, Lab, socket, tool};

/// Runs `panel.cjs` in the panel's task on a host.
fn panel(lab: &Lab, host: usize, action: &str) -> Value {
    let (id, _) = lab.containers(host, "s_panel").remove(0);
    let line = ["exec", &id, "timeout", "60", "/usr/bin/node", "/panel/panel.cjs", action];
    serde_json::from_str(&lab.docker(host, &line)).unwrap()
}

fn deploy_panel(lab: &Lab, modules: &str) {
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/node_socket");
    let mut volumes = vec!["/var/run/docker.sock:/var/run/docker.sock".to_owned()];
    volumes.extend([
        format!("{}:/panel:ro", program.display()),
        format!("{modules}:/node_modules:ro"),
    ]);
    // The machine's Node.js, with its libraries.
    let system = ["/usr", "/lib", "/lib64"].into_iter().filter(|it| Path::new(it).exists());
    volumes.extend(system.map(|it| format!("{it}:{it}:ro")));
    let service = json!({
        "image": IMAGE, "command": ["/bin/sleep", "inf"], "stop_signal": "KILL", "volumes": volumes,
        "networks": ["panel"], "deploy": {"mode": "global"},
    });
    let stack = json!({"version": "3.8", "services": {"panel": service}, "networks": {"panel": {"external": true}}});
    let file = crate::lab::state().join("panel.yml");
    std::fs::write(&file, stack.to_string()).unwrap();
    lab.stock(
        1,
        &["stack", "deploy", "--resolve-image", "never", "-c", file.to_str().unwrap(), "s"],
    );
    lab.until("the panel runs", || lab.replicas(1, "s_panel") == "2/2");
}

#[test]
fn dockerode_finds_the_cluster_and_the_engine_at_the_mounted_socket() {
    let Some(modules) = tool("node-modules") else { return };
    let lab = Lab::cluster(2, 1);
    lab.swarm(1, &["network", "create", "--attachable", "panel"]);
    deploy_panel(&lab, &modules);
    let tasks = lab.all_containers(&[1, 2], "s_panel");
    let expected = |host: usize| {
        let node =
            lab.swarm(1, &["node", "inspect", "--format", "{{.ID}}", &format!("host-{host}")]);
        json!({
            "node": node, "isManager": host == 1, "service": "s_panel", "networks": ["panel swarm"],
            "hasImages": true, "hasVolumeList": true, "nodes": if host == 1 { 2 } else { 503 },
        })
    };
    for host in [1, 2] {
        assert_eq!(panel(&lab, host, "node"), expected(host));
    }
    let deployed = json!({
        "word": "opened", "hasLogs": true, "hasStats": true, "helperStatus": 0, "events": ["container", "service"],
    });
    assert_eq!(panel(&lab, 1, "deploy"), deployed);

    deploy_panel(&lab, &modules);
    for what in ["daemon", "dockerd"] {
        for host in [1, 2] {
            lab.act(&["kill", &host.to_string(), what]);
            lab.act(&["start", &host.to_string(), what]);
        }
        lab.until("the nodes are back", || lab.ready() == 2);
        for host in [1, 2] {
            lab.until("the engine is back", || lab.try_docker(host, &["ps"]).ok);
            assert_eq!(panel(&lab, host, "node"), expected(host), "after a restart of {what}");
        }
    }
    assert_eq!(lab.all_containers(&[1, 2], "s_panel"), tasks);
}

#[test]
fn each_kind_of_socket_mount_survives_restarts() {
    let lab = Lab::cluster(1, 1);
    let mount = |source: &str| format!("--mount=type=bind,src={source},dst=/d.sock");
    lab.web(1, "node", 1, &[&mount("/var/run/docker.sock")]);
    lab.web(1, "daemon", 1, &[&mount(socket(1).to_str().unwrap())]);
    lab.web(1, "engine", 1, &[&mount("/var/run/docker.sock"), "--label=swarm.api=engine"]);
    let get = |service: &str, path: &str| {
        let Some((_, process)) = lab.containers(1, service).pop() else { return String::new() };
        let socket = format!("/proc/{}/root/d.sock", process.split(' ').next().unwrap());
        let status = ["curl", "-so/dev/null", "-m5", "-w%{http_code}", "--unix-socket", &socket];
        lab.exec(1, &[&status[..], &[&format!("http://docker{path}")]].concat()).out
    };
    let check = || {
        for (service, of_cluster) in [("node", "200"), ("daemon", "200"), ("engine", "503")] {
            lab.until(&format!("{service} has its socket"), || {
                get(service, "/containers/json") == "200" && get(service, "/services") == of_cluster
            });
        }
    };
    let tasks = lab.container_identities(1);
    check();
    let relay =
        "kill -9 $(grep -laP '\\x00relay\\x00.*node.sock' /proc/[0-9]*/cmdline | cut -d/ -f3)";
    assert!(lab.exec(1, &["sh", "-c", relay]).ok);
    check();
    for what in ["daemon", "dockerd", "daemon"] {
        lab.act(&["kill", "1", what]);
        lab.act(&["start", "1", what]);
        check();
    }
    assert_eq!(lab.container_identities(1), tasks);

    // The setting of a cluster applies to new tasks.
    lab.swarm(1, &["update", "--socket-mounts", "engine"]);
    assert_eq!(get("node", "/services"), "200");
    lab.swarm(1, &["service", "update", "--force", "--stop-signal=KILL", "node"]);
    assert_eq!(get("node", "/services"), "503");
}
