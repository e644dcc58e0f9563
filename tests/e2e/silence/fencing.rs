//! At-most-once tasks whose daemon, lease watchdog or engine stops acting.

use std::thread::sleep;
use std::time::Duration;

use super::databases::{cluster, read};
use super::{create, swarm};
use crate::lab::Lab;

#[test]
fn a_watchdog_is_replaced_although_no_task_has_a_deadline() {
    let lab = Lab::cluster(1, 1);
    create(&lab, "--name lock --once", "exec sleep inf");
    let before = lab.containers(1, "lock");
    let pid = || lab.exec(1, &["pgrep", "-f", "^[^ ]+ lease-watchdog"]).out;
    for signal in ["KILL", "STOP"] {
        // A change of its configuration would replace it too.
        sleep(Duration::from_secs(5));
        let old = pid();
        lab.act(&["signal", "1", "watchdog", signal]);
        lab.until("another watchdog runs", || ![old.as_str(), ""].contains(&pid().as_str()));
    }
    assert_eq!(lab.containers(1, "lock"), before);
}

mod full {
    use super::*;

    #[test]
    fn the_kernel_silences_a_writer_whose_daemon_and_watchdog_hang() {
        let lab = cluster();
        let (old, _) = lab.containers(2, "db").remove(0);
        let sends = || lab.try_docker(2, &["exec", &old, "ping", "-c1", "-W1", "127.0.0.1"]).ok;
        lab.exec(2, &["nft", "flush", "ruleset"]);
        lab.act(&["pause", "2", "watchdog"]);
        sleep(Duration::from_secs(15));
        assert!(sends(), "the daemon replaces the watchdog: {}", lab.log(2));

        lab.act(&["pause", "2", "swarm"]);
        lab.until("the service runs on the standby", || lab.writers(3, "db") == 1);
        assert!(!sends());
        lab.act(&["resume", "2", "swarm"]);
        lab.until("the old task is killed", || lab.containers(2, "db").is_empty());
    }

    #[test]
    fn a_task_outlives_a_stop_of_its_daemon_and_not_a_hang() {
        let lab = cluster();
        swarm(&lab, "node update --availability pause host-3");
        create(&lab, "--name lock --once", "exec sleep inf");
        swarm(&lab, "node update --availability active host-3");
        let containers = || ["db", "lock"].map(|it| lab.all_containers(&[2, 3], it));
        let before = containers();
        lab.act(&["shutdown", "2", "daemon"]);
        sleep(Duration::from_secs(40));
        assert_eq!((lab.writers(2, "db"), lab.writers(2, "lock")), (1, 1));
        lab.act(&["signal", "2", "watchdog", "KILL"]);
        lab.act(&["start", "2", "daemon"]);
        lab.until("all nodes are ready", || lab.ready() == 3);
        sleep(Duration::from_secs(5));
        assert_eq!(containers(), before);

        lab.act(&["pause", "2"]);
        lab.until("a successor runs", || lab.writers(3, "lock") == 1);
        assert_eq!((lab.writers(2, "db"), lab.writers(2, "lock")), (1, 0));
    }

    #[test]
    fn a_task_ends_before_its_successor_starts_although_every_process_of_the_program_is_killed() {
        let lab = cluster();
        swarm(&lab, "node update --availability pause host-3");
        create(&lab, "--name lock --once --stop-grace-period 1s", "exec sleep inf");
        swarm(&lab, "node update --availability active host-3");
        let before = lab.containers(2, "lock");
        lab.act(&["signal", "2", "swarm", "KILL"]);
        sleep(Duration::from_secs(30));
        assert_eq!(lab.containers(2, "lock"), before, "a new watchdog takes over the timer");
        assert_eq!(lab.exec(2, &["pgrep", "-cf", "lease-timer$"]).out, "1");

        lab.act(&["kill", "2", "swarm"]);
        lab.until("a successor runs", || lab.writers(3, "lock") == 1);
        assert_eq!(lab.writers(2, "lock"), 0);
        assert_eq!(lab.exec(2, &["pgrep", "-cf", "lease-timer$"]).out, "0");
    }

    #[test]
    fn a_paused_database_resumes_while_its_daemon_hangs() {
        let lab = cluster();
        lab.act(&["isolate", "1"]);
        lab.act(&["partition", "2", "3"]);
        lab.until("it is paused", || lab.writers(2, "db") == 0);
        lab.act(&["pause", "1"]);
        lab.act(&["pause", "2"]);
        let rows = read(&lab, 2, "rows");
        lab.act(&["heal"]);
        lab.until("it writes again", || read(&lab, 2, "rows") != rows);
        lab.act(&["resume", "2"]);
        lab.until("the engine knows it", || {
            lab.docker(2, &["ps", "-qf", "status=paused"]).is_empty()
        });
        assert_eq!(lab.writers(2, "db"), 1);
    }

    #[test]
    fn a_database_whose_standby_is_off_outlives_the_manager() {
        let lab = cluster();
        let before = lab.containers(2, "db");
        lab.act(&["stop", "3"]);
        lab.until("the standby node is down", || lab.ready() == 2);
        sleep(Duration::from_secs(15));
        lab.act(&["kill", "1", "daemon"]);
        sleep(Duration::from_secs(20));
        assert!(lab.try_docker(2, &["exec", &before[0].0, "ping", "-c1", "127.0.0.1"]).ok);
        lab.act(&["start", "1", "daemon"]);
        lab.act(&["start", "3"]);
        let ready = ["volume", "inspect", "host-2/data", "--format", "{{.Failover.Ready}}"];
        lab.until("it would fail over again", || lab.try_swarm(1, &ready).out == "true");
        assert_eq!(lab.containers(2, "db"), before);
    }

    #[test]
    fn a_database_whose_engine_stays_away_fails_over_with_all_its_writes() {
        let lab = cluster();
        let (container, _) = lab.containers(2, "db").remove(0);
        let pid = lab.docker(2, &["inspect", "-f", "{{.State.Pid}}", &container]);
        let directory = lab.docker(2, &["volume", "inspect", "-f", "{{.Mountpoint}}", "data"]);
        lab.act(&["kill", "2", "dockerd"]);
        assert!(lab.exec(2, &["sh", "-c", &format!("kill -9 {pid}")]).ok);
        lab.until("the service runs on the standby", || !read(&lab, 3, "found").is_empty());
        assert_eq!(read(&lab, 3, "found"), lab.exec(2, &["cat", &format!("{directory}/rows")]).out);
    }
}
