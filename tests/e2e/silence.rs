//! Faults that close no connection: a paused daemon, and a host whose packets are dropped (docs/operating/failures.md).

mod databases;
mod fencing;
mod replacements;
mod routing;

use std::thread::sleep;
use std::time::Duration;

use crate::lab::{IMAGE, Lab};
use crate::load::{SITE_FLAGS, under_load, wait_until_served};

const HOSTS: [usize; 4] = [1, 2, 3, 4];
/// Calls `web` by name, and logs each result.
const CLIENT: &str =
    "while sleep 0.25; do timeout 5 wget -qO/dev/null http://web/ && echo ok || echo failed; done";
/// The time after a fault in which a wrong decision of the managers would show.
const AFTERMATH: Duration = Duration::from_secs(5);

fn swarm(lab: &Lab, line: &str) -> String {
    lab.swarm(1, &line.split_whitespace().collect::<Vec<_>>())
}

/// Creates a service that runs a script.
fn create(lab: &Lab, flags: &str, script: &str) {
    let line = format!(
        "service create --no-resolve-image --update-monitor 1s --stop-grace-period 1s {flags}"
    );
    lab.swarm(1, &line.split_whitespace().chain([IMAGE, "sh", "-c", script]).collect::<Vec<_>>());
}

/// Four hosts with a replicated site, a global service, and a client that is pinned to host 4.
struct Workload {
    lab: Lab,
    containers: Vec<(String, String)>,
}

impl Workload {
    fn new(managers: usize, web_flags: &[&str]) -> Self {
        let lab = Lab::cluster(HOSTS.len(), managers);
        lab.web(
            1,
            "web",
            4,
            &[&SITE_FLAGS[..], &["--update-monitor", "1s", "--stop-grace-period", "1s"], web_flags]
                .concat(),
        );
        create(&lab, "--name agent --mode global", "exec sleep inf");
        wait_until_served(&lab, HOSTS.len());
        create(&lab, "--name client --constraint node.hostname==host-4", CLIENT);
        Self { containers: Self::running(&lab), lab }
    }

    fn running(lab: &Lab) -> Vec<(String, String)> {
        ["web", "agent", "client"].iter().flat_map(|it| lab.all_containers(&HOSTS, it)).collect()
    }

    /// Gives the lab one command, and another after some seconds. The same containers must run afterwards.
    fn survive(&self, fault: &[&str], seconds: u64, remedy: &[&str]) {
        self.lab.act(fault);
        sleep(Duration::from_secs(seconds));
        self.lab.act(remedy);
        self.lab.until("all nodes are ready", || self.lab.ready() == HOSTS.len());
        sleep(AFTERMATH);
        let running = Self::running(&self.lab);
        assert!(
            self.containers.iter().all(|it| running.contains(it)),
            "{fault:?}: {}",
            swarm(&self.lab, "service ps web agent client")
        );
        self.lab.until("needless replacements are gone", || {
            Self::running(&self.lab) == self.containers
        });
    }

    fn assert_no_call_failed(&self) {
        let log = self.lab.docker(4, &["logs", &self.lab.containers(4, "client")[0].0]);
        assert!(
            log.contains("ok") && !log.contains("failed"),
            "{} calls failed",
            log.matches("failed").count()
        );
    }
}

#[test]
fn a_silent_manager_or_a_stalled_worker_stops_no_container() {
    let it = Workload::new(1, &["--constraint", "node.role==worker"]);
    under_load(2..=4, || {
        it.survive(&["pause", "1"], 3, &["resume", "1"]);
        it.survive(&["isolate", "1"], 5, &["heal"]);
    });
    it.assert_no_call_failed();
    it.survive(&["isolate", "4"], 6, &["heal"]);
}

#[test]
fn a_paused_leader_of_three_stops_no_container() {
    let it = Workload::new(3, &[]);
    let managers = swarm(&it.lab, "node ls --format {{.ManagerStatus}}:{{.Hostname}}");
    let leader = managers.lines().find_map(|it| it.strip_prefix("Leader:host-")).unwrap();
    under_load(1..=4, || it.survive(&["pause", leader], 10, &["resume", leader]));
    it.assert_no_call_failed();
}

mod full {
    use super::*;

    #[test]
    fn traffic_leaves_half_of_the_hosts_while_their_replacements_are_held_back() {
        let it = Workload::new(1, &[]);
        let lab = &it.lab;
        lab.act(&["isolate", "2"]);
        lab.act(&["isolate", "3"]);
        let alive = lab.addresses(&[1, 4], "web");
        lab.until("the name has only tasks that respond", || {
            lab.resolve(4, "web", "tasks.web") == alive
        });
        let status =
            lab.try_swarm(1, &["status"]).out.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(
            status.contains("held back until") && status.contains("swarm node drain host-2 host-3"),
            "{status}"
        );
        assert_eq!(
            (lab.addresses(&[1, 4], "web"), lab.replicas(1, "agent")),
            (alive, "2/2".to_owned())
        );
        under_load(4..=4, || {
            swarm(lab, "node drain host-2 host-3");
            lab.until("the tasks are replaced", || lab.all_containers(&[1, 4], "web").len() == 4);
        });
    }

    #[test]
    fn a_hold_ends_early_only_for_a_service_without_a_reachable_replica() {
        let lab = Lab::cluster(3, 1);
        lab.web(1, "everywhere", 3, &[]);
        swarm(&lab, "node update --availability pause host-1");
        lab.web(1, "web", 2, &[]);
        swarm(&lab, "node update --availability active host-1");
        lab.act(&["isolate", "2"]);
        lab.act(&["isolate", "3"]);
        lab.until("both are down", || lab.ready() == 1);
        lab.until("the service runs again", || !lab.containers(1, "web").is_empty());
        assert_eq!(lab.containers(1, "everywhere").len(), 1);
    }

    #[test]
    fn hosts_that_return_one_by_one_after_a_power_failure_keep_their_share() {
        let it = Workload::new(1, &["--constraint", "node.role==worker"]);
        let shares = || HOSTS.map(|host| it.lab.containers(host, "web").len());
        for host in ["1", "2", "3", "4"] {
            it.lab.act(&["stop", host]);
        }
        for host in ["1", "2", "3", "4"] {
            it.lab.act(&["start", host]);
            sleep(Duration::from_secs(12));
        }
        it.lab.until("all replicas run", || shares().iter().sum::<usize>() == 4);
        assert!(shares()[1..].iter().all(|it| *it > 0), "{:?}", shares());
    }
}
