//! Two releases in one cluster: the current one and the previous one, whose binary `SWARM_PREVIOUS`
//! names (`scripts/release/previous.sh` builds it).

use std::path::{Path, PathBuf};

use crate::lab::Lab;
use crate::load::{SITE_FLAGS, under_load, wait_until_served};

/// With this setting of the leader, the cluster keeps its format.
const HELD: &str = "format-hold = \"1d\"\n";
/// With this setting, the format rises as soon as all managers support the new one.
const FREE: &str = "format-hold = \"0s\"\n";
/// The default settings.
const NONE: &str = "";

/// The manager that leads, as a host sees it.
fn leader(lab: &Lab, by: usize) -> Option<usize> {
    let shown = lab.try_swarm(by, &["node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}"]);
    let line =
        shown.out.lines().find_map(|line| line.strip_suffix(" Leader").map(str::to_owned))?;
    line.strip_prefix("host-")?.parse().ok()
}

/// The format of a host's replica, as a host of the current release reports it.
fn format(lab: &Lab, host: usize) -> Option<u64> {
    let status: serde_json::Value =
        serde_json::from_str(&lab.curl(host, "/x/v1/status", &[])).ok()?;
    status["Raft"]["Format"].as_u64()
}

/// A cluster during the upgrade from the previous release to the current one.
struct Upgrade {
    lab: Lab,
    previous: PathBuf,
    steps: u32,
    /// The containers that must not change during the upgrade.
    containers: Vec<(String, String)>,
}

impl Upgrade {
    /// Starts three managers and a worker of the previous release, with a service.
    fn begin(previous: PathBuf) -> Self {
        let lab = Lab::hosts_of(4, &previous, NONE);
        lab.form(3);
        lab.web(1, "web", 4, &SITE_FLAGS);
        wait_until_served(&lab, 4);
        let containers = lab.all_containers(&[1, 2, 3, 4], "web");
        assert_eq!(containers.len(), 4);
        Self { lab, previous, steps: 0, containers }
    }

    fn upgrade_host(&mut self, host: usize, settings: &str) {
        let program = Path::new(crate::lab::program());
        self.lab.replace_daemon(host, program, settings);
        self.check_cluster_works();
    }

    fn downgrade_host(&mut self, host: usize) {
        self.lab.replace_daemon(host, &self.previous, NONE);
        let pid = format!("pid={},", self.lab.exec(host, &["cat", "/run/lab-swarm.pid"]).out);
        self.lab.until("the earlier release has the DNS port", || {
            self.lab.exec(host, &["ss", "-lunp", "sport = 10053"]).out.contains(&pid)
        });
        self.check_cluster_works();
    }

    /// Waits until all nodes are ready and every manager accepts a write; the containers must be
    /// unchanged.
    fn check_cluster_works(&mut self) {
        self.lab.until("all are ready and all managers answer", || {
            let managing = |by| {
                let status =
                    self.lab.try_swarm(by, &["node", "ls", "--format", "{{.ManagerStatus}}"]);
                let up = |line: &&str| ["Leader", "Reachable"].contains(line);
                status.out.lines().filter(up).count()
            };
            self.lab.ready() == 4 && [1, 2, 3].iter().all(|by| managing(*by) == 3)
        });
        for by in [1, 2, 3] {
            self.steps += 1;
            let step = format!("step={}", self.steps);
            let line = ["service", "update", "--detach", "--label-add", &step, "web"];
            self.lab.until(&format!("{step}, written by host {by}"), || {
                self.lab.try_swarm(by, &line).ok
            });
        }
        let shown = self.lab.swarm(3, &["service", "inspect", "web"]);
        assert!(shown.contains(&format!("\"step\": \"{}\"", self.steps)), "{shown}");
        assert_eq!(self.lab.all_containers(&[1, 2, 3, 4], "web"), self.containers);
    }

    /// Restarts the leader, without a change of its program, until the given host leads.
    fn make_leader(&mut self, host: usize, programs: &[(usize, &Path)]) {
        for _ in 0..12 {
            let Some(now) = leader(&self.lab, 1) else { continue };
            if now == host {
                return;
            }
            let (_, program) = programs.iter().find(|(it, _)| *it == now).unwrap();
            let settings = if *program == self.previous { NONE } else { HELD };
            self.lab.replace_daemon(now, program, settings);
            self.check_cluster_works();
        }
        panic!("host {host} does not come to lead");
    }
}

fn previous_release() -> Option<PathBuf> {
    let path = std::env::var_os("SWARM_PREVIOUS").map(PathBuf::from);
    if path.is_none() {
        crate::skip::skip("SWARM_PREVIOUS names no previous release; see scripts/test.sh mixed");
    }
    path
}

#[test]
fn rolling_upgrade_and_downgrade_lose_no_request_and_no_container() {
    let Some(previous) = previous_release() else { return };
    let mut it = Upgrade::begin(previous.clone());
    under_load(1..=4, || upgrade_and_downgrade(&mut it, &previous));
}

fn upgrade_and_downgrade(it: &mut Upgrade, previous: &Path) {
    // A worker is upgraded, downgraded, and upgraded again.
    it.upgrade_host(4, NONE);
    it.downgrade_host(4);
    it.upgrade_host(4, NONE);
    // An old leader works with new followers.
    let old = leader(&it.lab, 1).unwrap();
    let followers: Vec<usize> = (1..=3).filter(|host| *host != old).collect();
    it.upgrade_host(followers[0], HELD);
    // A new leader works with old followers.
    let new = Path::new(crate::lab::program());
    let programs = [(followers[0], new), (followers[1], previous), (old, previous)];
    it.make_leader(followers[0], &programs);
    it.upgrade_host(followers[1], HELD);
    assert_eq!(format(&it.lab, followers[0]), Some(8), "one manager does not know format 9");
    it.upgrade_host(old, HELD);
    // All managers are new, but the format is held back: any of them may return to the previous
    // release.
    assert_eq!(format(&it.lab, 1), Some(8));
    it.downgrade_host(followers[1]);
    it.upgrade_host(followers[1], HELD);
    // Every manager gets the setting that permits the new format; the leader's setting counts.
    for host in [1, 2, 3] {
        it.lab.replace_daemon(host, new, FREE);
        it.check_cluster_works();
    }
    it.lab.until("the format is raised", || (1..=3).all(|host| format(&it.lab, host) == Some(9)));
    it.check_cluster_works();
    let lab = &it.lab;

    // From now on no manager can return to the previous release: its log names the reason, and the
    // other nodes work on.
    let downgrade_host = followers[1];
    lab.replace_daemon(downgrade_host, previous, NONE);
    lab.until("the old release says why it cannot", || {
        // The old release detects the format in the state or in the log, whichever it reads first.
        let words = ["version 0.9 is not known to this program", "has format 9, and this release"];
        words.iter().any(|words| lab.log(downgrade_host).contains(words))
    });
    let by = followers[0];
    let update = ["service", "update", "--detach", "--label-add", "without=one", "web"];
    lab.until("the others go on", || lab.try_swarm(by, &update).ok);
    it.upgrade_host(downgrade_host, FREE);
    let lab = &it.lab;

    // A worker of the old release cannot become a manager.
    lab.replace_daemon(4, previous, NONE);
    lab.until("the worker is back", || lab.ready() == 4);
    lab.swarm(1, &["node", "promote", "host-4"]);
    lab.until("it is told which release is needed", || {
        lab.log(4).contains("the cluster version is 0.9, but this node runs 0.8")
    });
    lab.replace_daemon(4, new, FREE);
    lab.until("it is a manager as soon as it is upgraded", || {
        lab.try_swarm(4, &["node", "ls", "--format", "{{.ManagerStatus}}"])
            .out
            .lines()
            .filter(|line| ["Leader", "Reachable"].contains(line))
            .count()
            == 4
    });
    assert_eq!(lab.all_containers(&[1, 2, 3, 4], "web"), it.containers);
}

#[test]
fn moved_volume_and_its_backup_survive_an_upgrade() {
    let Some(previous) = previous_release() else { return };
    let lab = Lab::hosts_of(3, &previous, NONE);
    lab.form(1);
    let swarm = |line: &str| lab.try_swarm(1, &line.split(' ').collect::<Vec<_>>());
    let succeeds = |line: &str| lab.swarm(1, &line.split(' ').collect::<Vec<_>>());
    let run = |script: &str| lab.try_swarm(1, &["exec", "db.1", "sh", "-c", script]).out;
    let has = |host, rows: &str| {
        let is_there =
            || lab.containers(host, "db").len() == 1 && run("echo $(cat /data/rows)") == rows;
        lab.until(&format!("host {host} has the rows {rows}"), is_there);
    };
    let place = ["--mount", "source=data,target=/data", "--constraint", "node.hostname==host-2"];
    lab.web(1, "db", 1, &[&place[..], &["--stop-signal", "KILL"]].concat());
    run("echo 1 >>/data/rows");
    succeeds("service update --constraint-rm node.hostname==host-2 db");
    succeeds("volume move data host-3");
    has(3, "1");
    run("echo 2 >>/data/rows");
    let backups = crate::lab::disk(3).join("backups");
    std::fs::create_dir(&backups).unwrap();
    succeeds(&format!("volume backup host-3/data --to {}", backups.display()));
    run("echo 3 >>/data/rows");

    let containers = lab.containers(3, "db");
    for host in [3, 2, 1] {
        lab.replace_daemon(host, Path::new(crate::lab::program()), FREE);
    }
    lab.until("the format is raised", || lab.ready() == 3 && format(&lab, 1) == Some(9));
    lab.until("the copies are told apart", || {
        let listed = swarm("volume ls --format {{.Node}}:{{.Copy}}").out;
        listed.contains("host-2:superseded") && listed.contains("host-3:current")
    });
    assert_eq!(lab.containers(3, "db"), containers);

    // The version from before the move is constrained to the host with the old copy.
    succeeds("service rollback --detach db");
    lab.until("it waits", || swarm("status").out.contains("data-blocked of db"));
    assert!(lab.containers(2, "db").is_empty());
    succeeds("service update --detach --constraint-rm node.hostname==host-2 db");
    has(3, "1 2 3");
    succeeds(&format!("volume restore data --from {}", backups.display()));
    has(3, "1 2");
    let moved = swarm("volume move data host-2");
    assert!(moved.ok && moved.err.contains("kept as the volume data-before-"), "{}", moved.err);
    has(2, "1 2");
}

#[test]
fn a_volume_of_an_older_agent_fails_over_only_after_that_has_fenced_itself() {
    let Some(previous) = previous_release() else { return };
    let lab = Lab::hosts_of(3, &previous, NONE);
    lab.form(1);
    for host in [1, 3] {
        lab.replace_daemon(host, Path::new(crate::lab::program()), FREE);
    }
    lab.until("the format is raised", || lab.ready() == 3 && format(&lab, 1) == Some(9));
    let swarm = |line: &str| lab.swarm(1, &line.split(' ').collect::<Vec<_>>());
    swarm("node update --availability pause host-1");
    swarm("node update --availability pause host-3");
    lab.web(
        1,
        "db",
        1,
        &["--once", "--mount", "source=data,target=/data", "--stop-grace-period", "5s"],
    );
    swarm("node update --availability active host-3");
    swarm("volume copy data host-3 --every 5s --failover");
    lab.act(&["isolate", "2"]);
    lab.until("the service runs on the standby", || !lab.containers(3, "db").is_empty());
    assert_eq!(lab.writers(2, "db"), 0);
}

#[test]
fn the_advised_command_ends_the_wait_of_an_upgrade_for_a_lost_manager() {
    let Some(previous) = previous_release() else { return };
    let lab = Lab::hosts_of(3, &previous, NONE);
    lab.form(3);
    for host in [2, 1] {
        lab.replace_daemon(host, Path::new(crate::lab::program()), FREE);
    }
    lab.act(&["stop", "3"]);
    let mut line = String::new();
    lab.until("the leader waits for host 3", || {
        let status = [1, 2].map(|host| lab.try_swarm(host, &["status"]).out).join("\n");
        status
            .lines()
            .find(|it| it.contains("waiting for host-3 (unreachable"))
            .map(|it| it.clone_into(&mut line))
            .is_some()
    });
    lab.swarm(
        1,
        &Vec::from_iter(crate::pasted_advice::advised(&line, "node replace").split(' ').skip(1)),
    );
    lab.until("the format is raised", || format(&lab, 1) == Some(9));
}
