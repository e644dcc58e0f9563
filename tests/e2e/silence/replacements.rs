//! A host with a database and one of two replicas of its application loses the manager, and still reaches the other worker.

use std::thread::sleep;
use std::time::Duration;

use super::{AFTERMATH, CLIENT, create, swarm};
use crate::lab::Lab;

/// Responds to a request only if the database does.
const APPLICATION: &str = r#"mkdir -p /tmp/app/cgi-bin; cd /tmp/app
printf '#!/bin/sh\ntimeout 2 wget -qO/dev/null http://db/ || printf "Status: 503 No database\\r\\n"\nprintf "Content-Type: text/plain\\r\\n\\r\\nok"' >cgi-bin/db
chmod +x cgi-bin/db; exec httpd -f -p 80"#;
/// Longer than a silent node gets to return.
const ABSENCE: Duration = Duration::from_secs(13);

#[test]
fn no_request_fails_while_the_host_of_the_database_has_no_manager() {
    let lab = Lab::cluster(3, 1);
    swarm(&lab, "network create --internal back");
    swarm(&lab, "node update --availability pause host-1");
    let pinned = "--network back --update-monitor 1s --constraint node.hostname==host-2";
    lab.web(1, "db", 1, &pinned.split(' ').collect::<Vec<_>>());
    create(&lab, "--name web --network back --replicas 2", APPLICATION);
    let client = CLIENT.replace("http://web/", "http://web/cgi-bin/db");
    create(
        &lab,
        "--name client --network back --mode global --constraint node.role==worker",
        &client,
    );
    swarm(&lab, "node update --availability active host-1");

    lab.act(&["partition", "1", "2"]);
    lab.until("a replacement runs on the manager", || lab.containers(1, "web").len() == 1);
    sleep(ABSENCE);
    swarm(&lab, "service scale --detach web=3");
    lab.until("the new replica avoids the manager", || lab.containers(3, "web").len() == 2);
    sleep(AFTERMATH);
    swarm(&lab, "service update --detach --force web");
    lab.until("the status says why the update waits", || {
        let status = lab.try_swarm(1, &["status"]).out;
        status.split_whitespace().collect::<Vec<_>>().join(" ").contains("waits for node host-2")
    });
    sleep(AFTERMATH);

    for host in [2, 3] {
        let log = lab.docker(host, &["logs", &lab.containers(host, "client")[0].0]);
        assert!(log.contains("ok") && !log.contains("failed"), "host {host}: {log}");
    }
    lab.act(&["heal"]);
    lab.until("the update completes", || {
        swarm(&lab, "service inspect web").contains("update completed")
    });
}

#[test]
fn a_host_without_a_daemon_replies_to_a_task_that_it_had_given_up() {
    let lab = Lab::cluster(3, 1);
    lab.web(1, "db", 1, &["--update-monitor", "1s", "--constraint", "node.hostname==host-2"]);
    create(&lab, "--name client --constraint node.hostname==host-3", "exec sleep inf");
    let (client, _) = lab.containers(3, "client").remove(0);
    lab.act(&["isolate", "3"]);
    lab.until("the client's address is removed", || {
        lab.exec(2, &["nft", "list", "set", "inet", "swarm", "gone"]).out.contains("elements")
    });
    lab.act(&["pause", "2"]);
    lab.act(&["heal"]);
    lab.until("the client reaches the database", || {
        lab.try_docker(3, &["exec", &client, "timeout", "2", "wget", "-qO-", "http://db/"]).ok
    });
}

#[test]
fn the_last_working_replica_outlasts_a_scale_down_and_a_drain() {
    let lab = Lab::cluster(3, 1);
    let services =
        [("plain", ""), ("scaled", ""), ("budget", "--label swarm.disruption.min-available=1")];
    for (name, flags) in services {
        create(&lab, &format!("--detach --name {name} --replicas 3 {flags}"), "exec sleep inf");
    }
    let on_host = |host| services.map(|(name, _)| lab.containers(host, name));
    lab.until("each host has a replica of each", || {
        (1..=3).flat_map(on_host).all(|it| it.len() == 1)
    });
    let last = on_host(1);
    ["2", "3"].into_iter().for_each(|host| lab.act(&["isolate", host]));
    lab.until("two hosts are down", || lab.ready() == 1);

    swarm(&lab, "service scale --detach scaled=1");
    let drain = lab.try_swarm(1, &["node", "drain", "--timeout", "20s", "host-1"]);
    println!("{}\n{}", drain.out, drain.err);
    assert!(
        !drain.ok && services.iter().all(|(name, _)| drain.err.contains(name)),
        "{}",
        drain.err
    );
    assert!(drain.err.contains("cannot be stopped, because"), "{}", drain.err);
    assert_eq!(on_host(1), last);

    lab.act(&["heal"]);
    lab.until("the drain ends", || on_host(1).iter().all(Vec::is_empty));
    lab.until("the replicas run on the other hosts", || {
        services.map(|(name, _)| lab.all_containers(&[2, 3], name).len()) == [3, 1, 3]
    });
}
