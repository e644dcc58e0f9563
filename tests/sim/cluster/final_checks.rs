//! The end of a run: every service reaches its desired state, and DNS records resolve to its tasks; then all services are
//! removed, and nothing of them may be left.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use swarm_dns::NodeDnsRecords;
use swarm_domain::node::Reachability;
use swarm_domain::service::UpdateState;
use swarm_domain::{ServiceId, TaskId, TaskState};
use swarm_runtime::ContainerPhase;

use super::*;

/// The quarantine period of released addresses, plus a margin.
const ADDRESS_QUARANTINE: Duration = Duration::from_secs(75);
/// The period in which a converged cluster must start no container.
const QUIET_PERIOD: Duration = Duration::from_secs(5);

impl World {
    /// Describes the state of every machine, for a failure's message.
    pub(super) fn describe_state(&self) -> String {
        let mut lines = Vec::new();
        for server in &self.servers {
            let manager = server.manager().map(|it| {
                let store = it.raft.store();
                format!("{:?} {:?}", *store.leadership().borrow(), it.raft.progress())
            });
            let agent = server.agent().map(|it| {
                let at = it.assignments().borrow().position.index;
                format!("{:?} knows {at}", *it.connected().borrow())
            });
            let host = server.host;
            let running = server.engine.running().len();
            lines.push(format!("  host {host}: {manager:?}; {agent:?}; {running} containers run"));
        }
        if let Some(view) = self.view() {
            for service in view.services.values() {
                let mode = view.current_spec(service).map(|spec| spec.mode.clone());
                let update = service.update.as_ref().map(|it| it.state);
                let (name, removing) = (&service.name, service.removing);
                lines.push(format!("  {name}: {mode:?} {update:?} removing {removing}"));
                for task in view.tasks_of(service.id).filter(|it| it.is_live()) {
                    let (state, desired) = (task.status.state, task.desired);
                    let host = self.servers.iter().find(|it| it.node == task.node);
                    let host = host.filter(|it| it.node.is_some()).map(|it| it.host);
                    let why = &task.status.error;
                    let (id, slot) = (task.id, task.slot);
                    lines.push(format!("    {id} {slot:?} {state} of {desired} on {host:?} {why}"));
                }
            }
            for node in
                view.nodes.values().filter(|it| it.status.reachability != Reachability::Reachable)
            {
                lines.push(format!("  node {}: {:?}", node.id, node.status));
            }
        }
        lines.join("\n")
    }

    /// Checks that the cluster reaches the desired state, and that no trace is left of removed
    /// services.
    pub(super) fn check_final_state(&mut self) {
        self.until(CONVERGENCE_TIMEOUT, "a machine did not start", |world| {
            let is_up = |it: &Server| {
                it.agent().is_some() && (it.membership.is_none() || it.manager().is_some())
            };
            world.servers.iter().all(|it| it.node.is_none() || is_up(it))
        });
        self.until(CONVERGENCE_TIMEOUT, "nobody leads", |world| world.leader().is_some());
        self.act(User::settle, "the last wishes were not taken", |stats| stats.is_settled);
        self.until(
            CONVERGENCE_TIMEOUT + ADDRESS_QUARANTINE,
            "what was wished for did not come true",
            Self::is_in_desired_state,
        );
        self.await_convergence(CONVERGENCE_TIMEOUT, Self::dns_problem);
        self.await_convergence(CONVERGENCE_TIMEOUT, Self::roles);
        self.check_stability();
        self.act(User::clear, "the services were not removed", |stats| stats.is_cleared);
        self.await_convergence(CONVERGENCE_TIMEOUT, Self::leftover);
        if self.has_failed() {
            return;
        }
        self.await_convergence(CONVERGENCE_TIMEOUT, Self::event_problem);
        for (host, manager) in self.managers() {
            self.oracle.lock().unwrap().state(host, &manager.raft.store().view());
        }
        let view = self.view();
        let mut oracle = self.oracle.lock().unwrap();
        view.iter().for_each(|view| oracle.check_final_state(view));
        let done = self.stats.lock().unwrap().succeeded();
        if done < MIN_SUCCESSFUL_REQUESTS {
            oracle.violate(format!("coverage: only {done} requests of users succeeded"));
        }
    }

    /// Lets a user at the leader carry out `action`, and waits until all requests succeed.
    fn act<F>(
        &mut self,
        action: impl Fn(User) -> F,
        problem: &str,
        is_done: impl Fn(&RequestStats) -> bool,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        if self.has_failed() {
            return;
        }
        let Some((host, _)) = self.leader() else {
            return self.violate("liveness: the leader is gone and nothing is wrong");
        };
        let user = self.user(host, 9);
        self.servers[host].spawn(action(user));
        self.until(CONVERGENCE_TIMEOUT, problem, |world| is_done(&world.stats.lock().unwrap()));
    }

    /// Lets time pass until `problem` finds nothing; a problem that lasts longer than `limit` is a
    /// violation.
    fn await_convergence(&mut self, limit: Duration, problem: fn(&Self) -> Option<String>) {
        let deadline = self.now + limit;
        while !self.has_failed()
            && let Some(problem) = problem(self)
        {
            if self.now >= deadline {
                let describe_state = self.describe_state();
                return self.violate(format!("{problem}, for {limit:?}\n{describe_state}"));
            }
            self.pass(Duration::from_millis(50));
        }
    }

    /// I20: whether exactly the desired tasks run, and the managers' state agrees.
    pub(super) fn is_in_desired_state(&self) -> bool {
        let Some(view) = self.view() else { return false };
        let nodes = view.nodes.len();
        let mut running: BTreeSet<TaskId> = BTreeSet::new();
        for server in &self.servers {
            running.extend(server.engine.running().iter().map(|it| it.task));
        }
        let is_served = |service: &swarm_domain::Service| {
            let replicas = view.current_spec(service).map(|spec| spec.replicas());
            let wanted = match replicas {
                Some(Some(replicas)) => usize::try_from(replicas).unwrap(),
                Some(None) => nodes,
                None => return false,
            };
            let is_updating = service.update.as_ref().is_some_and(|it| {
                matches!(it.state, UpdateState::Updating | UpdateState::RollbackStarted)
            });
            let tasks: Vec<_> =
                view.tasks_of(service.id).filter(|it| it.desired == TaskState::Running).collect();
            let is_well = |task: &&Arc<swarm_domain::Task>| {
                task.status.state == TaskState::Running
                    && task.spec == service.current
                    && running.contains(&task.id)
            };
            !is_updating && tasks.len() == wanted && tasks.iter().all(is_well)
        };
        let all = view.services.values().all(|service| is_served(service));
        let wanted =
            |task: &TaskId| view.task(*task).is_some_and(|task| task.desired == TaskState::Running);
        let reachable = |node: &Arc<Node>| node.status.reachability == Reachability::Reachable;
        all && running.iter().all(wanted) && view.nodes.values().all(reachable)
    }

    /// I23: the first wrong DNS record on a node.
    fn dns_problem(&self) -> Option<String> {
        let view = self.view()?;
        let mut wanted: BTreeMap<ServiceId, BTreeSet<IpAddr>> = BTreeMap::new();
        for task in view.tasks.values() {
            let addresses = wanted.entry(task.service).or_default();
            if task.desired == TaskState::Running && task.status.state == TaskState::Running {
                addresses.extend(task.addresses.iter().map(|it| it.addr));
            }
        }
        self.servers.iter().filter(|it| !self.is_big() || it.host % 20 == 0).find_map(|server| {
            let agent = server.agent()?;
            let set = Arc::clone(&agent.routes().borrow());
            let names = NodeDnsRecords::default().next(&set, server.node?, &agent.local().borrow());
            view.services.values().find_map(|service| {
                let found =
                    names.addresses(&format!("tasks.{}", service.name.to_ascii_lowercase()));
                let wanted = wanted.get(&service.id).cloned().unwrap_or_default();
                (found.as_ref() != Some(&wanted)).then(|| {
                    format!(
                        "I23: {} is {found:?} on host {}, not {wanted:?}",
                        service.name, server.host
                    )
                })
            })
        })
    }

    /// I20: a cluster in its desired state starts no more containers.
    fn check_stability(&mut self) {
        let before = self.rules.counts.started;
        self.pass(QUIET_PERIOD);
        let after = self.rules.counts.started;
        if !self.has_failed() && before != after {
            let describe_state = self.describe_state();
            self.violate(format!("I20: containers begin though nothing changed\n{describe_state}"));
        }
    }

    /// I20: the first object or container that is left after the removal of all services.
    fn leftover(&self) -> Option<String> {
        let view = self.view()?;
        if let Some(task) = view.tasks.values().next() {
            return Some(format!("I20: the record of {task:?} is left"));
        }
        if let Some(((service, number), _)) = view.specs.iter().next() {
            return Some(format!("I20: version {number} of service {service} is left"));
        }
        self.servers.iter().find_map(|server| {
            let containers = server.engine.model.containers();
            if let Some(container) = containers.first() {
                return Some(format!("I20: {container:?} is left on host {}", server.host));
            }
            let agent = server.agent()?;
            if let Some(task) = agent.assignments().borrow().tasks().next() {
                return Some(format!(
                    "I20: {task:?} is left in the ledger of host {}",
                    server.host
                ));
            }
            let files = std::fs::read_dir(server.run_dir.join("tasks")).ok()?;
            let name = files.filter_map(Result::ok).next()?.file_name();
            Some(format!("I20: files of {} are left on host {}", name.display(), server.host))
        })
    }

    /// The tasks whose containers run on a machine.
    pub(super) fn running_on(&self, host: Host) -> Vec<TaskId> {
        let all = self.servers[host].engine.model.containers();
        all.iter()
            .filter(|it| matches!(it.phase, ContainerPhase::Running(_)))
            .map(|it| it.task)
            .collect()
    }
}
