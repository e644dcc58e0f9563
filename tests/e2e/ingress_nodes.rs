//! Only the chosen nodes serve published ports and routes, and network policy still holds for tasks on the others.

use crate::lab::{IMAGE, Lab};
use crate::networks::{fetch_from_task, serve};

/// The hosts at which an external client gets the page from a port.
fn serving_hosts(lab: &Lab, port: u16) -> Vec<usize> {
    let serves = |host: &usize| {
        let url = format!("http://10.99.0.{host}:{port}/cgi-bin/who");
        lab.outside(&["curl", "-sf", "-m", "3", "-H", "Host: web.test", &url]).out.contains(" saw ")
    };
    (1..=3).filter(serves).collect()
}

fn wait_until_served_by(lab: &Lab, hosts: &[usize]) {
    lab.until(&format!("the port and the route are served by {hosts:?}"), || {
        serving_hosts(lab, 8080) == hosts && serving_hosts(lab, 80) == hosts
    });
}

#[test]
fn only_ingress_nodes_serve_ports_and_routes() {
    let lab = Lab::cluster(3, 1);
    let choose = |constraint| lab.try_swarm(1, &["update", "--ingress-constraint", constraint]);
    for (constraint, reason) in [
        ("node.labels.ingress==true", "no node meets the ingress constraints"),
        ("node.labels.ingress=true", "IngressConstraints"),
    ] {
        let refused = choose(constraint);
        assert!(!refused.ok && refused.err.contains(reason), "{}", refused.err);
    }
    lab.swarm(1, &["node", "update", "--label-add", "ingress=true", "host-1"]);
    assert!(choose("node.labels.ingress==true").ok);
    // Docker's client sends the settings without this one.
    lab.stock(1, &["swarm", "update", "--task-history-limit", "4"]);

    lab.swarm(1, &["network", "create", "front"]);
    let on_host_2 = ["--network", "front", "--constraint", "node.hostname==host-2"];
    let exposed = ["--publish", "8080:80", "--route", "http://web.test", "--route-port", "80"];
    serve(&lab, "web", &[&on_host_2[..], &exposed].concat());
    wait_until_served_by(&lab, &[1]);
    let has_bridge = || lab.docker(3, &["network", "ls"]).contains("front");
    assert!(!has_bridge(), "host 3 has no use for the network");

    let on_host_3 = ["--name", "client", "--constraint", "node.hostname==host-3"];
    lab.swarm(1, &[&["service", "create"][..], &on_host_3, &[IMAGE, "sleep", "inf"]].concat());
    let is_reached = || fetch_from_task(&lab, 3, "client", "10.99.0.1:8080").is_some();
    lab.until("a task reaches the published port", is_reached);
    lab.swarm(1, &["network", "deny", "client", "--to", "web"]);
    lab.until("the rule closes the port to that task", || !is_reached());
    wait_until_served_by(&lab, &[1]);
    lab.swarm(1, &["network", "deny", "client", "--to", "web", "--rm"]);
    lab.until("host 3 leaves the network", || is_reached() && !has_bridge());

    lab.swarm(1, &["node", "update", "--label-add", "ingress=true", "host-2"]);
    lab.swarm(1, &["node", "update", "--label-rm", "ingress", "host-1"]);
    wait_until_served_by(&lab, &[2]);
    lab.swarm(
        1,
        &["service", "update", "--no-resolve-image", "--env-add", "A=1", "--canary", "50%", "web"],
    );
    wait_until_served_by(&lab, &[2]);

    lab.swarm(1, &["node", "update", "--label-rm", "ingress", "host-2"]);
    let has_alarm =
        || lab.try_swarm(1, &["status"]).out.contains("no published port or route is served");
    lab.until("an alarm reports that no node is left", has_alarm);
    assert!(choose("").ok);
    wait_until_served_by(&lab, &[1, 2, 3]);
    lab.until("the alarm is cleared", || !has_alarm());
}
