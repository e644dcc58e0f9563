//! Promise P15: three managers carry a large cluster without an election, in bounded memory, and without replacing
//! healthy tasks: while it is deployed, under many reports, when the leader is killed, and when a tenth of the nodes fails.
//!
//! The managers are real, the nodes are a [`crowd`](crate::crowd). `./scripts/stages/storm.sh` tests the
//! whole promise. In continuous integration the daemons are not optimised and share the machine, so
//! that the crowd is smaller, and elections and replaced tasks are permitted.
#![expect(clippy::disallowed_methods, reason = "it measures real times")]

mod workload;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use self::workload::Workload;
use crate::crowd::{self, Crowd, INGRESS_LABEL};
use crate::lab::{IMAGE, Lab, program, socket};

const MANAGERS: [usize; 3] = [1, 2, 3];
/// The simulated nodes have no overlay network, so each manager's host answers its own probes for them.
const ANSWER_PROBES: &str = "table ip crowd { chain output { type nat hook output priority -150; \
     oifname \"ov*\" ip protocol icmp redirect; }; }";
/// How long a phase may take.
const PHASE_TIMEOUT: Duration = Duration::from_secs(600);

/// A number from the environment (`scripts/stages/storm.sh` sets it).
fn number<T: std::str::FromStr<Err: std::fmt::Debug>>(name: &str, default: T) -> T {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// The most resident memory of a manager, in MiB.
const fn max_manager_memory(nodes: usize) -> usize {
    if nodes <= 1_000 { 1024 } else { 1536 }
}

fn address(manager: usize) -> SocketAddr {
    SocketAddr::from(([10, 99, 0, u8::try_from(manager).unwrap()], 2377))
}

fn count(number: &AtomicUsize) -> usize {
    number.load(Ordering::Relaxed)
}

/// Runs `swarm` against a manager, without entering its host. Returns the output if it succeeds.
fn swarm(host: usize, arguments: &[&str]) -> Option<String> {
    let address = format!("unix://{}", socket(host).display());
    let output = Command::new(program()).args(["-H", &address]).args(arguments).output().unwrap();
    let is_ok = output.status.success() || arguments == ["status"] && !output.stdout.is_empty();
    is_ok.then(|| String::from_utf8(output.stdout).unwrap())
}

/// The disruptions that a phase causes on purpose.
#[derive(Clone, Copy, Default)]
struct Expected {
    killed: Option<usize>,
    removed_tasks: usize,
}

/// The bytes that each manager has sent, and the term.
type Totals = ([usize; 3], usize);

struct Storm<'a> {
    lab: &'a Lab,
    crowd: &'a Crowd,
    nodes: usize,
    workload: Workload,
    /// Whether the whole promise is tested.
    is_strict: bool,
    /// The values at the end of the last phase.
    totals: Cell<Option<Totals>>,
    /// The parts of the promise that were broken so far.
    violations: RefCell<Vec<String>>,
}

impl Storm<'_> {
    /// The value of a metric of a host's daemon; 0 while it does not respond.
    fn metric(&self, host: usize, name: &str) -> usize {
        let page = self.lab.curl(host, "/metrics", &[]);
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.map_or(0, |it| it.parse().unwrap())
    }

    /// A field of a file in `/proc` of a host's daemon.
    fn process_field(&self, host: usize, file: &str, awk: &str) -> usize {
        let line = format!("awk '{awk}' /proc/$(cat /run/lab-swarm.pid)/{file}");
        self.lab.exec(host, &["sh", "-c", &line]).out.parse().unwrap()
    }

    fn leader(&self) -> usize {
        let leads = |host: &usize| self.metric(*host, "swarm_raft_is_leader") > 0;
        self.lab.until_some("there is a leader", || MANAGERS.into_iter().find(leads))
    }

    fn ready(&self, host: usize) -> usize {
        let listed = swarm(host, &["node", "ls", "--format", "{{.Status}}"]).unwrap_or_default();
        listed.lines().filter(|line| *line == "Ready").count()
    }

    fn wait(&self, what: &str, mut is_true: impl FnMut() -> bool) {
        let began = Instant::now();
        loop {
            let polled_at = Instant::now();
            if is_true() {
                return;
            }
            assert!(began.elapsed() < PHASE_TIMEOUT, "did not come true: {what}");
            std::thread::sleep(
                polled_at.elapsed().clamp(Duration::from_millis(250), Duration::from_secs(2)),
            );
        }
    }

    fn check(&self, what: &str, count: usize, limit: usize) {
        if count > limit {
            self.violations.borrow_mut().push(format!("{what}: {count}, expected at most {limit}"));
        }
    }

    /// Runs a phase, prints its row of the table, and checks the promise.
    fn phase(&self, name: &str, expected: Expected, run: impl FnOnce()) {
        let totals = || {
            let sent =
                MANAGERS.map(|it| self.metric(it, "swarm_dispatcher_assignment_bytes_total"));
            let term = self.metric(1, "swarm_raft_term");
            (sent, term)
        };
        let ticks = || MANAGERS.map(|it| self.process_field(it, "stat", "{print $14 + $15}"));
        let (before, ticks_before, began) =
            (self.totals.take().unwrap_or_else(totals), ticks(), Instant::now());
        run();
        let (seconds, ticks_after, after) = (began.elapsed().as_secs_f64(), ticks(), totals());
        self.totals.set(Some(after));
        // The counters of a manager that was restarted begin at zero.
        let growth = |before: usize, after: usize| after.checked_sub(before).unwrap_or(after);
        let sent = (0..3).map(|it| growth(before.0[it], after.0[it])).sum::<usize>() / 1_000_000;
        let cpu = [0, 1, 2]
            .map(|it| (growth(ticks_before[it], ticks_after[it]) as f64 / seconds).round());
        let memory =
            MANAGERS.map(|it| self.process_field(it, "status", "/^VmHWM/ {print $2}") >> 10);
        let mut reasons = BTreeMap::<String, usize>::new();
        for (manager, reason) in self.crowd.lost.lock().unwrap().drain(..) {
            if Some(manager) != expected.killed.map(address) {
                *reasons.entry(reason).or_default() += 1;
            }
        }
        let Crowd { attempts, stopped, removed, .. } = self.crowd;
        let [attempts, stopped, removed] =
            [attempts, stopped, removed].map(|it| it.swap(0, Ordering::Relaxed));
        let (lost, elections) = (reasons.values().sum(), growth(before.1, after.1));
        println!(
            "| {name} | {seconds:.1} | {cpu:?} | {memory:?} | {sent} | {attempts} | {lost} | {stopped} | {removed} \
             | {elections} |"
        );
        reasons.iter().for_each(|(reason, count)| println!("{count} sessions: {reason}"));
        let check = |what, count, limit| self.check(&format!("{name}: {what}"), count, limit);
        check("MiB of memory", memory.into_iter().max().unwrap(), max_manager_memory(self.nodes));
        if self.is_strict {
            check("lost sessions", lost, 0);
            check("stopped tasks", stopped, 0);
            check("removed tasks", removed, expected.removed_tasks);
            check("elections", elections, expected.killed.iter().count());
        }
    }

    fn wait_for_all_tasks(&self) {
        self.wait("all tasks run", || count(&self.crowd.running) == self.workload.tasks());
        // The witness knows every task of the global service as serving.
        self.wait("the witness has all endpoints", || {
            let set = self.crowd.witness.assignments.lock().unwrap();
            let monitor = set.endpoints.values().filter(|it| it.name == "monitor");
            monitor.flat_map(|it| &it.endpoints).filter(|it| it.serving).count() == self.nodes
        });
    }

    fn report_every_task(&self) {
        let enough = self.crowd.committed.load(Ordering::Relaxed) + 100 * self.nodes as u64;
        self.crowd.storm.store(number("CROWD_SECONDS", 1), Ordering::Relaxed);
        self.wait("the reports are committed", || {
            let listed = swarm(2, &["service", "ls", "--quiet", "--filter", "name=monitor"]);
            assert!(!self.is_strict || listed.is_some(), "the API does not respond");
            self.crowd.committed.load(Ordering::Relaxed) > enough
        });
        self.crowd.storm.store(0, Ordering::Relaxed);
    }

    /// Prints the median and the 99th percentile of the times of some commands.
    fn time_commands(&self, runs: usize) {
        let time = |name: &str, run: &dyn Fn(usize)| {
            let timed = |index| {
                let began = Instant::now();
                run(index);
                began.elapsed().as_millis()
            };
            let mut times: Vec<_> = (0..runs).map(timed).collect();
            times.sort_unstable();
            let (median, p99) = (times[runs / 2], times[(runs * 99).div_ceil(100) - 1]);
            println!("{name}: median {median} ms, 99th percentile {p99} ms");
        };
        let run = |index: usize, arguments: &[&str]| {
            let output = swarm(MANAGERS[index % 3], arguments);
            assert!(!self.is_strict || output.is_some(), "{arguments:?} has failed");
        };
        let create = |index| {
            let (name, running) = (format!("new{index}"), count(&self.crowd.running));
            run(index, &["service", "create", "-d", "--no-resolve-image", "--name", &name, IMAGE]);
            let began = Instant::now();
            while count(&self.crowd.running) <= running && began.elapsed().as_secs() < 30 {
                std::thread::sleep(Duration::from_millis(2));
            }
        };
        time("service ls", &|index| run(index, &["service", "ls"]));
        time("status", &|index| run(index, &["status"]));
        time("service create, until a node has the task", &create);
        self.wait("the new services are removed", || {
            let listed = swarm(1, &["service", "ls", "--quiet", "--filter", "name=new"]);
            listed
                .iter()
                .flat_map(|it| it.lines())
                .for_each(|id| drop(swarm(1, &["service", "rm", id])));
            listed.is_some_and(|it| it.is_empty())
        });
        self.wait_for_all_tasks();
    }

    fn kill_the_leader(&self, leader: usize) {
        self.lab.act(&["kill", &leader.to_string(), "daemon"]);
        self.wait("the other managers have all sessions", || {
            count(&self.crowd.connected) == self.nodes
                && !self.crowd.lost.lock().unwrap().is_empty()
        });
        self.lab.act(&["start", &leader.to_string(), "daemon"]);
        // A write returns when the manager that took it has applied it.
        let write = ["node", "update", "--label-add", "restarted=true", "host-1"];
        self.wait("it has caught up", || {
            swarm(leader, &write).is_some() && self.ready(leader) == self.nodes + 3
        });
    }

    fn lose_a_tenth(&self) {
        let lost = self.nodes.div_ceil(10);
        self.crowd.is_tenth_off.store(true, Ordering::Relaxed);
        self.wait("the nodes are down", || self.ready(1) <= self.nodes + 3 - lost);
        // The lost nodes still count their tasks, and those of the global service are not replaced.
        self.wait("their tasks are replaced", || {
            let listed =
                swarm(1, &["service", "ls", "--format", "{{.Replicas}}"]).unwrap_or_default();
            let is_complete =
                |line: &str| line.split_once('/').is_some_and(|(run, all)| run == all);
            !listed.is_empty() && listed.lines().all(is_complete)
        });
    }

    fn run(&self) {
        println!(
            "| phase | s | CPU, % | peak memory, MiB | sent, MB | connection attempts | sessions lost | tasks stopped \
             | tasks removed | elections |"
        );
        let nothing = Expected::default();
        let all_are_ready = || {
            self.wait("all are ready", || {
                count(&self.crowd.connected) == self.nodes && self.ready(1) == self.nodes + 3
            });
        };
        self.phase("nodes join", nothing, all_are_ready);
        let ingress = format!("engine.labels.{INGRESS_LABEL}==true");
        self.lab.swarm(1, &["update", "--ingress-constraint", &ingress]);
        self.phase("everything is deployed", nothing, || {
            self.workload.deploy(1);
            self.wait_for_all_tasks();
        });
        let idle = Duration::from_secs(if self.is_strict { 10 } else { 1 });
        self.phase("idle", nothing, || std::thread::sleep(idle));
        let runs = number("CROWD_COMMANDS", if self.is_strict { 100 } else { 2 });
        self.phase("commands", Expected { removed_tasks: runs, ..nothing }, || {
            self.time_commands(runs)
        });
        self.phase("100 reports for each node", nothing, || self.report_every_task());
        let leader = self.leader();
        let killed = Expected { killed: Some(leader), ..nothing };
        self.phase("the leader is killed, and catches up", killed, || self.kill_the_leader(leader));
        self.phase("a tenth of the nodes fails", nothing, || self.lose_a_tenth());
        // A task that returns in time stays, and its replacement is removed.
        let removed_tasks = count(&self.crowd.running).saturating_sub(self.workload.tasks());
        self.phase("they return", Expected { removed_tasks, ..nothing }, || {
            self.crowd.is_tenth_off.store(false, Ordering::Relaxed);
            all_are_ready();
            self.wait_for_all_tasks();
        });
        let violations = self.violations.take();
        assert!(violations.is_empty(), "{violations:#?}");
    }
}

#[test]
fn a_storm_of_reports_moves_no_leader() {
    let nodes: u16 = number("CROWD", 100);
    let workload = Workload::new(nodes.into(), number("CROWD_TASKS", 10));
    println!("{nodes} nodes, {} tasks, {} stacks\n", workload.tasks(), workload.stacks);
    let lab = Lab::cluster(3, 3);
    for host in MANAGERS {
        let name = lab.exec(host, &["hostname"]).out;
        lab.swarm(1, &["node", "update", "--availability", "drain", &name]);
        assert!(lab.exec(host, &["nft", ANSWER_PROBES]).ok);
    }
    let token = lab.swarm(1, &["join-token", "--quiet", "worker"]);
    let managers = MANAGERS.map(address);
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
        let is_strict = std::env::var_os("CROWD").is_some();
        Storm {
            lab: &lab,
            crowd: &crowd,
            nodes: nodes.into(),
            workload,
            is_strict,
            totals: Cell::default(),
            violations: RefCell::default(),
        }
        .run();
        if workload.tasks() <= 5_000 {
            // The script prints how long the dashboard takes to draw all tasks, and what it costs an idle manager.
            let (tasks, idle_seconds) =
                (workload.tasks().to_string(), if is_strict { "30" } else { "0" });
            lab.browser(&["tests/dashboard/measure-load.mjs", &tasks, idle_seconds]);
        }
    });
}

/// Ends the crowd even if the test fails.
struct EndOnDrop<'a>(&'a Crowd);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.over.store(true, Ordering::Relaxed);
    }
}
