//! Failures of leaders, agents, hosts and engines.

use std::time::Duration;

use crate::data;
use crate::lab::{IMAGE, Lab, disk};

#[test]
fn a_manager_that_the_leader_cannot_reach_is_not_counted_until_it_votes() {
    let lab = Lab::cluster(2, 1);
    let closed = "table inet closed { chain in { type filter hook input priority 0; \
                  iifname eth0 tcp dport 2377 drop; }; }";
    assert!(lab.exec(2, &["nft", closed]).ok);
    lab.swarm(1, &["node", "promote", "host-2"]);
    let status = || lab.try_swarm(1, &["status"]).out;
    lab.until("there is an alarm", || status().contains("the manager host-2 has no vote"));
    let text = status();
    assert!(text.contains("1 of 2 reachable") && text.contains("does not reach it"), "{text}");
    assert!(lab.swarm(1, &["node", "ls"]).contains("Unreachable"));
    assert!(lab.exec(2, &["nft", "delete table inet closed"]).ok);
    lab.until("it votes", || status().contains("2 of 2 reachable, 2 needed"));
    lab.until("the alarm has ended", || !status().contains("has no vote"));
}

#[test]
fn leader_failure_does_not_disrupt_services() {
    let lab = Lab::cluster(4, 3);
    lab.web(1, "web", 4, &[]);
    let hosts = [1, 2, 3, 4];
    let before = lab.all_containers(&hosts, "web");
    let addresses = lab.addresses(&hosts, "web");
    lab.act(&["kill", "1", "daemon"]);
    // Name resolution continues on all hosts but host 1, whose agent was killed together with its
    // manager.
    for host in [2, 3, 4] {
        assert!(!lab.resolve(host, "web", "tasks.web").is_empty(), "host {host} still answers");
    }
    lab.until("another manager leads and writes", || {
        lab.try_swarm(2, &["service", "update", "--detach", "--label-add", "after=kill", "web"]).ok
    });
    lab.act(&["start", "1", "daemon"]);
    lab.until("the old leader is back", || lab.ready_by(2) == 4);
    lab.until("all run", || lab.replicas(2, "web") == "4/4");
    assert_eq!(lab.all_containers(&hosts, "web"), before, "no container was restarted");
    lab.until("the same addresses", || lab.resolve(4, "web", "tasks.web") == addresses);
}

#[test]
fn an_agent_dies_and_adopts_its_containers_again() {
    let lab = Lab::cluster(2, 1);
    lab.web(1, "web", 4, &[]);
    let before = lab.containers(2, "web");
    assert!(!before.is_empty());
    for _ in 0..3 {
        lab.act(&["kill", "2", "daemon"]);
        lab.act(&["start", "2", "daemon"]);
        lab.until("it is back", || lab.exec(2, &[crate::lab::program(), "info"]).ok);
    }
    lab.until("ready", || lab.ready() == 2 && lab.replicas(1, "web") == "4/4");
    assert_eq!(lab.containers(2, "web"), before, "same process ids, same start times");
}

#[test]
fn followed_logs_survive_an_agent_restart() {
    let lab = Lab::cluster(2, 1);
    let tick = "while true; do date +%s; sleep 1; done";
    lab.swarm(
        1,
        &["service", "create", "--name", "tick", "--mode", "global", IMAGE, "sh", "-c", tick],
    );
    let file = disk(1).join("followed");
    let follow = format!(
        "setsid {} service logs --follow tick >{} 2>&1 </dev/null &",
        crate::lab::program(),
        file.display()
    );
    assert!(lab.exec(1, &["sh", "-c", &follow]).ok);
    let of = |host: &str| -> Vec<String> {
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        text.lines().filter(|line| line.contains(host)).map(str::to_owned).collect()
    };
    lab.until("both tell", || of("@host-1").len() > 2 && of("@host-2").len() > 2);
    lab.act(&["kill", "2", "daemon"]);
    lab.act(&["start", "2", "daemon"]);
    let known = of("@host-2").len();
    lab.until("it goes on, here and there", || of("@host-2").len() > known + 5);
    for host in ["@host-1", "@host-2"] {
        let lines = of(host);
        let unique: std::collections::BTreeSet<_> = lines.iter().collect();
        assert_eq!(unique.len(), lines.len(), "nothing comes twice: {lines:?}");
    }
}

#[test]
fn tasks_of_an_unresponsive_host_are_replaced() {
    let lab = Lab::cluster(3, 1);
    lab.web(1, "web", 6, &[]);
    assert!(!lab.containers(3, "web").is_empty());
    let database = data::on_host(&lab, 3);
    lab.act(&["cut", "3"]);
    lab.until("its tasks run elsewhere", || {
        lab.replicas(1, "web") == "6/6" && lab.all_containers(&[1, 2], "web").len() == 6
    });
    let addresses = lab.addresses(&[1, 2], "web");
    lab.until("names forget it", || lab.resolve(1, "web", "tasks.web") == addresses);
    data::check_service_waits_for_lost_host(&lab, 3);
    let wanted =
        ["node", "ps", "--filter", "desired-state=running", "--format", "{{.Name}}", "host-3"];
    lab.until("its old tasks are to stop", || !lab.swarm(1, &wanted).contains("web"));
    lab.act(&["mend", "3"]);
    lab.until("it comes back, without its old tasks", || {
        lab.ready() == 3 && lab.containers(3, "web").is_empty()
    });
    assert_eq!(lab.containers(3, "db"), database, "the database went on");
    data::check_data_moves_only_on_request(&lab);
    check_graceful_shutdown_is_reported(&lab);
}

fn check_graceful_shutdown_is_reported(lab: &Lab) {
    lab.shut_down_daemon(3);
    let why = ["node", "inspect", "--format", "{{.Status.State}}: {{.Status.Message}}", "host-3"];
    lab.until("it is down", || lab.swarm(1, &why).starts_with("down"));
    // The status must not name silence or a missed return as the reason: the managers did not have
    // to wait for either.
    assert_eq!(lab.swarm(1, &why), "down: the node left the swarm, or its host went down");
}

#[test]
fn without_a_quorum_writes_fail_clearly_and_dns_keeps_working() {
    let lab = Lab::cluster(3, 3);
    lab.web(1, "web", 3, &[]);
    let addresses = lab.addresses(&[1, 2, 3], "web");
    lab.act(&["kill", "2", "daemon"]);
    lab.act(&["kill", "3", "daemon"]);
    lab.until("no leader", || {
        let said = lab.try_swarm(1, &["service", "ls"]);
        !said.ok && said.err.contains("does not have a leader")
    });
    assert_eq!(lab.resolve(1, "web", "tasks.web"), addresses);
    let label = ["service", "update", "--detach", "--label-add", "a=b", "web"];
    let said = lab.try_swarm(1, &label);
    assert!(!said.ok && said.err.contains("does not have a leader"), "{}", said.err);
    let asked = lab.curl(1, "/services", &["--include"]);
    assert!(asked.starts_with("HTTP/1.1 503") && asked.contains("have a leader"), "{asked}");
    // Stale reads are served, and the response is marked as stale.
    for (path, more) in [("/services?stale=true", ""), ("/services", "X-Swarm-Stale: 1")] {
        let asked = lab.curl(1, path, &["--include", "--header", more]);
        assert!(asked.starts_with("HTTP/1.1 200"), "{asked}");
        assert!(asked.contains("x-swarm-stale: true") && asked.contains("\"web\""), "{asked}");
    }
    lab.act(&["start", "2", "daemon"]);
    lab.until("a quorum again", || lab.replicas(1, "web") == "3/3");
}

#[test]
fn manager_rejoins_once_its_occupied_port_is_free() {
    let lab = Lab::cluster(1, 1);
    lab.act(&["kill", "1", "daemon"]);
    let listener = |port: u16| {
        lab.until("the port is free", || {
            !lab.exec(1, &["bash", "-c", &format!(": </dev/tcp/127.0.0.1/{port}")]).ok
        });
        let line = format!("busybox httpd -f -p {port} -h /tmp >/dev/null 2>&1 & echo $!");
        let pid = lab.exec(1, &["sh", "-c", &line]).out;
        lab.until("the stranger listens", || {
            lab.exec(1, &["bash", "-c", &format!(": </dev/tcp/127.0.0.1/{port}")]).ok
        });
        pid
    };
    // Other programs occupy the managers' port and the name server's port.
    let strangers = [listener(2377), listener(10053)];
    lab.act(&["start", "1", "daemon"]);
    lab.until("it says why it takes no part", || {
        lab.try_swarm(1, &["info"]).out.contains("cannot listen on 0.0.0.0:2377")
    });
    let stays = lab.try_swarm(1, &["leave"]).err;
    assert!(stays.contains("`swarm leave --force`"), "{stays}");
    assert!(lab.exec(1, &["kill", &strangers[0]]).ok);
    lab.until("it is a manager again", || lab.try_swarm(1, &["node", "ls"]).ok);
    let status = || lab.try_swarm(1, &["status"]).out;
    lab.until("it says why it takes no tasks", || status().contains("port 10053"));
    assert!(lab.exec(1, &["kill", &strangers[1]]).ok);
    lab.until("names are answered again", || !status().contains("port 10053"));
}

#[test]
fn node_recovers_without_a_restart_when_its_files_are_restored() {
    let lab = Lab::cluster(1, 1);
    let shell = |line: &str| assert!(lab.exec(1, &["sh", "-c", line]).ok, "{line}");
    lab.act(&["kill", "1", "daemon"]);
    shell("cd /var/lib/swarm && mv node.json kept && echo '{' >node.json");
    lab.act(&["start", "1", "daemon"]);
    lab.until("it says what is wrong", || lab.try_swarm(1, &["info"]).out.contains("node.json"));
    shell("cd /var/lib/swarm && mv kept node.json");
    lab.until("it is a manager again", || lab.try_swarm(1, &["node", "ls"]).ok);
}

#[test]
fn a_manager_is_promoted_demoted_and_removed() {
    let lab = Lab::cluster(3, 1);
    let managers = |by| {
        let status = lab.try_swarm(by, &["node", "ls", "--format", "{{.ManagerStatus}}"]).out;
        status.lines().filter(|line| *line == "Leader" || *line == "Reachable").count()
    };
    lab.swarm(1, &["node", "promote", "host-2", "host-3"]);
    lab.until("three managers", || managers(1) == 3 && managers(3) == 3);
    // A manager that was demoted before can be promoted and demoted again.
    lab.swarm(1, &["node", "demote", "host-3"]);
    lab.until("a worker again", || {
        let said = lab.try_swarm(3, &["service", "ls"]);
        managers(1) == 2 && said.err.contains("not a swarm manager")
    });
    lab.swarm(1, &["node", "promote", "host-3"]);
    lab.until("three managers again", || managers(1) == 3 && managers(3) == 3);
    // A demotion can be cancelled at any moment.
    for pause in [0, 50, 100, 200, 400] {
        lab.swarm(1, &["node", "demote", "host-3"]);
        std::thread::sleep(Duration::from_millis(pause));
        lab.swarm(1, &["node", "promote", "host-3"]);
        lab.until("a manager as before", || managers(1) == 3 && managers(3) == 3);
    }
    lab.swarm(3, &["node", "demote", "host-1"]);
    lab.until("two managers, one of them leads", || managers(2) == 2);
    lab.until("it has become a worker and may leave", || lab.try_swarm(1, &["leave"]).ok);
    lab.until("down", || lab.ready_by(2) == 2);
    lab.swarm(2, &["node", "rm", "host-1"]);
    assert_eq!(lab.swarm(2, &["node", "ls", "--quiet"]).lines().count(), 2);
    lab.web(2, "web", 2, &[]);
}
