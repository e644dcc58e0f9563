//! The administrator's firewall rules decide before the daemon's.

use super::{on, restart_engine, sh, status};
use crate::lab::Lab;
use crate::load::answers;

fn close(port: u16) -> String {
    format!("DOCKER-USER -p tcp -m conntrack --ctorigdstport {port} -j DROP")
}

#[test]
fn ports_that_the_administrator_has_closed_stay_closed() {
    let lab = Lab::hosts(2);
    for host in [1, 2] {
        sh(&lab, host, &format!("iptables -I {}; iptables -I {}", close(5432), close(5433)));
        sh(&lab, host, "iptables -P FORWARD DROP");
        sh(&lab, host, "iptables -I DOCKER-USER -p tcp --dport 80 -s 10.0.0.0/16 -j DROP");
    }
    lab.form(1);
    let ports = ["-p=5432:80", "-p=6379:80", "-p=8080:80", "--route=http://shop.test"];
    let host_ports =
        ["-p=mode=host,published=5433,target=80", "-p=mode=host,published=8081,target=80"];
    lab.web(1, "db", 1, &[&ports[..], &host_ports, &[&on(2)]].concat());
    lab.web(1, "client", 1, &[&on(1)]);
    let check = |when: &str, closed: &[u16]| {
        lab.until(when, || answers(1, 8080) && answers(2, 8080) && answers(2, 8081));
        for (host, port) in
            [1, 2].into_iter().flat_map(|host| closed.iter().map(move |it| (host, *it)))
        {
            assert!(!answers(host, port), "{when}: port {port} of host {host} is open");
        }
        let (client, _) = &lab.containers(1, "client")[0];
        lab.docker(1, &["exec", client, "timeout", "20", "wget", "-qO-", "http://db"]);
    };
    check("rules from before the cluster", &[5432, 5433]);

    lab.until("the other ports are open", || answers(1, 6379) && answers(1, 80));
    for host in [1, 2] {
        sh(&lab, host, &format!("iptables -I {}", close(6379)));
        sh(
            &lab,
            host,
            "iptables -A INPUT -p tcp -s 10.99.0.254 -m conntrack --ctorigdstport 80 -j DROP",
        );
        sh(&lab, host, "iptables -A INPUT -p tcp --dport 9 -j DROP; docker network create other");
    }
    lab.swarm(1, &["network", "create", "--driver", "overlay", "later"]);
    lab.swarm(1, &["service", "update", "--network-add", "later", "db"]);
    lab.swarm(1, &["service", "update", "--network-add", "later", "client"]);
    check("later rules and networks", &[5432, 5433, 6379, 80]);

    restart_engine(&lab, 2);
    lab.act(&["kill", "1", "daemon"]);
    lab.act(&["start", "1", "daemon"]);
    lab.until("both are ready", || lab.ready() == 2);
    check("restarts", &[5432, 5433, 6379, 80]);
    assert!(!status(&lab).contains("firewall"), "{}", status(&lab));
}
