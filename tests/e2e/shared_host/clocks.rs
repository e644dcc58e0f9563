//! The only manager starts with a wrong date, which is corrected later.

use super::{on, status, status_names};
use crate::lab::{IMAGE, Lab};

const DAY: i64 = 86_400;

/// Starts the manager's daemon with its clock so many seconds ahead.
fn restart_manager(lab: &Lab, ahead: i64) {
    lab.act(&["kill", "1", "daemon"]);
    lab.act(&["clock", "1", &ahead.to_string()]);
    lab.act(&["start", "1", "daemon"]);
    lab.until("it leads", || lab.try_swarm(1, &["service", "ls"]).ok);
}

/// The whole days by which the creation of a service is dated ahead.
fn days_ahead(lab: &Lab, service: &str) -> i64 {
    let created = lab.swarm(1, &["service", "inspect", "--format={{json .CreatedAt}}", service]);
    let seconds =
        |time: &str| lab.exec(2, &["date", "-d", time, "+%s"]).out.parse::<i64>().unwrap();
    (seconds(created.trim_matches('"')) - seconds("now") + DAY / 2).div_euclid(DAY)
}

fn create(lab: &Lab, name: &str, flags: &[&str]) {
    lab.swarm(
        1,
        &[&["service", "create", "--detach", "--name", name], flags, &[IMAGE, "false"]].concat(),
    );
}

#[test]
fn date_that_is_a_year_ahead_fires_no_timers_and_is_not_kept() {
    let lab = Lab::cluster_with(2, 1, &[("LAB_CLOCK", "1")]);
    lab.web(1, "web", 1, &[&on(2)]);
    create(&lab, "waits", &["--restart-delay=24h", &on(1)]);
    let failures = || lab.swarm(1, &["service", "ps", "waits"]).matches("non-zero exit").count();
    lab.until("it has failed", || failures() == 1);
    let before = lab.containers(2, "web");

    restart_manager(&lab, 365 * DAY);
    create(&lab, "during", &["--replicas=0"]);
    assert_eq!(days_ahead(&lab, "during"), 0);
    status_names(&lab, &["the clock of this machine has jumped"]);

    lab.act(&["clock", "1", "0"]);
    lab.until("both are ready", || lab.ready() == 2);
    lab.web(1, "after", 2, &[]);
    assert_eq!((days_ahead(&lab, "after"), failures()), (0, 1));
    assert_eq!(lab.containers(2, "web"), before);
    lab.add(3, &[]);
    lab.join(3, "worker");
    assert!(!status(&lab).contains("certificate"), "{}", status(&lab));
}

#[test]
fn cluster_time_that_is_ahead_comes_back() {
    let lab = Lab::cluster_with(2, 1, &[("LAB_CLOCK", "1")]);
    lab.web(1, "web", 2, &[]);
    let created = || lab.swarm(1, &["service", "inspect", "--format={{.CreatedAt}}", "web"]);
    let before = (created(), lab.all_containers(&[1, 2], "web"));

    // An outage of twenty days is plausible.
    restart_manager(&lab, 20 * DAY);
    create(&lab, "waits", &["--restart-delay=24h", &on(2)]);
    let failures = || lab.swarm(1, &["service", "ps", "waits"]).matches("non-zero exit").count();
    lab.until("it has failed", || failures() == 1);
    assert_eq!(days_ahead(&lab, "waits"), 20);

    lab.act(&["clock", "1", "0"]);
    status_names(&lab, &["the swarm's time is set back once"]);
    // The clocks must agree for longer than one wait lasts.
    std::thread::sleep(std::time::Duration::from_secs(70));
    lab.until("cluster time is back", || days_ahead(&lab, "waits") == 0);
    lab.web(1, "after", 2, &[]);
    lab.until("no clock is named", || !status(&lab).contains("clock"));
    assert_eq!((days_ahead(&lab, "after"), failures()), (0, 1));
    assert_eq!((created(), lab.all_containers(&[1, 2], "web")), before);

    restart_manager(&lab, 0);
    assert_eq!(days_ahead(&lab, "waits"), 0);
}
