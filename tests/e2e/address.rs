//! A host's address disappears, returns, or changes.

use std::thread::sleep;
use std::time::Duration;

use crate::lab::Lab;

/// Runs `ip` with arguments inside a host.
fn ip(lab: &Lab, host: usize, line: &str) {
    let words: Vec<&str> = ["ip"].into_iter().chain(line.split(' ')).collect();
    let said = lab.exec(host, &words);
    assert!(said.ok, "ip {line}: {}", said.err);
}

#[test]
fn single_host_keeps_its_containers_when_it_loses_its_address() {
    let lab = Lab::cluster(1, 1);
    lab.web(1, "web", 2, &[]);
    let before = lab.container_identities(1);
    assert_eq!(before.len(), 2);
    ip(&lab, 1, "address del 10.99.0.1/24 dev eth0");
    // This is long enough: managers mark an unresponsive host as down after 2.2 s, and replace its tasks at once.
    sleep(Duration::from_secs(6));
    assert_eq!(lab.container_identities(1), before, "nothing was touched");
    assert_eq!(lab.replicas(1, "web"), "2/2");
    ip(&lab, 1, "address add 10.99.0.1/24 dev eth0");
    lab.until("the node is well", || {
        lab.swarm(1, &["node", "ls", "--format", "{{.Status}}"]) == "Ready"
    });
    assert_eq!(lab.container_identities(1), before);
}

/// Whether the output of a command on host 1 contains some words.
fn output_contains(lab: &Lab, line: &[&str], words: &str) -> bool {
    lab.try_swarm(1, line).out.contains(words)
}

#[test]
fn single_manager_survives_an_address_change() {
    let lab = Lab::cluster(1, 1);
    lab.web(1, "web", 2, &[]);
    let before = lab.container_identities(1);
    ip(&lab, 1, "address del 10.99.0.1/24 dev eth0");
    ip(&lab, 1, "address add 10.99.0.101/24 dev eth0");
    lab.until("new nodes are told where to go", || {
        output_contains(&lab, &["join-token", "worker"], "10.99.0.101:2377")
    });
    lab.until("the node has it", || {
        output_contains(&lab, &["node", "inspect", "self"], "\"Addr\": \"10.99.0.101\"")
            && output_contains(&lab, &["node", "inspect", "self"], "\"Addr\": \"10.99.0.101:2377\"")
            && lab.ready() == 1
    });
    assert_eq!(lab.container_identities(1), before, "no container was touched");
    // A restarted daemon keeps the new address, and the other nodes find it.
    lab.act(&["kill", "1", "daemon"]);
    lab.act(&["start", "1", "daemon"]);
    lab.until("it is back", || lab.ready() == 1);
    assert_eq!(lab.container_identities(1), before);
}

#[test]
fn managers_reconnect_when_one_address_changes_and_need_recover_when_all_do() {
    let lab = Lab::cluster(3, 3);
    lab.web(1, "web", 3, &[]);
    let before = lab.container_identities(3);
    let move_to = |host: usize, from: &str, to: &str| {
        ip(&lab, host, &format!("address del {from}/24 dev eth0"));
        ip(&lab, host, &format!("address add {to}/24 dev eth0"));
    };
    let managers = |by: usize| {
        let format = "{{.ManagerStatus.Addr}} {{.ManagerStatus.Reachability}}";
        let hosts = ["node", "inspect", "--format", format, "host-1", "host-2", "host-3"];
        lab.try_swarm(by, &hosts).out
    };
    let is_at = |by: usize, host: usize, addr: &str| {
        managers(by).lines().nth(host - 1) == Some(format!("{addr}:2377 reachable").as_str())
    };
    move_to(3, "10.99.0.3", "10.99.0.103");
    lab.until("the group knows", || is_at(1, 3, "10.99.0.103") && is_at(3, 3, "10.99.0.103"));
    lab.until("tasks reach each other", || {
        let addresses = lab.addresses(&[1, 2, 3], "web");
        let (from, _) = lab.containers(3, "web").remove(0);
        addresses.len() == 3
            && addresses.iter().all(|addr| {
                let url = format!("http://{addr}/");
                lab.try_docker(3, &["exec", &from, "timeout", "3", "wget", "-q", "-O", "-", &url])
                    .ok
            })
    });
    assert_eq!(lab.container_identities(3), before, "no container was touched");

    // After this, no host is at the address that the others know.
    move_to(1, "10.99.0.1", "10.99.0.101");
    move_to(2, "10.99.0.2", "10.99.0.102");
    move_to(3, "10.99.0.103", "10.99.0.203");
    let way = "run `swarm recover --manager ADDRESS` here";
    lab.until("the way out is told first", || {
        let said = lab.try_swarm(1, &["status"]).out;
        let first_remedy = said.lines().skip_while(|line| !line.contains("what to do:")).nth(1);
        first_remedy.is_some_and(|it| it.contains(way))
    });
    lab.swarm(1, &["recover", "--manager", "10.99.0.102", "--manager", "10.99.0.203"]);
    lab.until("all know where all are", || {
        (1..=3).all(|by| {
            is_at(by, 1, "10.99.0.101")
                && is_at(by, 2, "10.99.0.102")
                && is_at(by, 3, "10.99.0.203")
        })
    });
    lab.until("all run", || lab.replicas(1, "web") == "3/3" && lab.ready() == 3);
}

#[test]
fn the_cluster_has_an_advertised_address_when_the_command_ends() {
    let lab = Lab::cluster(2, 1);
    for host in [2, 1] {
        ip(&lab, host, &format!("address add 10.99.0.10{host}/24 dev eth0"));
        let (first, second) = (format!("10.99.0.{host}"), format!("10.99.0.10{host}"));
        for address in [&second, &first, &second, &second, &first] {
            lab.swarm(host, &["node", "advertise", address]);
            let name = format!("host-{host}");
            let recorded =
                lab.swarm(1, &["node", "inspect", "--format", "{{.Status.Addr}}", &name]);
            assert_eq!(&recorded, address);
        }
    }
    lab.act(&["kill", "1", "daemon"]);
    let unrecorded = lab.try_swarm(2, &["node", "advertise", "10.99.0.102"]);
    assert!(unrecorded.ok && unrecorded.err.contains("reaches no leader"), "{unrecorded:?}");
}

#[test]
fn no_node_is_marked_down_while_the_leader_has_no_address() {
    let lab = Lab::cluster(3, 1);
    lab.web(1, "web", 6, &[]);
    let before = lab.container_identities(3);
    lab.swarm(1, &["node", "promote", "host-2"]);
    let is_led = |addr: &str| {
        let format = "{{.ManagerStatus.Addr}} {{.ManagerStatus.Leader}}";
        let said = lab.try_swarm(2, &["node", "inspect", "--format", format, "host-1"]);
        said.out == format!("{addr}:2377 true")
    };
    lab.until("the other manager votes", || {
        let status = lab.swarm(1, &["node", "ls", "--format", "{{.ManagerStatus}}"]);
        status.lines().any(|line| line == "Reachable")
    });
    // Longer than the heartbeat timeout.
    let away = Duration::from_secs(3);
    // Longer than the grace period before a recovered leader marks nodes as down.
    let judged = Duration::from_secs(4);
    ip(&lab, 1, "address del 10.99.0.1/24 dev eth0");
    sleep(away);
    ip(&lab, 1, "address add 10.99.0.101/24 dev eth0");
    lab.until("the other manager finds the leader", || is_led("10.99.0.101"));
    sleep(judged);
    assert_eq!(
        (lab.container_identities(3), lab.ready()),
        (before.clone(), 3),
        "no container was touched"
    );

    // A single manager, which needs no quorum, applies the same grace period.
    lab.swarm(1, &["node", "demote", "host-2"]);
    lab.until("one manager is left", || {
        lab.try_swarm(1, &["node", "ls", "--filter", "role=manager", "-q"]).out.lines().count() == 1
    });
    ip(&lab, 1, "address del 10.99.0.101/24 dev eth0");
    sleep(away);
    ip(&lab, 1, "address add 10.99.0.101/24 dev eth0");
    sleep(judged);
    assert_eq!(
        (lab.container_identities(3), lab.ready()),
        (before.clone(), 3),
        "no container was touched"
    );

    // No node can pass the manager's new address on to the others.
    ip(&lab, 1, "address del 10.99.0.101/24 dev eth0");
    ip(&lab, 1, "address add 10.99.0.102/24 dev eth0");
    lab.until("the way out is told", || {
        let said = lab.try_swarm(1, &["status"]).out;
        said.matches("run `swarm recover --manager ADDRESS` on it").count() == 2
    });
    for host in [2, 3] {
        lab.swarm(host, &["recover", "--manager", "10.99.0.102"]);
    }
    lab.until("all are back", || lab.ready() == 3);
    assert_eq!(lab.container_identities(3), before, "no container was touched");
}
