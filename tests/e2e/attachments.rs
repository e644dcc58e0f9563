//! Standalone containers attached to the cluster's networks.

use crate::lab::{IMAGE, Lab};

/// A shell script that serves the host name on port 80.
const PAGE: &str = "hostname > /www/index.html; exec httpd -f -p 80 -h /www";

/// Returns the response that a service's task on host 1 gets from a DNS name.
fn fetch_from_task(lab: &Lab, service: &str, name: &str) -> String {
    let Some((id, _)) = lab.containers(1, service).into_iter().next() else { return String::new() };
    let url = format!("http://{name}/");
    lab.try_docker(1, &["exec", &id, "timeout", "3", "wget", "-q", "-O", "-", &url]).out
}

#[test]
fn standalone_container_joins_cluster_networks() {
    let lab = Lab::cluster(2, 1);
    check_standalone_attachments(&lab);

    // A container leaves the cluster's networks with its node, and keeps running.
    lab.stock(1, &["network", "create", "--driver", "overlay", "--attachable", "again"]);
    lab.stock(
        2,
        &["run", "--detach", "--name", "stay", "--network", "again", IMAGE, "sleep", "inf"],
    );
    lab.swarm(2, &["leave"]);
    assert_eq!(lab.docker(2, &["ps", "--format", "{{.Names}}:{{.Networks}}"]), "stay:");
    lab.join(2, "worker");
    lab.web(1, "page", 1, &["--network", "again", "--constraint", "node.hostname==host-1"]);
    let run = ["run", "--rm", "--network", "again", IMAGE, "timeout", "3", "wget", "-qO-", "page"];
    lab.until("the node uses the network again", || lab.try_stock(2, &run).ok);
}

/// Whether every container on a host's overlay bridges is restricted to its own source addresses.
fn has_anti_spoofing(lab: &Lab, host: usize) -> bool {
    let line = "ls -d /sys/class/net/ov*/brif/veth* | sed 's/.*brif.//' | sort | xargs; \
                nft list set bridge swarm ends | grep -o 'veth[^\"]*' | sort | xargs";
    let said = lab.exec(host, &["sh", "-c", line]).out;
    said.split_once('\n').is_some_and(|(ends, guarded)| ends == guarded)
}

/// Containers join networks of the cluster by `docker run` and `docker network connect`. Host 2 is a
/// worker: it must ask a manager to attach containers.
pub(crate) fn check_standalone_attachments(lab: &Lab) {
    for name in ["back", "db"] {
        lab.stock(1, &["network", "create", "--driver", "overlay", "--attachable", name]);
    }
    lab.stock(1, &["network", "create", "--driver", "overlay", "shut"]);
    let here = ["--constraint", "node.hostname==host-1"];
    lab.web(1, "web", 1, &[&["--network", "back"][..], &here].concat());
    lab.web(1, "store", 1, &[&["--network", "db"][..], &here].concat());

    // The container finds services on other hosts by name, and they find it by its name.
    for host in [1, 2] {
        let page = ["wget", "-q", "-O", "-", "http://web/"];
        let run = ["run", "--rm", "--network", "back", IMAGE];
        assert!(!lab.stock(host, &[&run[..], &page].concat()).is_empty(), "host {host}");
    }
    let run = ["run", "--detach", "--restart", "always", "--name", "tool", "--hostname", "tool"];
    lab.stock(2, &[&run[..], &["--network", "back", IMAGE, "sh", "-c", PAGE]].concat());
    lab.until("the service finds the container", || fetch_from_task(lab, "web", "tool") == "tool");
    assert!(lab.swarm(1, &["service", "ls", "--quiet"]).lines().count() == 2);

    // A running container joins another network.
    lab.stock(2, &["network", "connect", "--alias", "helper", "db", "tool"]);
    lab.until("it is found there", || fetch_from_task(lab, "store", "helper") == "tool");
    let page = ["exec", "tool", "timeout", "3", "wget", "-q", "-O", "-", "http://store/"];
    lab.until("it finds others there", || !lab.try_stock(2, &page).out.is_empty());
    lab.until("nobody can pose as another", || has_anti_spoofing(lab, 2));
    let (task, _) = lab.containers(1, "web").remove(0);
    for (host, line, why) in [
        (2, ["connect", "db", "tool"], "already exists in network db"),
        (2, ["connect", "db", "ghost"], "No such container"),
        (2, ["connect", "shut", "tool"], "not manually attachable"),
        (2, ["connect", "nowhere", "tool"], "network nowhere not found"),
        (2, ["disconnect", "shut", "tool"], "is not connected to network shut"),
        (1, ["connect", "db", &task], "service update --network-add db web"),
    ] {
        let said = lab.try_stock(host, &[&["network"][..], &line].concat());
        assert!(!said.ok && said.err.contains(why), "{line:?}: {}", said.err);
    }
    lab.stock(2, &["network", "disconnect", "db", "tool"]);
    lab.until("it has left", || fetch_from_task(lab, "store", "helper").is_empty());

    // A container that was started without any of these networks finds services once it joins.
    lab.stock(2, &["run", "--detach", "--name", "plain", IMAGE, "sleep", "inf"]);
    lab.stock(2, &["network", "connect", "back", "plain"]);
    let page = ["exec", "plain", "timeout", "3", "wget", "-q", "-O", "-", "http://web/"];
    lab.until("it finds services", || !lab.try_stock(2, &page).out.is_empty());
    lab.stock(2, &["rm", "--force", "plain"]);

    // A new container with the MAC address of a removed one, and then with its IP address.
    let run = ["run", "--rm", "--network", "back", "--mac-address", "06:00:00:00:00:07"];
    let page = [
        IMAGE,
        "sh",
        "-c",
        "timeout 20 sh -c 'until wget -qO- web; do sleep 1; done' && hostname -i",
    ];
    let addresses = [0, 1].map(|_| lab.stock(2, &[&run[..], &page].concat()));
    let addr = addresses[1].lines().last().unwrap();
    assert!(!addresses[0].ends_with(addr));
    let again = lab.stock(2, &[&run[..], &["--ip", addr], &page].concat());
    assert_eq!(again, addresses[1]);

    lab.stock(2, &["rename", "tool", "kit"]);
    lab.until("the new name resolves", || fetch_from_task(lab, "web", "kit") == "tool");
    lab.stock(2, &["rename", "kit", "tool"]);
    lab.until("the former name is gone", || lab.resolve(1, "web", "kit").is_empty());

    // The container returns with its host, and its address is free after its removal.
    lab.act(&["stop", "2"]);
    lab.act(&["start", "2"]);
    lab.until("it answers again", || fetch_from_task(lab, "web", "tool") == "tool");
    lab.swarm(1, &["service", "rm", "web", "store"]);
    let said = lab.try_stock(1, &["network", "rm", "back"]);
    assert!(!said.ok, "the network is in use");
    lab.stock(2, &["rm", "--force", "tool"]);
    for name in ["back", "db"] {
        lab.until("the network can go", || lab.try_stock(1, &["network", "rm", name]).ok);
    }

    let said = lab.try_stock(2, &["run", "--rm", "--network", "shut", IMAGE, "true"]);
    assert!(said.err.contains("not manually attachable"), "{}", said.err);
}
