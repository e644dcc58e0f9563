//! Services outside of the swarm: found by name and load-balanced like others, with health checks
//! by the leader.

use std::collections::BTreeSet;

use crate::lab::{IMAGE, Lab};

/// Serves the name of a host outside of the swarm, on a port of the host.
fn serve(lab: &Lab, host: usize) {
    let line = "mkdir -p /tmp/www-$0 && echo $0 > /tmp/www-$0/index.html && busybox httpd -p 809$0 -h /tmp/www-$0";
    assert!(lab.exec(host, &["sh", "-c", line, &host.to_string()]).ok);
}

fn stop(lab: &Lab, host: usize) {
    let line =
        "rm -r /tmp/www-$0; kill $(ss -Hltnp \"sport = :809$0\" | sed 's/.*pid=//; s/,.*//')";
    let said = lab.exec(host, &["sh", "-c", line, &host.to_string()]);
    assert!(said.ok, "{}", said.err);
}

/// Returns the responses that a task on a host gets from the service.
fn responses(lab: &Lab, host: usize) -> BTreeSet<String> {
    let (id, _) = lab.containers(host, "client").remove(0);
    let line = ["exec", &id, "timeout", "3", "wget", "-q", "-O", "-", "http://page"];
    (0..4).map(|_| lab.try_docker(host, &line).out).collect()
}

#[test]
fn external_service_is_resolved_load_balanced_and_health_checked() {
    let lab = Lab::cluster(3, 3);
    let client = ["--name", "client", "--mode", "global", IMAGE, "sleep", "inf"];
    lab.swarm(1, &[&["service", "create"][..], &client].concat());
    for host in [2, 3] {
        serve(&lab, host);
        let address = format!("10.99.0.{host}:809{host}");
        let check = ["--health-http", "/index.html", "--health-interval", "1s"];
        let line = ["service", "register", "page", "--address", &address];
        lab.swarm(host, &[&line[..], &check].concat());
    }
    lab.until("both are healthy", || lab.replicas(1, "page") == "2/2");
    let both = BTreeSet::from(["2".to_owned(), "3".to_owned()]);
    for host in 1..=3 {
        lab.until("every host leads to both", || responses(&lab, host) == both);
    }
    // An instance fails while no manager leads; the next leader must notice.
    lab.act(&["kill", "1", "daemon"]);
    stop(&lab, 3);
    lab.until("one is left", || lab.replicas(2, "page") == "1/2");
    lab.until("nobody is led to the other", || responses(&lab, 3) == BTreeSet::from(["2".into()]));
    let ps = lab.stock(2, &["service", "ps", "--no-trunc", "page"]);
    assert!(ps.contains("10.99.0.3:8093") && ps.contains("refused"), "{ps}");
    lab.act(&["start", "1", "daemon"]);
    serve(&lab, 3);
    lab.until("both are healthy again", || lab.replicas(2, "page") == "2/2");

    // An instance that renews its registration stays; one that does not is removed.
    let renew = ["service", "register", "job", "--address", "10.99.0.2:8092", "--ttl", "15s"];
    let id = lab.swarm(2, &renew);
    for _ in 0..18 {
        std::thread::sleep(std::time::Duration::from_secs(1));
        assert_eq!(lab.swarm(2, &renew), id, "the service has not expired");
    }
    assert_eq!(lab.replicas(2, "job"), "1/1");
    lab.until("it is forgotten", || lab.replicas(2, "job").is_empty());
    lab.swarm(2, &["service", "deregister", "page"]);
    lab.until("the name is gone", || lab.resolve(2, "client", "page").is_empty());
    stop(&lab, 2);
    stop(&lab, 3);
}
