//! A run of a whole cluster: managers, agents, engines and networks, users and faults. After the last fault the cluster
//! must reach exactly the desired state, to the last container, DNS record and file.
//!
//! ```text
//!   users ─▶ api ─▶ raft ─▶ leader ─▶ dispatcher ══ session ══▶ agent ─▶ engine, network, files
//!                                          ▲                       │
//!             rules: view ◀── managers     └──── reports ◀─────────┘   rules: containers, sets
//! ```
//!
//! Everything between users and engines is production code; machines, network and engines are
//! simulated.

mod bootstrap;
mod engine;
mod fabric;
mod fault_injection;
mod final_checks;
mod links;
mod machine;
mod roles;
mod rules;
mod stability;
mod users;
mod watch;
mod watchdog;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use swarm_api::LocalApi;
use swarm_domain::node::{Node, Role};
use swarm_domain::{NodeId, RaftId};
use swarm_env::InjectedFaults;
use swarm_raft::PeerError;
use swarm_state::{Change, Object, Precondition, View};

use crate::clients::{self, Client, SharedOracle};
use crate::device::Death;
use crate::host::Membership;
use crate::net::{self, Host, HostState, Message, Net};
use crate::oracle::Oracle;
use crate::rng::Rng;
use crate::timeline::{Fault, FaultKind, Plan, Profile};
use crate::world::Outcome;
use machine::{Manager, ProcessEvent, Server};
use rules::{MachineSnapshot, Rules};
pub(crate) use stability::run_case;
use users::{RequestStats, User};
use watch::EventWatch;

/// The shortest time that can pass.
const TICK: Duration = Pace::EXACT.tick();
/// How long the cluster may take to form, and to recover after all faults have ended.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// The minimum number of successful requests: a run with fewer has tested nothing.
const MIN_SUCCESSFUL_REQUESTS: u64 = 20;

/// How finely a run divides time.
#[derive(Clone, Copy, Debug)]
struct Pace {
    /// The step of simulated time: no message arrives faster.
    tick_millis: u64,
    /// A machine without new messages takes part in only one of this many steps.
    idle_worker_ticks: u128,
    idle_manager_ticks: u128,
    /// The interval at which the rules are checked.
    check_millis: u64,
    /// The chance that a starting container passes a health check.
    health_permille: u64,
}

impl Pace {
    const EXACT: Self = Self {
        tick_millis: 1,
        idle_worker_ticks: 8,
        idle_manager_ticks: 1,
        check_millis: 50,
        health_permille: 300,
    };

    const fn tick(self) -> Duration {
        Duration::from_millis(self.tick_millis)
    }
}

/// A simulated cluster.
struct World {
    now: Duration,
    plan: Plan,
    servers: Vec<Server>,
    net: Net,
    oracle: SharedOracle,
    rules: Rules,
    pace: Pace,
    stats: Arc<Mutex<RequestStats>>,
    active: Vec<Fault>,
    back_at: BTreeMap<Host, Duration>,
    /// The removed nodes, by machine: the time at which each machine becomes another node, and the
    /// old id.
    leaving: BTreeMap<Host, (Duration, NodeId)>,
    /// Until when a fault may still affect a machine, or all machines: the strict rules wait that
    /// long.
    disturbed: BTreeMap<Host, Duration>,
    disturbed_all: Duration,
    fired: BTreeMap<FaultKind, u64>,
    rng: Rng,
    apis: BTreeMap<Host, LocalApi>,
    watches: Arc<Mutex<Vec<EventWatch>>>,
    is_over: Arc<AtomicBool>,
    has_users: bool,
    nodes: u16,
    /// The number of changes from worker to manager or back.
    roles_changed: u64,
    /// The directory for the files of all machines; dropping it deletes them.
    _run_dirs: tempfile::TempDir,
}

/// Runs a plan to its end.
pub(crate) fn run(seed: u64, plan: Plan, faults: InjectedFaults) -> Outcome {
    let mut world = World::new(seed, plan, faults, Pace::EXACT);
    world.run_scenario();
    world.outcome()
}

impl World {
    fn new(seed: u64, plan: Plan, faults: InjectedFaults, pace: Pace) -> Self {
        let mut rng = Rng::new(seed ^ 0x5157_4152_4d01);
        let net = Net::new(rng.fork(1));
        let kernels = fabric::Kernels::default();
        let run_dirs = machine::run_dirs();
        let servers = (0..plan.managers + plan.workers)
            .map(|host| {
                let dir = run_dirs.path().join(host.to_string());
                let mut server =
                    Server::new(host, rng.fork(100 + host as u64), net.clone(), &kernels, dir);
                server.set_faults(faults);
                server
            })
            .collect();
        Self {
            now: Duration::ZERO,
            plan,
            servers,
            net,
            oracle: Arc::new(Mutex::new(Oracle::new())),
            rules: Rules::default(),
            pace,
            stats: Arc::default(),
            active: Vec::new(),
            back_at: BTreeMap::new(),
            leaving: BTreeMap::new(),
            disturbed: BTreeMap::new(),
            disturbed_all: Duration::ZERO,
            fired: BTreeMap::new(),
            rng,
            apis: BTreeMap::new(),
            watches: Arc::default(),
            is_over: Arc::default(),
            has_users: false,
            nodes: 0,
            roles_changed: 0,
            _run_dirs: run_dirs,
        }
    }

    fn outcome(self) -> Outcome {
        let oracle = self.oracle.lock().unwrap();
        let (delivered, lost, order) = self.net.counts();
        let trace = Rng::new(oracle.trace() ^ order ^ delivered ^ lost.rotate_left(32)).next();
        let violation = oracle.violation().or(self.rules.violation.as_deref());
        let mut counts = oracle.counts.clone();
        counts.responses = self.stats.lock().unwrap().responses.clone();
        counts.started = self.rules.counts.started;
        counts.stopped = self.rules.counts.stopped;
        counts.lost_nodes = self.rules.counts.lost_nodes;
        counts.strict = self.rules.counts.strict;
        counts.new_versions =
            self.watches.lock().unwrap().iter().map(|it| it.told.len() as u64).sum();
        counts.turns = self.rules.updated_slots();
        counts.roles = self.roles_changed;
        Outcome {
            violation: violation.map(|it| format!("{it} (at {:?})", self.now)),
            counts,
            fired: self.fired.clone(),
            trace,
            lasted: self.now,
        }
    }

    fn run_scenario(&mut self) {
        self.bootstrap();
        self.has_users = true;
        self.disturbed_all = self.now + rules::SETTLE_DELAY;
        let managers: Vec<(Host, Manager)> = self.managers().collect();
        for (host, manager) in managers {
            self.start_clients(host, &manager);
        }
        let began = self.now;
        let mut faults = self.plan.faults.clone().into_iter().peekable();
        while self.now < began + self.plan.lasts && !self.has_failed() {
            while let Some(fault) = faults.next_if(|fault| began + fault.at <= self.now) {
                self.begin(fault);
            }
            self.expire();
            self.stutter();
            self.pass(Duration::from_millis(50));
        }
        self.heal();
        self.is_over.store(true, Ordering::Relaxed);
        self.pass(Duration::from_secs(5));
        self.check_final_state();
    }

    fn has_failed(&self) -> bool {
        self.rules.violation.is_some() || self.oracle.lock().unwrap().violation().is_some()
    }

    fn violate(&self, what: impl Into<String>) {
        self.oracle.lock().unwrap().violate(what.into());
    }

    fn managers(&self) -> impl Iterator<Item = (Host, Manager)> + '_ {
        self.servers.iter().filter_map(|it| it.manager().map(|manager| (it.host, manager.clone())))
    }

    /// The manager that regards itself as the leader.
    fn leader(&self) -> Option<(Host, Manager)> {
        self.managers().find(|(_, it)| it.raft.store().leadership().borrow().is_self)
    }

    /// The newest state of any running manager.
    fn view(&self) -> Option<View> {
        let views = self.managers().map(|(_, manager)| manager.raft.store().view());
        views.max_by_key(|view| view.position)
    }

    fn next_node(&mut self) -> NodeId {
        self.nodes += 1;
        let [high, low] = self.nodes.to_be_bytes();
        // The IDs are wide, as after a migration.
        NodeId::from_slice(&[[1].as_slice(), &[0xd0; 14], &[high, low]].concat()).unwrap()
    }

    /// Lets time pass until a condition is true; after `limit` the run fails with `problem`.
    fn until(&mut self, limit: Duration, problem: &str, is_true: impl Fn(&Self) -> bool) {
        let deadline = self.now + limit;
        while !is_true(self) && !self.has_failed() {
            if self.now >= deadline {
                let describe_state = self.describe_state();
                return self
                    .violate(format!("liveness: {problem} within {limit:?}\n{describe_state}"));
            }
            self.pass(Duration::from_millis(50));
        }
    }

    fn pass(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until && !self.has_failed() {
            self.tick();
            let millis = self.now.as_millis();
            if millis.is_multiple_of(50) {
                self.servers.iter().for_each(|server| server.watchdog.step(self.now));
                self.restart();
            }
            if millis.is_multiple_of(self.pace.check_millis.into()) {
                self.follow_roles();
                self.check_rules();
            }
            if millis.is_multiple_of(500) {
                self.servers
                    .iter()
                    .for_each(|server| server.engine.check_health(self.pace.health_permille));
            }
            if millis.is_multiple_of(40 * u128::from(self.pace.check_millis)) {
                for (host, manager) in self.managers() {
                    let view = manager.raft.store().view();
                    self.oracle.lock().unwrap().state(host, &view);
                }
            }
        }
    }

    fn tick(&mut self) {
        let tick = self.pace.tick();
        let until = self.now + tick;
        let first = self.rng.index(self.servers.len());
        for at in 0..self.servers.len() {
            let host = (first + at) % self.servers.len();
            if self.servers[host].paused_until > self.now {
                continue;
            }
            let messages = self.net.arrived(host, self.now);
            if !self.servers[host].is_running() {
                self.refuse(host, messages);
                continue;
            }
            if !self.servers[host].is_due(until, self.pace, &messages) {
                continue;
            }
            let event = self.servers[host].step(until, tick, messages, &self.oracle);
            if let Some(event) = event {
                self.handle_event(host, event);
            }
        }
        self.now = until;
    }

    /// Refuses connections, as the kernel of a host does whose process has ended, unless the host
    /// is off.
    fn refuse(&self, host: Host, messages: Vec<Message>) {
        if self.net.machine(host) != HostState::Refuses {
            return;
        }
        for message in messages {
            match message {
                Message::Request { id, from, to, .. } => {
                    let reason = "refused".to_owned();
                    let refused = PeerError::Unreachable { addr: to.addr, reason };
                    self.net.respond(host, from, id, Err(refused));
                }
                Message::Packet { conn, end, .. } => self.net.reset(conn, end),
                Message::Reply { .. } | Message::Due { .. } => {}
            }
        }
    }

    fn handle_event(&mut self, host: Host, event: ProcessEvent) {
        match event {
            ProcessEvent::Works => {}
            ProcessEvent::Manages(manager) => {
                let (oracle, env) = (&self.oracle, manager.env.clone());
                let server = &self.servers[host];
                let raft = manager.raft.clone();
                server.spawn(clients::follow(host, raft.clone(), env, Arc::clone(oracle)));
                server.spawn(clients::observe(host, raft, Arc::clone(oracle)));
                if self.has_users {
                    self.start_clients(host, &manager);
                }
            }
            ProcessEvent::Died(death) => {
                self.servers[host].kill(death);
                let pause = self.rng.millis(300, 3_000);
                self.back_at.insert(host, self.now + pause);
                self.disturb(host, pause);
            }
            ProcessEvent::Refused(error) => {
                if self.active.is_empty() && self.is_calm(host) {
                    return self.violate(format!("P4: host {host} does not start: {error}"));
                }
                self.servers[host].kill(Death::Aborted);
                self.back_at.insert(host, self.now + Duration::from_secs(1));
            }
        }
        self.apis.retain(|host, _| self.servers[*host].manager().is_some());
    }

    fn user(&mut self, host: Host, number: u64) -> User {
        let server = &self.servers[host];
        let manager = server.manager().unwrap().clone();
        let (env, store, scope) = (manager.env, manager.raft.store(), manager.scope);
        let me = (server.node.unwrap_or_default(), net::addr(host));
        let start = || users::api(&env, store, manager.services.dispatcher, me, &scope);
        let api = self.apis.entry(host).or_insert_with(|| server.enter(start).unwrap());
        User {
            api: api.clone(),
            env,
            rng: self.rng.fork(number),
            // Every request in a big cluster concerns hundreds of nodes, so that fewer requests are
            // simulated.
            pace: if self.is_big() { (2_000, 8_000) } else { (100, 1_500) },
            stats: Arc::clone(&self.stats),
            is_over: Arc::clone(&self.is_over),
        }
    }

    /// Starts users and clients at a manager that has started.
    fn start_clients(&mut self, host: Host, manager: &Manager) {
        self.apis.remove(&host);
        let client = Client {
            handle: manager.raft.clone(),
            env: manager.env.clone(),
            oracle: Arc::clone(&self.oracle),
            rng: self.rng.fork(7),
            pace: (200, 2_000),
            is_over: Arc::clone(&self.is_over),
        };
        self.servers[host].spawn(client.run());
        let user = self.user(host, 8);
        if !self.is_big() {
            self.watch(host, user.api.clone(), manager.raft.store());
        }
        self.servers[host].spawn(user.run());
    }

    fn restart(&mut self) {
        let now = self.now;
        let view = self.view();
        let is_known = |node: NodeId| view.as_ref().is_some_and(|view| view.node(node).is_some());
        let others = self.leaving.extract_if(.., |_, (at, node)| *at <= now && is_known(*node));
        for (host, (_, node)) in others {
            let managers = view.iter().flat_map(|view| view.managers());
            self.servers[host].managers = managers.map(|(_, part)| part.addr).collect();
            self.servers[host].reset_as_new_node(node);
            self.back_at.insert(host, now + TICK);
        }
        let due: Vec<Host> =
            self.back_at.iter().filter(|(_, at)| **at <= self.now).map(|(host, _)| *host).collect();
        for host in due {
            self.back_at.remove(&host);
            if !self.servers[host].is_running() {
                self.servers[host].start(self.now);
                self.disturb(host, Duration::ZERO);
            }
        }
    }

    fn disturb(&mut self, host: Host, lasts: Duration) {
        let until = self.now + lasts + rules::SETTLE_DELAY;
        let known = self.disturbed.entry(host).or_default();
        *known = until.max(*known);
    }

    fn is_calm(&self, host: Host) -> bool {
        let until = self.disturbed.get(&host).copied().unwrap_or_default();
        self.now > until.max(self.disturbed_all)
    }

    /// Checks the rules against the current state of all machines.
    fn check_rules(&mut self) {
        let Some(view) = self.view() else { return };
        let machines: Vec<MachineSnapshot> = self
            .servers
            .iter()
            .filter_map(|server| {
                let set = server.agent().map(|agent| Arc::clone(&agent.assignments().borrow()));
                Some(MachineSnapshot {
                    host: server.host,
                    node: server.node?,
                    containers: server.engine.model.containers(),
                    actions: server.engine.take_actions(),
                    set,
                    is_calm: self.is_calm(server.host),
                })
            })
            .collect();
        self.rules.check(&view, &machines);
    }

    fn is_big(&self) -> bool {
        self.plan.profile == Profile::Big
    }
}
