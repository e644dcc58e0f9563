//! One run: a single thread steps machines, network, clients, faults and the operator through
//! simulated time; then all faults end, and the run checks that no acknowledged write is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use swarm_domain::RaftId;
use swarm_env::InjectedFaults;
use swarm_raft::{Error, RaftMemberHandle};
use swarm_state::Change;

use crate::clients::{self, Client, SharedOracle};
use crate::device::Death;
use crate::host::{Membership, ProcessEvent, Server};
use crate::net::{self, Host, HostState, Message, Net};
use crate::operator::{self, MembershipChange, NextAction, Operator, StepResult};
use crate::oracle::{Counts, Oracle};
use crate::rng::Rng;
use crate::timeline::{Fault, FaultKind, Plan};

/// The step of simulated time: no message arrives faster.
const TICK: Duration = Duration::from_millis(1);
/// The interval at which faults are injected, the operator acts and the invariants are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// How long the cluster may take to form, and to recover after all faults have ended.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(45);
/// The minimum number of acknowledged writes: a run with fewer has tested nothing.
const MIN_ACKNOWLEDGED_WRITES: u64 = 40;

/// The result of a run.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    pub(crate) violation: Option<String>,
    pub(crate) counts: Counts,
    pub(crate) fired: BTreeMap<FaultKind, u64>,
    /// A digest of all observations in their order: two runs of one seed must have the same.
    pub(crate) trace: u64,
    pub(crate) lasted: Duration,
}

/// A simulated cluster.
pub(crate) struct World {
    now: Duration,
    servers: Vec<Server>,
    net: Net,
    oracle: SharedOracle,
    operator: Operator,
    plan: Plan,
    active: Vec<Fault>,
    /// The time of the next start, for machines that are off or whose process has ended.
    back_at: BTreeMap<Host, Duration>,
    fired: BTreeMap<FaultKind, u64>,
    rng: Rng,
    is_over: Arc<AtomicBool>,
    has_clients: bool,
}

/// Runs a plan to its end.
pub(crate) fn run(seed: u64, plan: Plan, faults: InjectedFaults) -> Outcome {
    let mut world = World::new(seed, plan, faults);
    world.run_scenario();
    let oracle = world.oracle.lock().unwrap();
    let (delivered, lost, order) = world.net.counts();
    let trace = Rng::new(oracle.trace() ^ order ^ delivered ^ lost.rotate_left(32)).next();
    Outcome {
        violation: oracle.violation().map(|it| format!("{it} (at {:?})", world.now)),
        counts: oracle.counts.clone(),
        fired: world.fired.clone(),
        trace,
        lasted: world.now,
    }
}

impl World {
    /// A cluster whose machines are all off.
    fn new(seed: u64, plan: Plan, faults: InjectedFaults) -> Self {
        let mut rng = Rng::new(seed ^ 0x5157_4152_4d00);
        let net = Net::new(rng.fork(1));
        let hosts = (plan.managers + 2).min(7);
        let servers = (0..hosts)
            .map(|host| Server::new(host, rng.fork(100 + host as u64), net.clone(), faults))
            .collect();
        Self {
            now: Duration::ZERO,
            servers,
            net,
            oracle: Arc::new(Mutex::new(Oracle::new())),
            operator: Operator::default(),
            plan,
            active: Vec::new(),
            back_at: BTreeMap::new(),
            fired: BTreeMap::new(),
            rng,
            is_over: Arc::default(),
            has_clients: false,
        }
    }

    fn run_scenario(&mut self) {
        self.bootstrap();
        self.has_clients = true;
        let handles: Vec<(Host, RaftMemberHandle)> = self.running().collect();
        for (host, handle) in handles {
            self.clients(host, &handle);
        }
        let began = self.now;
        let mut faults = self.plan.faults.clone().into_iter().peekable();
        while self.now < began + self.plan.lasts && !self.has_failed() {
            while let Some(fault) = faults.next_if(|fault| began + fault.at <= self.now) {
                self.begin(fault);
            }
            self.expire();
            self.pass(CHECK_INTERVAL);
        }
        self.heal();
        self.pass(Duration::from_secs(3));
        self.is_over.store(true, Ordering::Relaxed);
        self.converge();
        self.check_final_state();
    }

    fn has_failed(&self) -> bool {
        self.oracle.lock().unwrap().violation().is_some()
    }

    fn violate(&self, what: impl Into<String>) {
        self.oracle.lock().unwrap().violate(what.into());
    }

    fn running(&self) -> impl Iterator<Item = (Host, RaftMemberHandle)> + '_ {
        self.servers.iter().filter_map(|it| it.handle().map(|handle| (it.host, handle.clone())))
    }

    /// Describes the state of every machine and the operator's pending changes, for a failure's message.
    fn describe_state(&self) -> String {
        let mut lines = vec![format!("  the operator wants {:?}", self.operator.wants)];
        for server in &self.servers {
            let Some(membership) = server.membership else { continue };
            let (host, id) = (server.host, membership.raft_id);
            let state = match server.handle() {
                None if server.is_running() => "is starting".to_owned(),
                None => "does not run".to_owned(),
                Some(handle) => {
                    let now = *handle.store().leadership().borrow();
                    let members = handle.members().borrow().clone();
                    let (voters, learners) = (members.voters, members.learners);
                    format!("{:?} {now:?} {voters:?} {learners:?}", handle.progress())
                }
            };
            lines.push(format!("  host {host}, member {id}: {state}"));
        }
        lines.join("\n")
    }

    /// The first manager initializes the cluster, the others join it.
    fn bootstrap(&mut self) {
        let node = self.operator.node();
        self.servers[0].membership = Some(Membership { raft_id: RaftId(1), node });
        self.oracle.lock().unwrap().raft_id(1);
        self.servers[0].start(self.now);
        self.until(CONVERGENCE_TIMEOUT, "the first member did not start", |world| {
            world.servers[0].handle().is_some()
        });
        let Some(handle) = self.servers[0].handle().cloned() else { return };
        let mut first: Vec<Change> = clients::registers();
        first.push(operator::node_change(node));
        first.push(Change::JoinManager { node, addr: net::addr(0) });
        let is_begun = Arc::new(AtomicBool::new(false));
        let begun = Arc::clone(&is_begun);
        self.servers[0].spawn(async move {
            begun.store(handle.bootstrap(first).await.is_ok(), Ordering::Relaxed);
        });
        self.until(CONVERGENCE_TIMEOUT, "the cluster did not begin", |_| {
            is_begun.load(Ordering::Relaxed)
        });
        for host in 1..self.plan.managers {
            self.operator.want_member(host);
        }
        self.until(CONVERGENCE_TIMEOUT, "the cluster was not formed", |world| {
            world.operator.wants.is_empty()
        });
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
            self.pass(CHECK_INTERVAL);
        }
    }

    fn pass(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until && !self.has_failed() {
            self.tick();
            if self.now.as_millis().is_multiple_of(CHECK_INTERVAL.as_millis()) {
                self.restart();
                self.operate();
            }
            if self.now.as_millis().is_multiple_of(2_000) {
                self.compare();
            }
        }
    }

    fn tick(&mut self) {
        let until = self.now + TICK;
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
            let event = self.servers[host].step(until, messages, &self.oracle);
            if let Some(event) = event {
                self.handle_event(host, event);
            }
        }
        self.now = until;
    }

    /// Refuses connections, as the kernel of a host does whose process has ended, unless the host
    /// is off.
    fn refuse(&self, host: Host, messages: Vec<Message>) {
        for message in messages {
            if let Message::Request { id, from, to, .. } = message
                && self.net.machine(host) == HostState::Refuses
            {
                let reason = "refused".to_owned();
                let refused = swarm_raft::PeerError::Unreachable { addr: to.addr, reason };
                self.net.respond(host, from, id, Err(refused));
            }
        }
    }

    fn handle_event(&mut self, host: Host, event: ProcessEvent) {
        match event {
            ProcessEvent::Started(handle) => self.started(host, &handle),
            ProcessEvent::Died(death) => {
                self.servers[host].kill(death);
                let pause = self.rng.millis(300, 3_000);
                self.back_at.insert(host, self.now + pause);
            }
            ProcessEvent::Refused(Error::Io { .. }) => {
                self.servers[host].kill(Death::Aborted);
                self.back_at.insert(host, self.now + Duration::from_secs(1));
            }
            ProcessEvent::Refused(error) => {
                if self.servers[host].flipped.is_none() {
                    return self.violate(format!("P4: host {host} does not start: {error}"));
                }
                self.servers[host].kill(Death::Aborted);
                self.servers[host].is_quarantined = true;
                self.dismiss(host);
                self.operator.want_member(host);
            }
        }
    }

    fn dismiss(&mut self, host: Host) {
        if let Some(Membership { raft_id, node }) = self.servers[host].membership {
            self.operator.wants.push_back(MembershipChange::Gone { host, node, raft_id });
        }
    }

    fn started(&mut self, host: Host, handle: &RaftMemberHandle) {
        if let Some((what, least)) = self.servers[host].flipped.take() {
            let end = self.servers[host].device.end();
            if end < least {
                self.violate(format!(
                    "P4: host {host} started although {what} was damaged: its log ends at {end} \
                     and had reached {least}"
                ));
            }
        }
        let oracle = &self.oracle;
        let server = &self.servers[host];
        let Some(env) = server.env() else { return };
        server.spawn(clients::follow(host, handle.clone(), env, Arc::clone(oracle)));
        server.spawn(clients::observe(host, handle.clone(), Arc::clone(oracle)));
        if self.has_clients {
            self.clients(host, handle);
        }
    }

    fn clients(&mut self, host: Host, handle: &RaftMemberHandle) {
        for number in 0..self.plan.clients {
            let rng = self.rng.fork(number as u64);
            let Some(env) = self.servers[host].env() else { continue };
            let (handle, oracle) = (handle.clone(), Arc::clone(&self.oracle));
            let is_over = Arc::clone(&self.is_over);
            let client = Client { handle, env, oracle, rng, pace: (20, 300), is_over };
            self.servers[host].spawn(client.run());
        }
    }

    /// Starts the machines whose time to come back has been reached.
    fn restart(&mut self) {
        let due: Vec<Host> =
            self.back_at.iter().filter(|(_, at)| **at <= self.now).map(|(host, _)| *host).collect();
        for host in due {
            self.back_at.remove(&host);
            if !self.servers[host].is_running() && !self.servers[host].is_quarantined {
                self.net.set_machine(host, HostState::Refuses);
                self.servers[host].start(self.now);
            }
        }
    }

    fn operate(&mut self) {
        match self.operator.next(self.now) {
            NextAction::Idle => {}
            NextAction::Take(want) => {
                let leader =
                    self.running().find(|(_, handle)| handle.store().leadership().borrow().is_self);
                let Some((host, handle)) = leader else { return };
                let Some(env) = self.servers[host].env() else { return };
                let outcome = self.operator.take(self.now);
                self.servers[host].spawn(async move {
                    let done = operator::step(handle, env, want).await;
                    *outcome.lock().unwrap() = Some(done);
                });
            }
            NextAction::StepResult(want, done) => self.operated(want, done),
        }
    }

    fn operated(&mut self, want: MembershipChange, done: StepResult) {
        match (want, done) {
            (MembershipChange::Member { host, node, .. }, StepResult::Joined(raft_id)) => {
                self.oracle.lock().unwrap().raft_id(raft_id.0);
                let server = &mut self.servers[host];
                server.membership = Some(Membership { raft_id, node });
                server.start(self.now);
                let found = MembershipChange::Member { host, node, raft_id: Some(raft_id) };
                self.operator.wants[0] = found;
            }
            (MembershipChange::Gone { host, .. }, StepResult::Gone) => {
                self.operator.wants.pop_front();
                let server = &mut self.servers[host];
                server.kill(Death::PowerCut);
                server.device.replace();
                server.membership = None;
                server.flipped = None;
                server.is_quarantined = false;
                self.back_at.remove(&host);
            }
            (_, StepResult::Votes) => drop(self.operator.wants.pop_front()),
            (_, StepResult::Nothing | StepResult::Joined(_) | StepResult::Gone) => {}
        }
    }

    fn compare(&self) {
        for (host, handle) in self.running() {
            self.oracle.lock().unwrap().state(host, &handle.store().view());
        }
    }
}

mod fault_injection;
mod fitness;

pub(crate) use fitness::{LeaderFault, inject_leader_fault};
