//! Each node routes by its own probes, also while there is no manager.

use crate::lab::Lab;
use crate::load::{SITE_FLAGS, answers, wait_until_served};

/// Waits until host 2 uses exactly the tasks of some hosts, by name, virtual IP, published port and route.
fn wait_for_routes(lab: &Lab, what: &str, hosts: &[usize]) {
    let wanted = lab.addresses(hosts, "web");
    lab.until(what, || lab.resolve(2, "web", "tasks.web") == wanted);
    let client = &lab.containers(2, "web")[0].0;
    let calls = "for _ in 1 2 3 4 5 6; do timeout 1 wget -qO/dev/null http://web/ || exit 1; done";
    lab.until("all requests succeed", || {
        [80, 8080].iter().all(|port| (0..6).all(|_| answers(2, *port)))
            && lab.try_docker(2, &["exec", client, "sh", "-c", calls]).ok
    });
}

#[test]
fn traffic_goes_only_to_tasks_that_the_sender_reaches() {
    let lab = Lab::cluster(3, 1);
    let probe = [
        "--label",
        "swarm.probe.readiness=http://:80/index.html",
        "--label",
        "swarm.probe.readiness.interval=1s",
    ];
    lab.web(1, "web", 3, &[&SITE_FLAGS[..], &probe, &["--no-resolve-image"]].concat());
    wait_until_served(&lab, 3);
    assert!(lab.exec(3, &["sysctl", "net.ipv4.icmp_echo_ignore_all=1"]).ok);

    lab.act(&["oneway", "3", "2"]);
    wait_for_routes(&lab, "a worker that is cut off is left out", &[1, 2]);
    lab.act(&["heal"]);
    wait_for_routes(&lab, "the worker is used again", &[1, 2, 3]);

    lab.act(&["stop", "1"]);
    wait_for_routes(&lab, "the only manager is left out", &[2, 3]);

    let task = &lab.containers(3, "web")[0].0;
    lab.docker(3, &["exec", task, "mv", "/www/index.html", "/www/away"]);
    wait_for_routes(&lab, "a task that is not ready is left out", &[2]);
    lab.docker(3, &["exec", task, "mv", "/www/away", "/www/index.html"]);
    wait_for_routes(&lab, "the task is used again", &[2, 3]);

    lab.act(&["pause", "3"]);
    lab.docker(3, &["kill", task]);
    wait_for_routes(&lab, "a task that ends while its daemon hangs is left out", &[2]);
    lab.act(&["resume", "3"]);
}

#[test]
fn a_connection_that_waits_for_a_silent_task_reaches_another() {
    let lab = Lab::cluster(3, 1);
    lab.web(1, "web", 3, &[&SITE_FLAGS[..], &["--no-resolve-image"]].concat());
    wait_until_served(&lab, 3);
    let connects = |port: u16, seconds: u8| {
        let line =
            format!("curl --connect-timeout {seconds} --local-port {port} http://10.99.0.2:8080/");
        lab.outside(&line.split(' ').collect::<Vec<_>>()).ok
    };

    // Without its daemon, host 2 does not notice the fault.
    lab.act(&["pause", "2"]);
    lab.act(&["oneway", "3", "2"]);
    let port = (20_000..20_006).find(|it| !connects(*it, 1)).expect("host 3 gets a connection");
    std::thread::scope(|scope| {
        // The port's conntrack entry leads to host 3. After about 15 s, all entries of that host are deleted anyway.
        let waiting = scope.spawn(|| connects(port, 10));
        lab.act(&["resume", "2"]);
        assert!(waiting.join().unwrap());
    });
}
