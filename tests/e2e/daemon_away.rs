//! Tasks, names and routes that keep working while a node's daemon or one of its helper processes hangs or is down.

use crate::data;
use crate::lab::Lab;

#[test]
fn irreplaceable_task_keeps_serving_while_its_daemon_is_down() {
    let lab = Lab::cluster(2, 1);
    lab.web(1, "app", 1, &["--constraint", "node.hostname==host-1"]);
    data::on_host(&lab, 2);
    let reachable = ["--publish-add", "8080:80", "--label-add", "swarm.route=http://db.test"];
    lab.swarm(1, &[&["service", "update"], &reachable[..], &["db"]].concat());
    let app = lab.containers(1, "app").remove(0).0;
    let answers = || {
        let from_app = |name: &str| {
            let url = format!("http://{name}/");
            lab.try_docker(1, &["exec", &app, "timeout", "3", "wget", "-qO-", &url]).ok
        };
        let from_outside =
            |url| lab.outside(&["curl", "-fsm3", "--noproxy", "*", "-H", "Host: db.test", url]).ok;
        ["db", "tasks.db", "db.1"].into_iter().all(from_app)
            && ["http://10.99.0.1:8080/", "http://10.99.0.1/"].into_iter().all(from_outside)
    };
    lab.until("it answers in every way", answers);
    let before = lab.containers(2, "db");
    lab.act(&["kill", "2", "daemon"]);
    lab.until("its node is down", || lab.ready() == 1);
    // Once host 1 shows a later change, it has applied all earlier ones.
    lab.web(1, "later", 1, &[]);
    assert!(answers(), "it is cut off");
    lab.act(&["start", "2", "daemon"]);
    lab.until("its node is back", || lab.replicas(1, "db") == "1/1");
    assert_eq!(lab.containers(2, "db"), before);
}

#[test]
fn names_and_routes_work_whichever_process_hangs_or_exits() {
    let lab = Lab::cluster(1, 1);
    let pid = |name: &str| lab.exec(1, &["cat", &format!("/run/swarm/{name}.pid")]).out;
    let signal = |signal: &str, pid: &str| assert!(lab.exec(1, &["kill", signal, pid]).ok);
    let has_fallback = || lab.exec(1, &["pgrep", "--full", "exe dns-fallbac[k]"]).ok;
    assert!(!has_fallback(), "a node without tasks needs none");
    lab.web(1, "app", 1, &["--label", "swarm.route=http://app.test"]);
    lab.web(1, "db", 1, &[]);
    let app = lab.containers(1, "app").remove(0).0;
    let app = lab.docker(1, &["inspect", "--format", "{{.State.Pid}}", &app]);
    let resolves = || {
        let enter = ["nsenter", "--target", &app, "--net", "--mount"];
        lab.exec(1, &[&enter[..], &["/bin/wget", "-qO-", "http://db/"]].concat()).ok
    };
    let curl = ["curl", "-fsm20", "--noproxy", "*", "-H", "Host: app.test", "http://10.99.0.1/"];
    let works = || resolves() && lab.outside(&curl).ok;
    lab.until("the name and the route work", works);
    for (fault, repair, process) in
        [("pause", "resume", "daemon"), ("pause", "resume", "dockerd"), ("kill", "start", "daemon")]
    {
        let before = pid("front");
        lab.act(&[fault, "1", process]);
        assert!(works(), "{fault} {process}");
        lab.act(&[repair, "1", process]);
        lab.until("the daemon has a proxy", || fault == "pause" || pid("front") != before);
        assert!(works(), "{repair} {process}");
    }
    let hung = pid("front");
    signal("-STOP", &hung);
    assert!(works(), "the request waits for the next proxy");
    lab.until("the hung proxy is gone", || !lab.exec(1, &["kill", "-0", &hung]).ok);
    let fallback = pid("dns-fallback");
    signal("-STOP", &fallback);
    assert!(resolves(), "the daemon does not depend on the fallback");
    signal("-KILL", &fallback);
    lab.until("the fallback is replaced", || pid("dns-fallback") != fallback && has_fallback());
    lab.swarm(1, &["leave", "--force"]);
    lab.until("the fallback has ended", || !has_fallback());
}
