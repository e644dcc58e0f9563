//! At-most-once services with local volumes, while the managers are away and when their host shuts down.

use std::thread::sleep;
use std::time::Duration;

use super::{AFTERMATH, create, swarm};
use crate::lab::Lab;

/// Saves the rows that it has found, and then appends the time to them.
const WRITER: &str =
    "trap exit TERM; cp /d/rows /d/found; while sleep 0.1; do date +%s >>/d/rows; done";

/// Starts `db` on host 2 with a standby copy on host 3, and `plain` without one.
pub(super) fn cluster() -> Lab {
    let lab = Lab::cluster(3, 1);
    swarm(&lab, "node update --availability pause host-1");
    swarm(&lab, "node update --availability pause host-3");
    create(&lab, "--name db --once --mount source=data,target=/d", WRITER);
    create(&lab, "--name plain --once --mount source=plain,target=/d", WRITER);
    swarm(&lab, "node update --availability active host-3");
    swarm(&lab, "volume copy data host-3 --every 20s --failover --max-age 30m");
    lab
}

/// Reads a file of the volume `data`.
pub(super) fn read(lab: &Lab, host: usize, file: &str) -> String {
    let directory = lab.docker(host, &["volume", "inspect", "-f", "{{.Mountpoint}}", "data"]);
    lab.exec(host, &["cat", &format!("{directory}/{file}")]).out
}

/// Cuts the manager off, and lets it reach the standby node first.
fn outlive_the_manager(lab: &Lab, absence: Duration) {
    let containers = || ["db", "plain"].map(|it| lab.all_containers(&[2, 3], it));
    let before = containers();
    lab.act(&["isolate", "1"]);
    sleep(absence);
    lab.act(&["heal"]);
    lab.act(&["partition", "1", "2"]);
    lab.until("the standby node is back", || lab.ready() >= 2);
    sleep(AFTERMATH);
    lab.act(&["heal"]);
    lab.until("all nodes are ready", || lab.ready() == 3);
    sleep(AFTERMATH);
    assert_eq!(containers(), before, "{}", swarm(lab, "service ps --no-trunc db plain"));
    assert_never_paused(lab);
}

fn assert_never_paused(lab: &Lab) {
    let times: Vec<u64> = read(lab, 2, "rows").lines().map(|it| it.parse().unwrap()).collect();
    let gap = times.windows(2).map(|it| it[1] - it[0]).max().unwrap();
    let logs = [1, 2, 3].map(|host| lab.log(host));
    let was_paused = logs[1].contains("pausing a task");
    assert!(gap < 10 && !was_paused, "no write for {gap} s\n{}", logs.join("\n"));
}

#[test]
fn databases_outlive_the_manager_and_a_shutdown_loses_no_write() {
    let lab = cluster();
    outlive_the_manager(&lab, Duration::from_secs(45));

    lab.shut_down_daemon(2);
    lab.until("the service runs on the standby", || !read(&lab, 3, "found").is_empty());
    assert_eq!(read(&lab, 3, "found"), read(&lab, 2, "rows"));
}

mod full {
    use super::*;
    use crate::lab::IMAGE;
    use crate::ssh_hosts::on_host;

    #[test]
    fn databases_outlive_ten_minutes_without_the_manager() {
        outlive_the_manager(&cluster(), Duration::from_secs(600));
    }

    #[test]
    fn a_database_that_misses_the_withdrawal_of_its_standby_keeps_running() {
        let lab = cluster();
        // With this period, the source still counts as up when the withdrawal is due.
        swarm(&lab, "update --dispatcher-heartbeat 6s");
        lab.act(&["partition", "1", "3"]);
        lab.until("the standby node is down", || lab.ready() == 2);
        lab.act(&["partition", "1", "2"]);
        lab.until("the source is down", || lab.ready() == 1);
        lab.act(&["heal"]);
        lab.act(&["partition", "1", "2"]);
        lab.until("the standby node is back", || lab.ready() == 2);
        sleep(Duration::from_secs(25));
        assert!(lab.log(1).contains("withdrawing a standby copy"), "{}", lab.log(1));
        assert_never_paused(&lab);
    }

    #[test]
    fn a_shutdown_by_systemd_loses_no_write() {
        let Some(lab) = Lab::bare(3, "") else { return };
        let make_image = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/lab/make-image.sh");
        lab.laptop(&format!(
            "set -e; swarm init ssh://root@host-1; swarm node add ssh://root@host-2
             swarm node update --availability pause host-1
             {make_image} | docker import - {IMAGE}; swarm image push {IMAGE} db
             swarm service create --name db --once --mount source=data,target=/d swarm.invalid/db sh -c '{WRITER}'
             swarm node add ssh://root@host-3
             swarm volume copy data host-3 --every 10m --failover --max-age 30m"
        ));
        let copied = read(&lab, 3, "rows");
        lab.until("the copy is behind", || read(&lab, 2, "rows").len() > copied.len() + 100);
        let directory = lab.docker(2, &["volume", "inspect", "-f", "{{.Mountpoint}}", "data"]);
        // This stops all services in the order of a reboot, but leaves the host's files readable.
        on_host(&lab, 2, "systemctl start shutdown.target");
        lab.until("the service runs on the standby", || !read(&lab, 3, "found").is_empty());
        assert_eq!(read(&lab, 3, "found"), on_host(&lab, 2, &format!("cat {directory}/rows")));
    }

    #[test]
    fn with_a_long_heartbeat_period_a_stall_is_ignored_and_a_loss_fails_over() {
        let lab = cluster();
        swarm(&lab, "update --dispatcher-heartbeat 6s");
        let status = || swarm(&lab, "node inspect host-2 --format {{.Status.Message}}");
        let tasks = swarm(&lab, "service ps --quiet db plain");
        lab.act(&["isolate", "2"]);
        sleep(Duration::from_secs(5));
        assert_eq!(lab.ready(), 3);
        lab.act(&["heal"]);
        sleep(AFTERMATH);
        assert_eq!(swarm(&lab, "service ps --quiet db plain"), tasks);

        lab.act(&["isolate", "2"]);
        lab.time("the node is down", || lab.ready() == 2);
        assert_eq!(status(), "heartbeat failure");
        lab.until("the service runs on the standby", || lab.writers(3, "db") == 1);
        assert_eq!(lab.writers(2, "db"), 0);
        let refused = lab.try_swarm(1, &["volume", "detach", "--yes", "host-2/plain"]);
        assert!(!refused.ok && refused.err.contains("swarm node rm --force host-2"));
    }

    #[test]
    fn a_database_that_reaches_nobody_is_paused_until_its_standby_responds() {
        let lab = cluster();
        let before = lab.containers(2, "db");
        lab.act(&["isolate", "1"]);
        lab.act(&["partition", "2", "3"]);
        lab.until("it is paused", || lab.writers(2, "db") == 0);
        assert_eq!(lab.writers(2, "plain"), 1);
        lab.act(&["heal"]);
        lab.act(&["isolate", "1"]);
        lab.until("it runs again", || lab.writers(2, "db") == 1);
        assert_eq!(lab.containers(2, "db"), before);
    }
}
