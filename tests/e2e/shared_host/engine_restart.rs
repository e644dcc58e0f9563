//! The engine restarts with `live-restore`.

use super::{restart_engine, sh};
use crate::lab::Lab;

#[test]
fn health_checks_and_socket_mounts_work_after_a_restart_of_the_engine() {
    let lab = Lab::cluster(1, 1);
    let check = ["--health-cmd=test ! -e /sick", "--health-interval=1s", "--health-retries=2"];
    lab.web(1, "web", 2, &[&check[..], &["--restart-delay=0s", "--stop-grace-period=1s"]].concat());
    lab.web(1, "tool", 1, &["--mount=type=bind,src=/run/docker.sock,dst=/engine.sock"]);
    let (before, tool) = (lab.containers(1, "web"), lab.containers(1, "tool"));
    let pid = tool[0].1.split(' ').next().unwrap();
    let ping = format!("curl -sf --unix-socket /proc/{pid}/root/engine.sock http://engine/_ping");
    for _ in 0..2 {
        restart_engine(&lab, 1);
        lab.until("the task reaches the engine", || lab.exec(1, &["sh", "-c", &ping]).ok);
    }
    lab.until("the node is well", || lab.ready() == 1);
    assert_eq!((lab.containers(1, "web"), lab.containers(1, "tool")), (before.clone(), tool));

    sh(&lab, 1, &format!("docker exec {} touch /sick", before[0].0));
    lab.until("the unhealthy task is replaced", || {
        !lab.containers(1, "web").contains(&before[0]) && lab.replicas(1, "web") == "2/2"
    });
    assert!(lab.containers(1, "web").contains(&before[1]));
    let tasks = lab.swarm(1, &["service", "ps", "--no-trunc", "web"]);
    assert!(tasks.contains("unhealthy"), "{tasks}");
}
