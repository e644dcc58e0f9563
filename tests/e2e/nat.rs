//! Workers behind NAT routers that block inbound connections, in two private networks with the same addresses.

use crate::lab::{IMAGE, Lab};

/// Serves the host's name, and a file that takes many large packets.
const PAGE: &str = "hostname > /www/index.html; head -c 3000000 /dev/zero > /www/large; \
                    exec httpd -f -p 80 -h /www";

/// How the other nodes reach a host, as `node ls` says.
fn reached(lab: &Lab, host: usize) -> String {
    let said = lab.try_swarm(1, &["node", "ls", "--format", "{{.Hostname}}: {{.Reached}}"]).out;
    let line = said.lines().find_map(|line| line.strip_prefix(&format!("host-{host}: ")));
    line.unwrap_or_default().to_owned()
}

/// Whether the task of a service on a host gets a page from an address.
fn gets(lab: &Lab, host: usize, service: &str, from: &str) -> bool {
    let Some((id, _)) = lab.containers(host, service).into_iter().next() else { return false };
    let line = ["exec", &id, "timeout", "5", "wget", "-q", "-O", "/dev/null", from];
    lab.try_docker(host, &line).ok
}

/// Hosts 4 and 5 join the cluster of hosts 1 and 2. The router of host 5 has another port for each destination, so that no hole
/// can be punched.
pub(crate) fn check_join_behind_nat(lab: &Lab) {
    // No traffic between tasks leaves a private network unencrypted.
    let fence = "table netdev fence { chain in { type filter hook ingress device eth0 priority 0; \
                 ip saddr { 10.99.0.104, 10.99.0.105 } udp dport 4789 drop; }; }";
    for host in [1, 2] {
        assert!(lab.exec(host, &["nft", fence]).ok);
    }
    let line = ["service", "create", "--no-resolve-image", "--name", "homes", "--mode", "global"];
    lab.swarm(1, &[&line[..], &["--publish", "8044:80", IMAGE, "sh", "-c", PAGE]].concat());
    // The service exists first, so that the nodes get their tasks as early as possible.
    for host in [4, 5] {
        lab.add(host, &[("LAB_NAT", "4 5:random")]);
        let token = lab.swarm(1, &["join-token", "-q", "manager"]);
        let refused = lab.try_swarm(host, &["join", "--token", &token, "10.99.0.1"]);
        assert!(!refused.ok && refused.err.contains("behind NAT"), "{refused:?}");
        lab.join(host, "worker");
    }
    for host in [4, 5] {
        let (id, _) = lab.until_some("the task runs", || lab.containers(host, "homes").pop());
        let mtu = lab.docker(host, &["exec", &id, "cat", "/sys/class/net/eth0/mtu"]);
        assert_eq!(mtu, "1370", "the MTU of the task on host {host}");
    }
    let hosts = [1, 2, 4, 5];
    let tasks = lab.addresses(&hosts, "homes");
    assert_eq!(tasks.len(), 4, "{tasks:?}");
    for host in hosts {
        for task in &tasks {
            for page in ["", "large"] {
                let url = format!("http://{task}/{page}");
                lab.until("tasks reach each other", || gets(lab, host, "homes", &url));
            }
        }
        assert!(gets(lab, host, "homes", "http://homes/large"), "by name, on host {host}");
    }
    check_outdated_mtu(lab, 5);
    let visit = ["busybox", "timeout", "5", "wget", "-q", "-O", "-", "http://10.99.0.1:8044/"];
    let mut seen: Vec<_> = (0..8).map(|_| lab.outside(&visit).out).collect();
    seen.sort();
    seen.dedup();
    assert_eq!(seen.len(), 4, "visitors reach all tasks: {seen:?}");
    lab.until("it is said how", || {
        reached(lab, 1) == "directly" && reached(lab, 4) == "relay host-1"
    });
    let refused = lab.try_swarm(1, &["node", "promote", "host-4"]);
    assert!(!refused.ok && refused.err.contains("NAT"), "{refused:?}");
}

/// Gives a task the MTU that it would have if its host had moved behind NAT after its start. Large responses still arrive.
fn check_outdated_mtu(lab: &Lab, host: usize) {
    let (id, _) = lab.containers(host, "homes").remove(0);
    let pid = lab.docker(host, &["inspect", "--format", "{{.State.Pid}}", &id]);
    let raised =
        lab.exec(host, &["nsenter", "-n", "-t", &pid, "ip", "link", "set", "eth0", "mtu", "1450"]);
    assert!(raised.ok, "{raised:?}");
    for request in 1..=4 {
        assert!(
            gets(lab, host, "homes", "http://homes/large"),
            "request {request} with an outdated MTU"
        );
    }
}
