//! User-defined networks, virtual IPs of services, and published ports on every node, on three hosts.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use swarm_client::Client;
use swarm_client::address::Address;

use crate::ipv6;
use crate::lab::{IMAGE, Lab, socket, state};
use crate::nat;
use crate::network_policy;

/// A shell script whose page on port 80 names the server and the client's address.
const PAGE: &str = "mkdir -p /www/cgi-bin && cd /www/cgi-bin && \
                    printf '#!/bin/sh\\necho; echo \"$(hostname) saw $REMOTE_ADDR\"\\n' > who && \
                    chmod +x who && trap 'sleep 1; exit' TERM; httpd -f -p 80 -h /www & wait";

/// Creates a service that runs [`PAGE`].
pub(crate) fn serve(lab: &Lab, name: &str, more: &[&str]) {
    let line = [&["service", "create", "--name", name][..], more, &[IMAGE, "sh", "-c", PAGE]];
    lab.swarm(1, &line.concat());
}

/// Returns the distinct responses that clients outside the cluster get from an address.
pub(crate) fn external_responses(lab: &Lab, address: &str) -> BTreeSet<String> {
    let url = format!("http://{address}/cgi-bin/who");
    let line = ["busybox", "timeout", "5", "wget", "-q", "-O", "-", &url];
    (0..6).map(|_| lab.outside(&line)).map(|said| format!("{}{}", said.out, said.err)).collect()
}

/// Returns the response that a service's task on a host gets from an address.
pub(crate) fn fetch_from_task(
    lab: &Lab,
    host: usize,
    service: &str,
    address: &str,
) -> Option<String> {
    let (id, _) = lab.containers(host, service).into_iter().next()?;
    let url = format!("http://{address}/cgi-bin/who");
    let line = ["exec", &id, "timeout", "3", "wget", "-q", "-O", "-", &url];
    let said = lab.try_docker(host, &line);
    said.ok.then_some(said.out)
}

/// Three hosts with a second address each, of which the first is a manager.
pub(crate) fn cluster(with: &[(&str, &str)]) -> Lab {
    let lab = Lab::hosts_with(3, with);
    for host in 1..=3 {
        let addr = format!("198.51.100.{host}/24");
        assert!(lab.exec(host, &["ip", "address", "add", &addr, "dev", "eth0"]).ok);
    }
    lab.form(1);
    lab
}

#[test]
fn a_service_has_a_virtual_ip_and_its_port_is_published_on_every_node() {
    // The settings lie outside of the lab's directory, because the lab clears that directory first.
    let outside = tempfile::tempdir().unwrap();
    let settings = outside.path().join("config.toml");
    network_policy::settings(&settings);
    let lab = cluster(&[("SWARM_CONFIG", settings.to_str().unwrap())]);
    check_routing_mesh(&lab);
    ipv6::check_ipv6_clients(&lab);
    ipv6::check_dual_stack_network(&lab);
    network_policy::check_enforcement(&lab);
}

/// Checks that services respond at their virtual IPs, and at published ports on every address of every host.
pub(crate) fn check_routing_mesh(lab: &Lab) {
    // Host 3 runs no task of the service.
    serve(
        lab,
        "web",
        &["--replicas", "2", "--publish", "8080:80", "--constraint", "node.hostname!=host-3"],
    );
    let client = ["--name", "client", "--mode", "global", IMAGE, "sleep", "inf"];
    lab.swarm(1, &[&["service", "create"][..], &client].concat());
    let tasks = lab.resolve(3, "client", "tasks.web");
    let own = lab.resolve(3, "client", "web");
    assert!(tasks.len() == 2 && own.len() == 1 && !tasks.contains(&own[0]), "{own:?} {tasks:?}");
    for host in 1..=3 {
        let said = external_responses(lab, &format!("10.99.0.{host}:8080"));
        let is_seen = |line: &String| line.contains(" saw ") && line.contains("10.99.0.254");
        assert!(said.len() == 2 && said.iter().all(is_seen), "host {host}: {said:?}");
        // Tasks reach the service at its virtual IP, and at the published port of every node.
        let nodes = (1..=3)
            .flat_map(|node| [format!("10.99.0.{node}:8080"), format!("198.51.100.{node}:8080")]);
        for at in nodes.chain(["web".to_owned()]) {
            let said = fetch_from_task(lab, host, "client", &at);
            assert!(said.is_some_and(|said| said.contains(" saw ")), "host {host} at {at}");
        }
    }
    check_embedded_dns_address(lab, &own[0]);
    check_zero_downtime_update(lab);
    // A program of the host keeps its port, and the user learns of the conflict.
    lab.exec(3, &["sh", "-c", "busybox nc -ll -p 8022 -e echo host </dev/null >/dev/null 2>&1 &"]);
    serve(lab, "taken", &["--publish", "8022:80"]);
    lab.until("the conflict is named", || {
        lab.swarm(1, &["service", "ps", "--no-trunc", "taken"]).contains("8022/tcp on host-3")
            && lab.try_swarm(1, &["status"]).out.contains("port-taken")
    });
    assert_eq!(lab.outside(&["busybox", "timeout", "3", "nc", "10.99.0.3", "8022"]).out, "host");
    assert!(
        external_responses(lab, "10.99.0.1:8022")
            .first()
            .is_some_and(|said| said.contains(" saw "))
    );
    check_blocking_firewall_is_reported(lab);
    lab.swarm(1, &["service", "rm", "web", "client", "taken"]);
}

/// No request fails while all tasks are replaced.
fn check_zero_downtime_update(lab: &Lab) {
    let done = state().join("updated");
    let line = "while [ ! -e \"$0\" ]; do \
                curl -fsS -m 10 -o /dev/null http://10.99.0.3:8080/cgi-bin/who; echo asked; done";
    let asked = std::thread::scope(|scope| {
        let visitor = scope.spawn(|| lab.outside(&["sh", "-c", line, done.to_str().unwrap()]));
        // Without a probe, a task gets requests as soon as its shell runs, which is before its server listens.
        let probe = "--startup=tcp://:80,interval=1s,failures=60";
        let update = ["service", "update", "--env-add", "NEW=1", "--update-order", "start-first"];
        let updated = lab.try_swarm(1, &[&update[..], &[probe, "web"]].concat());
        let scaled = lab.try_swarm(1, &["service", "scale", "web=1"]);
        std::fs::write(&done, "").unwrap();
        assert!(updated.ok && scaled.ok, "{}{}", updated.err, scaled.err);
        visitor.join().unwrap()
    });
    std::fs::remove_file(done).unwrap();
    let count = asked.out.lines().count();
    assert!(count > 10 && asked.err.is_empty(), "of {count} requests: {}", asked.err);
}

/// Checks that DNS works at Docker's embedded resolver address, which many programs are configured to use.
fn check_embedded_dns_address(lab: &Lab, addr: &str) {
    let (client, _) = lab.containers(3, "client").remove(0);
    let asked = lab.docker(3, &["exec", &client, "nslookup", "web", "127.0.0.11"]);
    assert!(asked.contains(addr), "{asked}");
    let query = r"\0\025\0\007\001\0\0\001\0\0\0\0\0\0\003web\0\0\001\0\001";
    let line = format!("(printf '{query}'; sleep 1) | timeout 3 nc 127.0.0.11 53 | wc -c");
    let length = lab.docker(3, &["exec", &client, "sh", "-c", &line]);
    assert!(
        length.parse::<u32>().unwrap() >= 39,
        "{length}: an address takes 16 bytes more than the question"
    );
}

/// Checks that the firewall table that drops a host's inbound connections is named to the user.
fn check_blocking_firewall_is_reported(lab: &Lab) {
    let knock = || lab.outside(&["busybox", "timeout", "1", "wget", "-q", "10.99.0.2:8022/x"]);
    let rules =
        "table inet fw { chain fence { type filter hook forward priority 5; policy drop; }; }";
    assert!(lab.exec(2, &["sh", "-c", &format!("echo '{rules}' | nft -f -")]).ok);
    lab.until("the filter is named", || {
        knock();
        let status = lab.try_swarm(1, &["status"]).out;
        status.contains("visitors-dropped") && status.contains("chain fence of table inet fw")
    });
    assert!(lab.exec(2, &["nft", "delete", "table", "inet", "fw"]).ok);
    lab.until("visitors pass again", || {
        knock();
        !lab.try_swarm(1, &["status"]).out.contains("visitors-dropped")
    });
}

#[test]
fn networks_are_isolated_and_a_service_can_join_several() {
    let lab = Lab::cluster(3, 1);
    let nets = [
        ("zone", "--opt=com.docker.network.driver.mtu=1280"),
        ("back", "--attachable"),
        ("vault", "--internal"),
    ];
    for (name, flag) in nets {
        let line = ["network", "create", "--driver", "overlay", flag, name];
        lab.swarm(1, &line);
    }
    let on = |host| format!("node.hostname==host-{host}");
    // The task's connections to the outside leave through `back`, its clients arrive through
    // `zone`.
    let app =
        ["--network", "zone", "--network", "back", "--network", "vault", "--publish", "8081:80"];
    serve(&lab, "app", &[&app[..], &["--constraint", &on(2)]].concat());
    serve(&lab, "db", &["--network", "vault", "--constraint", &on(3)]);
    serve(&lab, "stranger", &["--network", "zone", "--constraint", &on(1)]);
    for host in 1..=3 {
        let said = external_responses(&lab, &format!("10.99.0.{host}:8081"));
        assert!(said.iter().all(|line| line.contains("10.99.0.254")), "host {host}: {said:?}");
    }
    assert!(fetch_from_task(&lab, 2, "app", "db").is_some(), "they share a network");
    assert!(fetch_from_task(&lab, 1, "stranger", "app.zone").is_some());
    let (stranger, _) = lab.containers(1, "stranger").remove(0);
    let size = lab.docker(1, &["exec", &stranger, "cat", "/sys/class/net/eth0/mtu"]);
    assert_eq!(size, "1230", "the tunnel needs the rest, as in Docker");
    let db = lab.resolve(2, "app", "tasks.db");
    let own = lab.resolve(2, "app", "db");
    assert_eq!(lab.resolve(1, "stranger", "db"), Vec::<String>::new());
    for addr in db.iter().chain(&own) {
        assert_eq!(
            fetch_from_task(&lab, 1, "stranger", addr),
            None,
            "{addr} is of another network"
        );
    }
    let (id, _) = lab.containers(3, "db").remove(0);
    let world = lab.try_docker(3, &["exec", &id, "timeout", "2", "ping", "-c1", "10.99.0.254"]);
    assert!(!world.ok, "there is a way out of an internal network");
    // A removed network can be created again at once, and leaves nothing behind when a node leaves.
    lab.swarm(1, &["service", "rm", "app", "db", "stranger"]);
    lab.until("it is unused", || lab.try_swarm(1, &["network", "rm", "zone"]).ok);
    lab.swarm(1, &["network", "create", "--driver", "overlay", "zone"]);
    serve(&lab, "again", &["--network", "zone", "--publish", "8081:80"]);
    assert!(external_responses(&lab, "10.99.0.2:8081").iter().all(|line| line.contains(" saw ")));
    lab.swarm(3, &["leave"]);
    let left = "ip -o link | grep -E 'ov[0-9]|vx[0-9]'; ip rule | grep 7377; nft list tables | grep swarm; \
                iptables -S | grep swarm; docker -H unix:///run/docker.sock network ls -q --filter name=swarm-";
    assert_eq!(lab.exec(3, &["sh", "-c", left]).out, "");
    nat::check_join_behind_nat(&lab);
}

/// Checks that tasks on an encrypted network communicate only through the encrypted tunnel's port, whatever their
/// addresses.
fn check_encrypted_network(lab: &Lab) {
    lab.swarm(1, &["network", "create", "--ipv6", "--opt", "encrypted", "sealed"]);
    serve(lab, "safe", &["--mode", "global", "--network", "sealed"]);
    let fence = "table netdev fence { chain in { type filter hook ingress device eth0 priority 0; \
                 meta l4proto udp udp dport != 4791 drop; }; }";
    for host in [1, 2] {
        assert!(lab.exec(host, &["nft", fence]).ok);
    }
    for host in [1, 2] {
        let tasks = lab.resolve(host, "safe", "tasks.safe");
        assert_eq!(tasks.len(), 4, "{tasks:?}");
        for addr in tasks {
            let addr = if addr.contains(':') { format!("[{addr}]") } else { addr };
            lab.until("tasks talk, encrypted", || {
                fetch_from_task(lab, host, "safe", &addr).is_some()
            });
        }
    }
    let status = lab.try_swarm(1, &["status"]).out;
    assert!(status.contains("1 of 2 encrypted, by WireGuard"), "{status}");
}

/// Checks that an MTU black hole, which silently drops large packets, blocks neither control traffic nor the tasks'
/// traffic.
fn check_mtu_black_hole(lab: &Lab) {
    lab.act(&["narrow", "2", "1300"]);
    let ballast = format!("BALLAST={}", "x".repeat(5_000));
    let page = "head -c 300000 /dev/zero > /www/large; exec httpd -f -p 80 -h /www";
    let line = ["service", "create", "--name", "large", "--network", "sealed", "--env", &ballast];
    let place = ["--constraint", "node.hostname==host-2", IMAGE, "sh", "-c", page];
    lab.swarm(1, &[&line[..], &place].concat());
    let (id, _) = lab.containers(1, "safe").remove(0);
    let line = ["exec", &id, "timeout", "25", "wget", "-q", "-O", "-", "http://large/large"];
    lab.until("all of it comes", || lab.try_docker(1, &line).out.len() == 300_000);
    lab.act(&["heal"]);
}

#[test]
fn concurrent_requests_each_get_their_network() {
    let lab = Lab::cluster(2, 2);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let create_all = |settings: &dyn Fn(usize) -> Value| {
        let create = async |number: usize| {
            let (manager, mut body) = (socket(1 + number % 2), settings(number));
            body["Driver"] = json!("overlay");
            Client::new(Address::Socket(manager)).create_network(&body).await
        };
        let results = runtime.block_on(futures::future::join_all((0..24).map(create)));
        results.into_iter().filter_map(|it| Some(it.err()?.to_string())).collect::<Vec<_>>()
    };
    let in_subnet = |name: String, number: usize| {
        let subnet = format!("10.200.{number}.0/24");
        json!({"Name": name, "IPAM": {"Config": [{"Subnet": subnet}]}})
    };
    assert_eq!(create_all(&|it| json!({"Name": format!("automatic{it}")})), [""; 0]);
    assert_eq!(create_all(&|it| in_subnet(format!("chosen{it}"), it)), [""; 0]);

    // Of the requests that cannot all be granted, one is.
    let options = json!({"com.docker.network.driver.overlay.vxlanid_list": "900000"});
    let refused = create_all(&|it| json!({"Name": format!("vni{it}"), "Options": options}));
    assert_eq!(refused.iter().filter(|it| it.contains("VNI")).count(), 23, "{refused:?}");
    let refused = create_all(&|it| in_subnet(format!("subnet{it}"), 100));
    assert_eq!(refused.iter().filter(|it| it.contains("overlaps")).count(), 23, "{refused:?}");
    let refused = create_all(&|_| json!({"Name": "same"}));
    assert_eq!(refused.iter().filter(|it| it.contains("exists")).count(), 23, "{refused:?}");

    let listed = lab.swarm(1, &["network", "ls", "--format", "{{.Name}}"]);
    let count = |prefix| listed.lines().filter(|it| it.starts_with(prefix)).count();
    assert_eq!(["automatic", "chosen", "vni", "subnet", "same"].map(count), [24, 24, 1, 1, 1]);
}

#[test]
fn tunnels_use_the_configured_data_path_address_and_port() {
    let lab = Lab::hosts(2);
    for host in [1, 2] {
        let addr = format!("10.98.0.{host}/24");
        assert!(lab.exec(host, &["ip", "address", "add", &addr, "dev", "eth0"]).ok);
    }
    let own = ["--data-path-addr", "10.98.0.1", "--data-path-port", "4790"];
    lab.swarm(1, &[&["init", "--advertise-addr", "10.99.0.1"], &own[..]].concat());
    let token = lab.swarm(1, &["join-token", "--quiet", "worker"]);
    let own = ["--data-path-addr", "10.98.0.2", "--token", &token];
    lab.swarm(2, &[&["join"], &own[..], &["10.99.0.1:2377"]].concat());
    lab.until("both are ready", || lab.ready() == 2);
    serve(&lab, "web", &["--mode", "global"]);
    for host in [1, 2] {
        let links = lab.exec(host, &["ip", "-details", "link", "show", "type", "vxlan"]).out;
        let ends = format!("local 10.98.0.{host} ");
        assert!(links.contains(&ends) && links.contains("dstport 4790"), "{links}");
        for addr in lab.resolve(host, "web", "tasks.web") {
            lab.until("tasks reach each other", || {
                fetch_from_task(&lab, host, "web", &addr).is_some()
            });
        }
    }
    check_encrypted_network(&lab);
    check_mtu_black_hole(&lab);
    lab.swarm(2, &["leave"]);
    assert_eq!(lab.exec(2, &["ip", "link", "show", "type", "vxlan"]).out, "");
    assert!(!lab.exec(2, &["ip", "link", "show", "swarm-wg"]).ok, "the tunnel remains");
}

#[test]
fn network_is_restored_after_host_failures() {
    let lab = Lab::cluster(3, 1);
    lab.swarm(1, &["network", "create", "--driver", "overlay", "back"]);
    let on = |host| format!("node.hostname==host-{host}");
    let published = ["--network", "back", "--publish", "8082:80"];
    serve(&lab, "web", &[&published[..], &["--constraint", &on(2)]].concat());
    serve(&lab, "client", &["--network", "back", "--constraint", &on(3)]);
    let works = || {
        let is_served = |host| {
            let url = format!("http://10.99.0.{host}:8082/cgi-bin/who");
            let line = ["busybox", "timeout", "3", "wget", "-q", "-O", "-", &url];
            lab.outside(&line).out.contains(" saw ")
        };
        let finds = |by, service, name| fetch_from_task(&lab, by, service, name).is_some();
        (1..=3).all(is_served) && finds(3, "client", "web") && finds(2, "web", "client")
    };
    lab.until("all works", works);

    lab.act(&["kill", "2", "dockerd"]);
    lab.act(&["start", "2", "dockerd"]);
    lab.until("the engine was restarted", works);

    // Somebody removes the tunnels while the daemon is dead.
    lab.act(&["kill", "2", "daemon"]);
    lab.exec(2, &["sh", "-c", "for it in /sys/class/net/vx*; do ip link del ${it##*/}; done"]);
    lab.act(&["start", "2", "daemon"]);
    lab.until("the daemon was restarted", works);

    // A firewall that reloads its rules often deletes all existing ones first.
    for host in ["2", "3"] {
        lab.exec(host.parse().unwrap(), &["nft", "flush", "ruleset"]);
    }
    lab.until("the rules are there again", works);
    let tables = lab.exec(2, &["nft", "list", "tables"]).out;
    assert!(
        tables.contains("table inet swarm") && tables.contains("table bridge swarm"),
        "{tables}"
    );

    // Host 3 stays degraded, because its engine's rules are gone.
    lab.act(&["stop", "2"]);
    lab.act(&["start", "2"]);
    lab.until("the host was rebooted", || lab.ready() == 2 && works());
}

#[test]
fn connections_to_a_dead_host_are_reset() {
    let lab = Lab::cluster(3, 1);
    let on = |host| format!("node.hostname==host-{host}");
    // A server that sends one line, and then only receives.
    let mute = ["nc", "-ll", "-p", "80", "-e", "sh", "-c", "echo hello; cat >/dev/null"];
    let line = ["service", "create", "--name", "mute", "--publish", "8083:80"];
    lab.swarm(1, &[&line[..], &["--constraint", &on(3), IMAGE], &mute].concat());
    serve(&lab, "client", &["--constraint", &on(2)]);
    let (client, _) = lab.containers(2, "client").remove(0);
    let hello = ["exec", &client, "sh", "-c", "echo | timeout 3 nc mute 80"];
    lab.until("the service listens", || lab.try_docker(2, &hello).out == "hello");
    // Some clients send a line per second, others only listen; each ends when its connection is
    // refused or reset.
    let talk = |to: &str| format!("(while sleep 1; do echo word || exit; done) | nc {to}");
    let listen = |to: &str| format!("mkfifo /tmp/$$; exec 3<>/tmp/$$; rm /tmp/$$; nc {to} <&3");
    let ended = std::thread::scope(|scope| {
        let (inside, lab) = (client.as_str(), &lab);
        let tasks = lab.resolve(2, "client", "tasks.mute");
        let calls = [
            ("mute 80".to_owned(), true),
            (format!("{} 80", tasks[0]), true),
            ("10.99.0.1 8083".to_owned(), false),
        ];
        let calls =
            calls.iter().flat_map(|(to, inside)| [(talk(to), *inside), (listen(to), *inside)]);
        let talks = calls.map(|(to, is_inside)| {
            scope.spawn(move || {
                let line = format!("timeout 60 sh -c '{to}'; echo ended $?");
                let said = match is_inside {
                    true => lab.try_docker(2, &["exec", inside, "sh", "-c", &line]),
                    false => lab.outside(&["busybox", "sh", "-c", &line]),
                };
                (to, said)
            })
        });
        let talks: Vec<_> = talks.collect();
        let (mute, _) = lab.containers(3, "mute").remove(0);
        lab.until("all clients are connected", || {
            let said = lab.try_docker(3, &["exec", &mute, "netstat", "-tn"]).out;
            said.lines().filter(|line| line.contains("ESTABLISHED")).count() >= talks.len()
        });
        lab.act(&["cut", "3"]);
        talks.into_iter().map(|talk| talk.join().unwrap()).collect::<Vec<_>>()
    });
    for (to, said) in ended {
        assert!(said.out.starts_with("hello"), "{to}: {said:?}");
        // The exit codes 124 and 143 mean that the client was still waiting at its time limit.
        assert!(!["124", "143"].iter().any(|code| said.out.ends_with(code)), "{to}: {said:?}");
    }
}

#[test]
fn network_that_an_engine_refuses_keeps_only_its_own_tasks_from_running() {
    let lab = Lab::cluster(2, 1);
    lab.docker(2, &["network", "create", "--subnet", "10.77.0.0/16", "squatter"]);
    for (name, subnet) in [("bad", "10.77.1.0/24"), ("good", "10.78.1.0/24")] {
        lab.swarm(1, &["network", "create", "--subnet", subnet, name]);
    }
    let on_second = ["--constraint", "node.hostname==host-2"];
    serve(
        &lab,
        "blocked",
        &[&["--detach", "--network", "bad", "--publish", "8081:80"][..], &on_second].concat(),
    );
    lab.until("the alarm names the network", || {
        lab.try_swarm(1, &["status"]).out.contains("of the network bad")
    });
    serve(&lab, "web", &[&["--network", "good", "--publish", "8080:80"][..], &on_second].concat());
    let answers =
        |address: &str| external_responses(&lab, address).iter().all(|it| it.contains(" saw "));
    lab.until("the other network works", || answers("10.99.0.1:8080") && answers("10.99.0.2:8080"));
    let bystander = lab.containers(2, "web");
    lab.until("the task is rejected with the reason", || {
        let tasks = lab.swarm(1, &["service", "ps", "--no-trunc", "blocked"]);
        tasks.contains("Rejected") && tasks.contains("remove the engine's network with this subnet")
    });
    lab.docker(2, &["network", "rm", "squatter"]);
    lab.until("the task runs", || lab.replicas(1, "blocked") == "1/1" && answers("10.99.0.1:8081"));
    lab.until("the alarm ends", || {
        !lab.try_swarm(1, &["status"]).out.contains("of the network bad")
    });
    assert_eq!(lab.containers(2, "web"), bystander);
}
