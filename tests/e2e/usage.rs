//! The resource usage and the connections of tasks, as every manager shows them, and the
//! notifications about them.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use crate::lab::{IMAGE, Lab};

/// Keeps a processor busy inside a container until the file `/busy` is removed. On a busy machine
/// the container's share is small.
fn busy(lab: &Lab, host: usize, container: &str) {
    let work = "touch /busy; while [ -e /busy ]; do :; done";
    lab.docker(host, &["exec", "--detach", container, "sh", "-c", work]);
}

#[test]
fn task_usage_is_visible_from_another_host() {
    let lab = Lab::cluster(2, 1);
    lab.web(1, "web", 2, &[]);
    let (id, _) = lab.containers(2, "web").remove(0);
    busy(&lab, 2, &id);
    let format = "{{.Node}} {{.Container}} {{.CPUPerc}}";
    lab.until("its processor time shows", || {
        let stats = lab.swarm(1, &["service", "stats", "--no-trunc", "--format", format, "web"]);
        assert_eq!(stats.lines().count(), 2, "{stats}");
        let share = stats.lines().find_map(|line| line.strip_prefix(&format!("host-2 {id} ")));
        let share = share.and_then(|share| share.trim_end_matches('%').parse::<f64>().ok());
        share.is_some_and(|share| share > 5.0)
    });
    let top = lab.swarm(1, &["top"]);
    for part in ["host-1 ", "host-2 ", "SERVICE", "web ", "web.1 ", "web.2 "] {
        assert!(top.contains(part), "{part:?} is not in\n{top}");
    }
    assert!(!top.contains("no response from"), "{top}");
}

#[test]
fn service_autoscales_up_under_load_and_back_down() {
    let lab = Lab::cluster(1, 1);
    lab.web(1, "web", 1, &[]);
    let policy = ["--max", "2", "--cpu", "5", "--up-cooldown", "0s", "--down-cooldown", "2s"];
    // Otherwise the usage of the new task would be ignored for most of the measured time.
    let policy = [&policy[..], &["--start-period", "1s"]].concat();
    let autoscale = ["service", "autoscale", "web"];
    let dry = lab.swarm(1, &[&autoscale[..], &policy, &["--dry-run"]].concat());
    assert!(dry.starts_with("web: 1 replicas now, 1 desired; CPU at "), "{dry}");
    assert!(!lab.try_swarm(1, &autoscale).ok, "a dry run changes nothing");
    lab.swarm(1, &[&autoscale[..], &policy].concat());
    let (id, _) = lab.containers(1, "web").remove(0);
    busy(&lab, 1, &id);
    let took = lab.time("there are two tasks", || lab.replicas(1, "web") == "2/2");
    println!("from a load step to another task that serves: {took:?}");
    // Autoscaling set the number of tasks: neither an update of the service nor a restart of the
    // manager changes it.
    lab.swarm(1, &["service", "update", "--detach", "--label-add", "a=b", "web"]);
    let scaled = lab.try_swarm(1, &["service", "scale", "web=3"]);
    assert!(!scaled.ok && scaled.err.contains("keeps 1 to 2 replicas"), "{}", scaled.err);
    let shown = lab.swarm(1, &autoscale);
    assert!(shown.contains("1 to 2, ") && shown.contains("target 5%"), "{shown}");
    assert_eq!(lab.replicas(1, "web"), "2/2");
    lab.docker(1, &["exec", &id, "rm", "/busy"]);
    lab.until("there is one task again", || lab.replicas(1, "web") == "1/1");
    let events =
        lab.swarm(1, &["events", "--since", "5m", "--until", "0s", "--filter", "service=web"]);
    let steps = events.matches("autoscale=CPU at ").count();
    assert_eq!(steps, 2, "{events}");
    lab.swarm(1, &[&autoscale[..], &["--off"]].concat());
    assert!(!lab.try_swarm(1, &autoscale).ok);
}

#[test]
fn connections_are_counted_on_every_ingress_node() {
    let lab = Lab::cluster(2, 1);
    lab.web(1, "web", 1, &["--publish", "8080:80", "--label", "team==1+1"]);
    let policy = ["--max", "3", "--requests", "1000"];
    lab.swarm(1, &[&["service", "autoscale", "web"][..], &policy].concat());
    let visit =
        "for i in $(seq 50); do curl -s -m 2 10.99.0.1:8080 10.99.0.2:8080; sleep 0.1; done";
    let visitor = || lab.outside(&["sh", "-c", visit]).ok;
    std::thread::scope(|scope| {
        scope.spawn(visitor);
        lab.until("requests show", || {
            let usage = lab.curl(1, "/x/v1/usage?service=web", &[]);
            let usage: serde_json::Value = serde_json::from_str(&usage).unwrap_or_default();
            usage["Services"][0]["RequestsPerSecond"].as_f64() > Some(2.0)
        });
    });
    let links = lab.curl(1, "/x/v1/usage/links", &[]);
    assert!(links.contains(r#""From":null"#), "{links}");
    let told = lab.swarm(1, &["service", "autoscale", "web"]);
    assert!(told.contains("requests ") && told.contains("/1000"), "{told}");
    let bill = || lab.swarm(1, &["usage", "--by", "label=team", "--format", "csv"]);
    lab.until("there is a bill", || bill().lines().any(|line| line.starts_with("'=1+1,0.")));
}

/// Receives one webhook request, and responds with success.
fn receive_webhook(listener: &TcpListener) -> serde_json::Value {
    let (mut stream, _) = listener.accept().unwrap();
    let (mut request, mut more) = (Vec::new(), [0; 4096]);
    loop {
        let count = stream.read(&mut more).unwrap();
        assert_ne!(count, 0, "{}", String::from_utf8_lossy(&request));
        request.extend_from_slice(&more[..count]);
        let body = request.windows(4).position(|it| it == b"\r\n\r\n").map(|at| &request[at + 4..]);
        if let Some(Ok(body)) = body.map(serde_json::from_slice) {
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").unwrap();
            return body;
        }
    }
}

#[test]
fn webhook_is_notified_when_an_alert_fires_and_resolves() {
    let lab = Lab::cluster(1, 1);
    let listener = lab.in_network_namespace(1, || TcpListener::bind("127.0.0.1:0").unwrap());
    let webhook = format!("http://{}/", listener.local_addr().unwrap());
    let place = ["--detach", "--constraint", "node.labels.disk==ssd"];
    let create = ["service", "create", "--name", "db"];
    lab.swarm(1, &[&create[..], &place, &[IMAGE, "sleep", "1h"]].concat());
    let set = ["alert", "set", "lost", "--service", "db", "--unhealthy", "--for", "0s"];
    lab.swarm(1, &[&set[..], &["--webhook", &webhook]].concat());
    let told = receive_webhook(&listener);
    assert_eq!(
        (&told["status"], &told["alerts"][0]["labels"]["service"]),
        (&"firing".into(), &"db".into())
    );
    let status = lab.try_swarm(1, &["status"]);
    assert!(!status.ok && status.out.contains("alert of lost/db"), "{}", status.out);
    lab.swarm(1, &["node", "update", "--label-add", "disk=ssd", "host-1"]);
    assert_eq!(receive_webhook(&listener)["status"], "resolved");
    let events = ["events", "--since", "5m", "--until", "0s", "--filter", "type=alarm"];
    lab.until("both are events", || {
        let events = lab.swarm(1, &events);
        ["raise", "clear"]
            .iter()
            .all(|it| events.matches(&format!("{it} alert/lost/db")).count() == 1)
    });
    lab.swarm(1, &["alert", "rm", "lost"]);
    assert!(!lab.try_swarm(1, &["alert", "rm", "lost"]).ok);
}
