//! Installs a cluster from a laptop on hosts that have only sshd and an engine.

mod full;

use crate::lab::Lab;

/// Prints the name, status and role of each node.
const LIST_NODES: &str = "swarm node ls --format '{{.Hostname}} {{.Status}} {{.ManagerStatus}}'";

/// Runs a command on the laptop that must fail, and checks that its error has all the given texts.
fn assert_refused(lab: &Lab, line: &str, texts: &[&str]) {
    let said = lab.try_laptop(line);
    let has_all = texts.iter().all(|text| said.err.contains(text));
    assert!(!said.ok && has_all, "{line}: {}\n{}", said.out, said.err);
}

/// Runs a shell command as root in a host; the command must succeed.
fn on_host(lab: &Lab, host: usize, line: &str) -> String {
    let said = lab.exec(host, &["sh", "-c", line]);
    assert!(said.ok, "host {host}: {line}: {}\n{}", said.out, said.err);
    said.out
}

#[test]
fn cluster_is_installed_over_ssh() {
    let Some(lab) = Lab::bare(2, "") else { return };
    lab.laptop("swarm init --task-history-limit 7 ssh://root@host-1");
    on_host(&lab, 2, "mv /etc/ssh/authorized_keys /root/keys; echo 'echo Welcome' >/root/.bashrc");
    let expected = ["2 problems", "host-2: the host refused the login", "localhost: ssh: connect"];
    assert_refused(&lab, "swarm node add ssh://root@host-2 ssh://localhost", &expected);
    on_host(&lab, 2, "mv /root/keys /etc/ssh/authorized_keys; ! test -e /usr/local/bin/swarm");

    lab.laptop("swarm node add --manager ssh://root@host-2");
    assert_eq!(lab.laptop(LIST_NODES), "host-1 Ready Leader\nhost-2 Ready Reachable");
    assert_eq!(on_host(&lab, 2, "systemctl is-enabled swarm"), "enabled");
    on_host(&lab, 1, "systemctl stop sshd");
    let format =
        "{{.Swarm.NodeAddr}} {{.Swarm.Cluster.Spec.Orchestration.TaskHistoryRetentionLimit}}";
    assert_eq!(lab.laptop(&format!("swarm info --format '{format}'")), "10.99.0.2 7");
}
