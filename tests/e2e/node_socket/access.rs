//! What each mode of the mounted socket gives on a manager and on a worker, and what the audit log says of it.

use std::path::Path;

use serde_json::{Value, json};

use crate::lab::{IMAGE, Lab};

const SOCKET_MOUNT: &str = "/var/run/docker.sock:/tmp/docker.sock";

/// The mounts of the socket, where nginx-proxy has it, and of the machine's curl with its libraries.
fn mounts() -> Vec<String> {
    let system = ["/usr", "/lib", "/lib64"].into_iter().filter(|it| Path::new(it).exists());
    system.map(|it| format!("{it}:{it}:ro")).chain([SOCKET_MOUNT.to_owned()]).collect()
}

/// The command that makes a call such as `GET /info` or `POST /volumes/create {}`, and prints its status.
fn curl(call: &str) -> String {
    let words: Vec<_> = call.split(' ').collect();
    let body = words
        .get(2)
        .map(|it| format!("-H content-type:application/json -d '{it}'"))
        .unwrap_or_default();
    let options = "-so/dev/null -m60 -w '%{http_code} ' --unix-socket /tmp/docker.sock";
    format!("/usr/bin/curl {options} {body} -X {} 'http://docker{}';", words[0], words[1])
}

/// Makes calls from a service's container on a host, and returns their statuses.
fn statuses(lab: &Lab, host: usize, service: &str, calls: &[&str]) -> String {
    let (id, _) = lab.containers(host, service).remove(0);
    let script: String = calls.iter().map(|it| curl(it)).collect();
    lab.docker(host, &["exec", &id, "/bin/sh", "-c", &script]).trim().to_owned()
}

/// Deploys a global service for each mode, and returns the stack file.
fn deploy_modes(lab: &Lab) -> String {
    let mut stack = json!({"version": "3.8"});
    for mode in ["node", "engine", "viewer", "deployer", "operator"] {
        stack["services"][mode] = json!({
            "image": IMAGE, "command": ["/bin/sleep", "inf"], "stop_signal": "KILL", "volumes": mounts(),
            "deploy": {"mode": "global"},
        });
        if mode != "node" {
            stack["services"][mode]["x-swarm-api"] = mode.into();
        }
    }
    let file = crate::lab::state().join("modes.yml").to_str().unwrap().to_owned();
    std::fs::write(&file, stack.to_string()).unwrap();
    lab.swarm(1, &["stack", "deploy", "--resolve-image", "never", "-c", &file, "s"]);
    file
}

fn check_calls(lab: &Lab) {
    let calls = [
        "GET /containers/json",
        "GET /services",
        "POST /configs/create {}",
        "DELETE /nodes/absent",
        "GET /swarm/unlockkey",
        "GET /containers/db.1/archive?path=/etc/passwd",
        "GET /x/v1/nodes/host-2/engine/info",
    ];
    for (service, hosts, expected) in [
        ("s_node", &[1][..], "200 200 400 404 200 404 403"),
        ("s_node", &[2], "200 503 503 503 503 404 403"),
        ("s_engine", &[1, 2], "200 503 503 503 503 404 404"),
        ("s_viewer", &[1, 2], "403 200 403 403 403 403 403"),
        ("s_deployer", &[1, 2], "403 200 400 403 403 403 403"),
        ("s_operator", &[1, 2], "403 200 400 404 403 403 403"),
    ] {
        for host in hosts {
            assert_eq!(statuses(lab, *host, service, &calls), expected, "{service} on host {host}");
        }
    }
    let one_off = lab.swarm(
        1,
        &["run", "--like=s_viewer", "--", "/bin/sh", "-c", &(curl(calls[0]) + &curl(calls[1]))],
    );
    assert_eq!(one_off.trim(), "403 200");
}

fn check_audit_log(lab: &Lab, host: usize) {
    let name = format!("on-{host}");
    let is_recorded = |who: &str, what: &str| {
        let (format, expected) =
            ("--format={{.Action}} {{.What}} {{.Name}}", format!("{what} {name}"));
        lab.until(&format!("{who}: {expected}"), || {
            lab.swarm(1, &["audit", "--who", who, format]).contains(&expected)
        });
    };
    let config = format!("POST /configs/create {}", json!({"Name": name, "Data": "YQ=="}));
    assert_eq!(statuses(lab, host, "s_deployer", &[&config]), "201");
    is_recorded("service s_deployer", "create config");

    // A container that claims to be of a service.
    let mut options: Vec<_> = mounts().iter().map(|it| format!("--volume={it}")).collect();
    options
        .extend([format!("--name={name}"), "--label=com.docker.swarm.service.name=db".to_owned()]);
    let options: Vec<_> = options.iter().map(String::as_str).collect();
    let script = curl(&format!("POST /containers/{name}/update {{}}"));
    lab.stock(host, &[&["run"], &options[..], &[IMAGE, "/bin/sh", "-c", &script]].concat());
    is_recorded(&format!("container {name}"), "update container");
    assert_eq!(statuses(lab, host, "s_node", &[&format!("DELETE /containers/{name}")]), "204");
    is_recorded("service s_node", "remove container");
}

#[test]
fn each_mode_gives_what_the_manual_says_and_is_audited_by_name() {
    let lab = Lab::cluster(2, 1);
    lab.swarm(1, &["update", "--worker-reads"]);
    lab.web(1, "db", 1, &["--constraint=node.hostname==host-2"]);
    let file = deploy_modes(&lab);
    let tasks = lab.all_containers(&[1, 2], "s_viewer");
    deploy_modes(&lab);
    assert_eq!(lab.all_containers(&[1, 2], "s_viewer"), tasks);
    check_calls(&lab);
    check_audit_log(&lab, 1);
    check_audit_log(&lab, 2);

    assert!(lab.exec(1, &["ln", "-s", "/var/run/docker.sock", "/run/link"]).ok);
    let mount = "--mount=type=bind,src=/run/link,dst=/s";
    lab.web(
        1,
        "linked",
        1,
        &["-d", "--label=swarm.api=viewer", "--constraint=node.hostname==host-1", mount],
    );
    lab.until("a link to the socket is rejected", || {
        lab.swarm(1, &["service", "ps", "--no-trunc", "linked"])
            .contains("more than the service's API role")
    });

    lab.stock(1, &["stack", "deploy", "--resolve-image", "never", "-c", &file, "s"]);
    let shown: Value =
        serde_json::from_str(&lab.stock(1, &["service", "inspect", "s_viewer"])).unwrap();
    assert_eq!(
        shown[0]["Spec"]["Labels"]["swarm.api"], "viewer",
        "Docker's client ignores x-swarm-api"
    );
}
