//! Faults of the volume's host and of its disk, some of which take the only manager too.

use std::time::Duration;

use super::{COUNTER, swarm};
use crate::lab::{IMAGE, Lab};

const MAX_AGE: u64 = 30;

/// Runs `db` on a host, with a standby copy on host 3.
fn start_database(lab: &Lab, host: usize) {
    let others = || (1..=3).filter(|it| *it != host);
    others()
        .for_each(|it| drop(swarm(lab, &format!("node update --availability pause host-{it}"))));
    let create = "service create --no-resolve-image --name db --once --stop-grace-period 1s \
                  --mount source=db-a,target=/a --mount source=db-b,target=/b";
    let create: Vec<_> = create.split_whitespace().chain([IMAGE, "sh", "-c", COUNTER]).collect();
    lab.swarm(1, &create);
    others()
        .for_each(|it| drop(swarm(lab, &format!("node update --availability active host-{it}"))));
    swarm(lab, &format!("volume copy db-a host-3 --every 5s --failover --max-age {MAX_AGE}s"));
}

/// The time of the last write that a host's copy has, in seconds since 1970.
fn last_write(lab: &Lab, host: usize, file: &str) -> Option<u64> {
    let directory = lab.docker(host, &["volume", "inspect", "-f", "{{.Mountpoint}}", "db-b"]);
    lab.exec(host, &["cat", &format!("{directory}/{file}")]).out.parse().ok()
}

/// Waits until `db` runs on host 3, and returns the time of the last write that it has found there.
fn await_failover(lab: &Lab) -> u64 {
    lab.until("the service runs on the standby copy", || lab.writers(3, "db") == 1);
    lab.until_some("it has read the volume", || last_write(lab, 3, "found-time"))
}

#[test]
fn a_copy_does_not_age_while_the_whole_cluster_is_off() {
    let lab = Lab::cluster(3, 1);
    start_database(&lab, 2);
    let written = last_write(&lab, 2, "time").unwrap();
    ["1", "3", "2"].into_iter().for_each(|host| lab.act(&["stop", host]));
    let outage = Duration::from_secs(2 * MAX_AGE);
    std::thread::sleep(outage);
    ["1", "3"].into_iter().for_each(|host| lab.act(&["start", host]));
    let lost = written.saturating_sub(await_failover(&lab));
    let stated = "volume inspect host-3/db-b --format {{.LastFailover.MissingSeconds}}";
    let stated: u64 = swarm(&lab, stated).parse().unwrap();
    assert!((lost..outage.as_secs()).contains(&stated), "{lost}s are lost, and {stated}s stated");
}

#[test]
fn a_snapshot_of_the_only_manager_does_not_overwrite_the_newer_standby_copy() {
    let lab = Lab::cluster_with(3, 1, &[("LAB_DISK", "400M"), ("LAB_DATA_DISK", "1G")]);
    start_database(&lab, 1);
    lab.act(&["snapshot", "1"]);
    let in_snapshot = last_write(&lab, 1, "time").unwrap();
    let newer = || last_write(&lab, 3, "time").filter(|it| *it > in_snapshot + 10);
    let copied = lab.until_some("the standby copy is newer than the snapshot", newer);
    lab.act(&["revert", "1"]);
    lab.act(&["start", "1"]);
    lab.until("an alarm tells of it", || {
        lab.try_swarm(1, &["status"]).out.contains("failed over from host-1")
    });
    assert!(await_failover(&lab) >= copied);
}

#[test]
fn a_writer_starts_after_a_restore_of_the_cluster_that_knows_only_an_older_standby_copy() {
    let lab = Lab::cluster(3, 1);
    start_database(&lab, 2);
    let path = |name: &str| crate::lab::state().join(name).display().to_string();
    let (file, key) = (path("older.swarm"), path("older.key"));
    std::fs::write(&key, "correct horse battery\n").unwrap();
    swarm(&lab, &format!("backup create --passphrase-file {key} {file}"));
    let in_backup = last_write(&lab, 2, "time").unwrap();
    let newer = || last_write(&lab, 3, "time").filter(|it| *it > in_backup + 10);
    let copied = lab.until_some("the standby copy is newer than the backup", newer);
    swarm(&lab, "leave --force");
    lab.act(&["shutdown", "2"]);
    swarm(
        &lab,
        &format!("backup restore --passphrase-file {key} --advertise-addr 10.99.0.1 {file}"),
    );
    lab.act(&["start", "2"]);
    let host = lab.until_some("the service runs again", || {
        [2, 3].into_iter().find(|host| lab.writers(*host, "db") == 1)
    });
    lab.until("it has found the later writes", || {
        last_write(&lab, host, "found-time").is_some_and(|it| it >= copied)
    });
    let ready = format!("volume inspect host-{host}/db-b --format {{{{.Failover.Ready}}}}");
    lab.until("the volume could fail over", || swarm(&lab, &ready) == "true");
}

#[test]
fn a_host_whose_disk_was_full_takes_the_standby_copy_afterwards() {
    let lab = Lab::cluster_with(3, 1, &[("LAB_DATA_DISK", "1G")]);
    start_database(&lab, 2);
    swarm(&lab, "node update --availability pause host-1");
    lab.act(&["disk", "2", "full", "data"]);
    lab.until("the service runs on the standby copy", || lab.writers(3, "db") == 1);
    let taken_over = lab.until_some("it writes there", || last_write(&lab, 3, "time"));
    lab.act(&["disk", "2", "normal", "data"]);
    // The old copy could not be marked as superseded, which is tried again after a minute.
    std::thread::sleep(Duration::from_secs(45));
    lab.until("the former source has a new copy", || {
        last_write(&lab, 2, "time").is_some_and(|it| it > taken_over + 1)
    });
}
