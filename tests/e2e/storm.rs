//! Promise P15: a leader keeps its leadership and needs little memory while a thousand nodes with
//! ten thousand tasks send many reports.
//!
//! The managers are real, the nodes are a [`crowd`](crate::crowd). `./scripts/storm.sh` tests the
//! whole promise. In continuous integration the daemons are not optimised and share the machine, so
//! that the crowd is smaller and an election is permitted.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::crowd::{self, Crowd};
use crate::lab::{IMAGE, Lab};

/// The number of services to which the tasks belong.
const SERVICES: usize = 20;
/// The most resident memory of a manager, in KiB.
const MAX_MANAGER_MEMORY_KIB: usize = 1 << 20;

/// The value of a metric of a host's daemon.
fn metric(lab: &Lab, host: usize, name: &str) -> String {
    let page = lab.curl(host, "/metrics", &[]);
    let line = page.lines().find_map(|line| line.strip_prefix(name));
    line.unwrap_or_else(|| panic!("host {host} has no {name}:\n{page}")).trim().to_owned()
}

fn memory(lab: &Lab, host: usize) -> usize {
    let line =
        "sed -n 's/^VmHWM:[^0-9]*\\([0-9]*\\) kB/\\1/p' /proc/$(cat /run/lab-swarm.pid)/status";
    lab.exec(host, &["sh", "-c", line]).out.parse().unwrap()
}

/// A number from the environment (`scripts/storm.sh` sets it).
fn number<T: std::str::FromStr<Err: std::fmt::Debug>>(name: &str, default: T) -> T {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

#[test]
fn a_storm_of_reports_moves_no_leader() {
    let is_whole = std::env::var_os("CROWD").is_some();
    let nodes: u16 = number("CROWD", 100);
    let tasks = usize::from(nodes) * number("CROWD_TASKS", 10);
    let lab = Lab::cluster(3, 3);
    for host in 1..=3 {
        let name = lab.exec(host, &["hostname"]).out;
        lab.swarm(1, &["node", "update", "--availability", "drain", &name]);
    }
    let token = lab.swarm(1, &["join-token", "--quiet", "worker"]);
    let managers = [1, 2, 3].map(|host| std::net::SocketAddr::from(([10, 99, 0, host], 2377)));
    let crowd = Arc::new(Crowd::default());
    std::thread::scope(|scope| {
        let _end = EndOnDrop(&crowd);
        for (host, part) in
            (1..).zip([0..nodes / 3, nodes / 3..nodes / 3 * 2, nodes / 3 * 2..nodes])
        {
            let (lab, crowd, token) = (&lab, &crowd, &token);
            scope.spawn(move || {
                lab.in_network_namespace(host, || crowd::gather(crowd, token, &managers, part))
            });
        }
        let count = |number: &std::sync::atomic::AtomicUsize| number.load(Ordering::Relaxed);
        lab.until("the crowd is there", || count(&crowd.connected) == usize::from(nodes));
        let term = metric(&lab, 1, "swarm_raft_term ");
        for service in 0..SERVICES {
            let (name, replicas) = (format!("s{service}"), (tasks / SERVICES).to_string());
            lab.swarm(
                1,
                &["service", "create", "--detach", "--name", &name, "--replicas", &replicas, IMAGE],
            );
        }
        lab.until("all tasks run", || count(&crowd.running) == tasks);
        let before = crowd.committed.load(Ordering::Relaxed);
        // Each node sends four heartbeats per second.
        crowd.storm.store(4 * number("CROWD_SECONDS", 1), Ordering::Relaxed);
        let enough = u64::try_from(tasks).unwrap() * 10;
        lab.until("every task was reported ten times", || {
            // The API must answer during the reports.
            let listed = lab.try_swarm(2, &["service", "ls", "--quiet"]);
            assert!(!is_whole || listed.ok, "{}", listed.err);
            crowd.committed.load(Ordering::Relaxed) > before + enough
        });
        crowd.storm.store(0, Ordering::Relaxed);
        let used = [1, 2, 3].map(|host| memory(&lab, host));
        println!("{nodes} nodes, {tasks} tasks: managers took {used:?} KiB at most");
        assert!(
            used.iter().all(|used| *used < MAX_MANAGER_MEMORY_KIB),
            "managers took {used:?} KiB"
        );
        let (lost, last) = (count(&crowd.lost), metric(&lab, 1, "swarm_raft_term "));
        println!("{lost} sessions began anew; the term was {term} and is {last}");
        assert!(!is_whole || term == last, "there was an election");
        lab.until("all nodes are ready", || lab.ready() == usize::from(nodes) + 3);
        // The script prints how long the dashboard takes to draw all tasks, and what it costs an idle manager.
        let idle_seconds = if is_whole { "30" } else { "0" };
        lab.browser(&["tests/dashboard/measure-load.mjs", &tasks.to_string(), idle_seconds]);
    });
}

/// Ends the crowd even if the test fails.
struct EndOnDrop<'a>(&'a Crowd);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.over.store(true, Ordering::Relaxed);
    }
}
