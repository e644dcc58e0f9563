//! Removes services, networks and stacks, and creates them again at once.

use serde_json::json;

use crate::lab::{IMAGE, Lab, program, state};

#[test]
fn what_is_created_right_after_a_removal_starts_without_an_error() {
    let lab = Lab::cluster(2, 1);
    let stack = state().join("stack.json");
    let web = json!({
        "image": IMAGE, "command": "httpd -f -p 80", "stop_signal": "KILL", "ports": ["8080:80"],
        "deploy": {"mode": "global", "update_config": {"monitor": "100ms"}},
    });
    std::fs::write(&stack, json!({"services": {"web": web}}).to_string()).unwrap();
    let create = |flags: &str| {
        format!(
            "$0 service create --no-resolve-image --name app_web --mode global --update-monitor 100ms --stop-signal KILL \
             {flags} {IMAGE} httpd -f -p 80"
        )
    };
    let deploy = |name| {
        format!(
            "$0 stack deploy --detach=false --resolve-image never -c {} {name}",
            stack.display()
        )
    };
    // The service that a command creates, the command, and the one that removes it.
    let ways = [
        ("app_web", create("--network one"), "$0 service rm app_web"),
        ("app_web", create("--network one --network two -p 8080:80"), "$0 service rm app_web"),
        (
            "app_web",
            format!("$0 network create own; {}", create("--network own")),
            "$0 service rm app_web; $0 network rm own",
        ),
        ("app_web", deploy("app"), "$0 stack rm app"),
        ("other_web", deploy("other"), "$0 stack rm other"),
    ];
    let mut before = "$0 network create one; $0 network create --ipv6 two";
    for way in [0, 0, 0, 0, 1, 1, 1, 0, 1, 2, 2, 2, 3, 3, 3, 4, 3, 4, 2, 0] {
        let (service, create, remove) = &ways[way];
        let line = format!("{before}; {create}");
        let done = lab.exec(1, &["sh", "-ec", &line, program()]);
        let said = format!("{}\n{}", done.out, done.err);
        assert!(
            done.ok && !said.contains("not found") && !said.contains("overlaps"),
            "{line}: {said}"
        );
        let tasks =
            lab.swarm(1, &["service", "ps", "--format", "{{.DesiredState}}{{.Error}}", service]);
        assert_eq!(tasks, "Running\nRunning", "{line}");
        let (here, there) = (&lab.containers(1, service)[0].0, &lab.containers(2, service)[0].0);
        let addresses = lab.docker(
            2,
            &["inspect", "-f", "{{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}", there],
        );
        for address in addresses.split_whitespace() {
            lab.docker(1, &["exec", here, "ping", "-c", "1", "-W", "5", address]);
        }
        before = remove;
    }
    for host in [1, 2] {
        let log = lab.log(host);
        let complaints =
            Vec::from_iter(log.lines().filter(|it| it.contains("WARN") && it.contains("network")));
        assert!(complaints.is_empty(), "host {host}: {complaints:#?}");
    }
}
