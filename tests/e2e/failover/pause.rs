//! The pause of a container for a copy ends without the daemon, and a user's pause does not end with a copy.

use std::time::Duration;

use crate::lab::{IMAGE, Lab};

/// Keeps a large file changing, so that every copy reads it while the container is paused.
const WRITER: &str = "
    [ -e /d/ready ] || dd if=/dev/zero of=/d/rows bs=1M count=300; touch /d/ready
    while sleep 0.1; do date +%s >>/d/rows; done";
/// Stops the daemon as soon as a container is paused, and fails unless the pause is still in effect a second later.
const STOP_DAEMON_DURING_PAUSE: &str = "
    is_paused() { docker ps --quiet --filter status=paused | grep -q .; }
    until is_paused; do :; done
    kill -STOP $(cat /run/lab-swarm.pid); sleep 1; is_paused";
const COPY: [&str; 4] = ["volume", "copy", "host-2/data", "host-1"];
/// The watchdog waits 5 s for a daemon that hangs; the rest is for a busy machine.
const MAX_PAUSE: Duration = Duration::from_secs(15);

fn has_paused_container(lab: &Lab) -> bool {
    !lab.docker(2, &["ps", "--quiet", "--filter", "status=paused"]).is_empty()
}

fn await_writer(lab: &Lab) -> String {
    lab.until_some("the service writes", || {
        let (container, _) = lab.containers(2, "db").pop().filter(|_| lab.ready() == 2)?;
        lab.try_docker(2, &["exec", &container, "ls", "/d/ready"]).ok.then_some(container)
    })
}

/// Gives the lab's command `fault` to a daemon in the middle of a pause, and `remedy` once the container runs again. Returns
/// whether the daemon was caught in the pause.
fn interrupt_copy(lab: &Lab, fault: &str, remedy: &str) -> bool {
    await_writer(lab);
    std::thread::scope(|threads| {
        let copy = threads.spawn(|| lab.try_swarm(1, &COPY));
        if !lab.exec(2, &["timeout", "20", "sh", "-c", STOP_DAEMON_DURING_PAUSE]).ok {
            lab.act(&["resume", "2", "daemon"]);
            return false;
        }
        lab.act(&[fault, "2", "daemon"]);
        let pause = lab.time("the container runs again", || !has_paused_container(lab));
        let containers = lab.containers(2, "db").len();
        lab.act(&[remedy, "2", "daemon"]);
        assert!(pause <= MAX_PAUSE && containers == 1, "{fault}: paused for {pause:?}");
        assert!(!copy.join().unwrap().ok, "{fault}: the copy counts as consistent");
        true
    })
}

#[test]
fn a_pause_for_a_copy_ends_when_the_daemon_hangs_or_is_killed() {
    let lab = Lab::cluster(2, 1);
    let create = "service create --no-resolve-image --name db --constraint node.hostname==host-2 \
                  --stop-grace-period 1s --update-monitor 1s --mount source=data,target=/d";
    let create: Vec<_> = create.split_whitespace().chain([IMAGE, "sh", "-c", WRITER]).collect();
    lab.swarm(1, &create);

    let container = await_writer(&lab);
    lab.docker(2, &["pause", &container]);
    let (copied, stays_paused) = (lab.try_swarm(1, &COPY), has_paused_container(&lab));
    lab.try_docker(2, &["unpause", &container]);
    assert!(copied.ok && stays_paused, "a user's pause outlasts a copy: {copied:?}");

    for (fault, remedy) in [("pause", "resume"), ("kill", "start")] {
        lab.until("the daemon is caught in a pause", || interrupt_copy(&lab, fault, remedy));
    }
}
