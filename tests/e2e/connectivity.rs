//! `swarm status` and the commands that wait name the closed ports that keep clients from a service.

use crate::lab::{IMAGE, Lab};

#[test]
fn closed_ports_of_routes_and_between_nodes_are_named() {
    let lab = Lab::cluster(2, 1);
    let firewall = "table inet closed { chain in { type filter hook input priority 0; \
                    udp dport { 4789, 4790 } drop; }; }";
    assert!(lab.exec(2, &["nft", firewall]).ok);
    let create =
        ["service", "create", "--name", "shop", "--mode", "global", "--route", "shop.test"];
    let server = ["--route-port", "3000", IMAGE, "httpd", "-f", "-p", "80", "-h", "/www"];
    let (created, encrypted) = std::thread::scope(|scope| {
        let encrypted = scope.spawn(|| lab.try_swarm(1, &["update", "--encrypt"]));
        (lab.try_swarm(1, &[&create[..], &server].concat()), encrypted.join().unwrap())
    });
    let wrong_port = "port 3000 is closed in 2 of 2 tasks of shop, which listen on port 80";
    assert!(!created.ok && created.err.contains(wrong_port), "{}", created.err);
    let pairs = "UDP port 4790 do not arrive (host-1 -> host-2)";
    assert!(!encrypted.ok && encrypted.err.contains(pairs), "{}", encrypted.err);
    lab.until("both causes are alarms", || {
        let status = lab.try_swarm(1, &["status"]).out;
        status.contains("route-unreachable of shop")
            && status.contains("overlay-blocked of UDP 4789")
            && status.contains("host-1 <-> host-2")
    });

    assert!(lab.exec(2, &["nft", "delete table inet closed"]).ok);
    lab.swarm(1, &["service", "update", "--detach", "--route-port", "80", "shop"]);
    lab.swarm(1, &["update", "--encrypt"]);
    lab.until("the alarms are cleared", || lab.try_swarm(1, &["status"]).ok);
}
