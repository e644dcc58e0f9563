//! Installs a cluster from a laptop on hosts that have only sshd and an engine.

mod clouds;
mod full;

use crate::lab::{IMAGE, Lab, disk};

/// Prints the name, status and role of each node.
const LIST_NODES: &str = "swarm node ls --format '{{.Hostname}} {{.Status}} {{.ManagerStatus}}'";

/// Runs a command on the laptop that must fail, and checks that its error has all the given texts.
pub(crate) fn assert_refused(lab: &Lab, line: &str, texts: &[&str]) {
    let said = lab.try_laptop(line);
    let has_all = texts.iter().all(|text| said.err.contains(text));
    assert!(!said.ok && has_all, "{line}: {}\n{}", said.out, said.err);
}

/// Runs a shell command as root in a host; the command must succeed.
pub(crate) fn on_host(lab: &Lab, host: usize, line: &str) -> String {
    let said = lab.exec(host, &["sh", "-c", line]);
    assert!(said.ok, "host {host}: {line}: {}\n{}", said.out, said.err);
    said.out
}

/// Returns how often a host has accepted a login.
fn logins(host: usize) -> usize {
    std::fs::read_to_string(disk(host).join("dockerd.log"))
        .unwrap()
        .matches("Accepted publickey")
        .count()
}

/// Runs a task on every node, and checks that each gets a large file from all others.
fn assert_tasks_reach_each_other(lab: &Lab, hosts: &[usize], network: &str) {
    let make_image = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/lab/make-image.sh");
    lab.laptop(&format!("{make_image} | docker import - {IMAGE}; swarm image push {IMAGE} web"));
    let name = format!("on-{network}");
    lab.laptop(&format!(
        "swarm service create --name {name} --network {network} --mode global --stop-signal KILL swarm.invalid/web \
         sh -c 'head -c 1000000 /dev/zero >/www/large; exec httpd -f -p 80 -h /www'"
    ));
    let tasks = lab.addresses(hosts, &name);
    assert_eq!(tasks.len(), hosts.len(), "{tasks:?}");
    for &host in hosts {
        let (id, _) = lab.containers(host, &name).remove(0);
        for task in tasks.iter().chain([&name]) {
            let get = [
                "exec",
                &id,
                "timeout",
                "5",
                "wget",
                "-qO",
                "/dev/null",
                &format!("http://{task}/large"),
            ];
            lab.until(&format!("host {host} reaches {task}"), || lab.try_docker(host, &get).ok);
        }
    }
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
    assert_eq!([logins(1), logins(2)], [1, 1], "all commands share one connection to each host");
    // Each of these holds one of the ten sessions that `sshd` allows on a connection.
    let streams =
        "for _ in 1 2 3 4 5 6 7 8 9 10 11 12; do timeout 10 swarm events & done 2>&1; wait";
    let said = lab.laptop(streams);
    assert!(
        logins(1) > 1 && !said.contains("mux_client") && !said.contains("multiplexing"),
        "{said}"
    );
    on_host(&lab, 1, "systemctl stop sshd; pkill sshd");
    let format =
        "{{.Swarm.NodeAddr}} {{.Swarm.Cluster.Spec.Orchestration.TaskHistoryRetentionLimit}}";
    assert_eq!(lab.laptop(&format!("swarm info --format '{format}'")), "10.99.0.2 7");
}
