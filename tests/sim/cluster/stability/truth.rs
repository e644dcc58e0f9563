//! What is true of a cluster at one moment, whatever its managers believe: which containers run, which packets pass, and where
//! each kernel sends a request. The managers' state supplies only the user's wishes, and the conditions of some limits.

use std::fmt;

use swarm_domain::TaskId;
use swarm_domain::node::{Availability, Reachability};
use swarm_runtime::{ContainerHealth, ContainerPhase};

use super::workload::Workload;
use super::*;
use crate::case::{Failure, Operation, Topology};
use crate::cluster::fabric::KernelRoutes;

#[derive(Clone)]
pub(super) struct Truth {
    /// The time since the case began.
    pub(super) now: Duration,
    pub(super) faults_changed_at: Duration,
    pub(super) topology: Topology,
    /// The user's operation, once it has begun.
    pub(super) operation: Option<Operation>,
    pub(super) hosts: Vec<HostTruth>,
    pub(super) replicas: Vec<Replica>,
    /// The hosts whose containers have just fallen to a fault.
    pub(super) struck: Vec<Host>,
    app_replicas: usize,
}

#[derive(Clone)]
pub(super) struct HostTruth {
    pub(super) condition: HostCondition,
    pub(super) is_drained: bool,
    /// Whether the daemon was stopped cleanly, and is not back.
    pub(super) is_stopped: bool,
    /// Whether the managers regard the node as down or degraded.
    pub(super) is_fault_known: bool,
    /// The hosts with which this one can exchange packets of the overlay network, itself included.
    pub(super) peers: Vec<Host>,
    pub(super) routes: Arc<KernelRoutes>,
}

/// The first thing that a host lacks to start a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HostCondition {
    Down,
    NoDaemon,
    /// The daemon reaches no manager that has a quorum.
    NoLeader,
    NoEngine,
    Able,
}

/// A container that has started and not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Replica {
    pub(super) task: TaskId,
    pub(super) service: Workload,
    pub(super) host: Host,
    /// Whether its processes run, and its packets pass.
    pub(super) is_active: bool,
    pub(super) is_ready: bool,
    /// Whether the managers have decided to stop it.
    pub(super) is_retired: bool,
}

impl Truth {
    pub(super) fn of(&self, service: Workload) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().filter(move |it| it.service == service)
    }

    pub(super) fn replica(&self, task: TaskId) -> Option<&Replica> {
        self.replicas.iter().find(|it| it.task == task)
    }

    /// Whether a replica would respond to a host that had the right routes.
    pub(super) fn reaches(&self, host: Host, replica: &Replica) -> bool {
        replica.is_active && replica.is_ready && self.hosts[host].peers.contains(&replica.host)
    }

    /// Whether a replica would work if all hosts had the right routes.
    pub(super) fn could_work(&self, replica: &Replica) -> bool {
        self.reaches(replica.host, replica)
            && (replica.service != Workload::App
                || self.of(Workload::Database).any(|it| self.reaches(replica.host, it)))
    }

    pub(super) fn works(&self, replica: &Replica) -> bool {
        let responds =
            |database: &Replica| self.backends(replica.host, Workload::Database) == [database.task];
        self.could_work(replica)
            && (replica.service != Workload::App || self.of(Workload::Database).any(responds))
    }

    pub(super) fn working(&self, service: Workload) -> usize {
        self.of(service).filter(|it| self.works(it)).count()
    }

    pub(super) fn backends(&self, host: Host, service: Workload) -> Vec<TaskId> {
        self.hosts[host].routes.backends(service.name())
    }

    /// The hosts on which the user lets a service run.
    pub(super) fn eligible(&self, service: Workload) -> impl Iterator<Item = Host> {
        (0..self.hosts.len())
            .filter(move |it| !self.hosts[*it].is_drained && service.may_run_on(*it, self.topology))
    }

    pub(super) fn wanted(&self, service: Workload) -> usize {
        match service {
            Workload::App => self.app_replicas,
            Workload::Global => self.eligible(service).count(),
            Workload::Database | Workload::Writer | Workload::Backend => {
                self.eligible(service).count().min(1)
            }
        }
    }

    pub(super) fn is_silent(&self, host: Host) -> bool {
        self.hosts[host].condition <= HostCondition::NoLeader
    }

    /// Whether neither the leader nor any node that it hears reaches a host.
    pub(super) fn is_lost(&self, host: Host) -> bool {
        self.hosts[host].peers.iter().all(|it| self.is_silent(*it))
    }

    /// Whether a replica is on a silent host, and its service has enough others.
    pub(super) fn is_replaced(&self, replica: &Replica) -> bool {
        self.is_silent(replica.host)
            && self.of(replica.service).count() > self.wanted(replica.service)
    }

    pub(super) fn lacks_an_engine(&self) -> bool {
        self.hosts.iter().any(|it| it.condition == HostCondition::NoEngine)
    }

    /// Whether exactly the wanted replicas run, and all of them work.
    pub(super) fn is_settled(&self) -> bool {
        // A task that has nowhere else to go may stay on a drained host.
        let is_complete =
            |it: &Workload| self.wanted(*it) == 0 || self.of(*it).count() == self.wanted(*it);
        Workload::ALL.iter().all(is_complete) && self.replicas.iter().all(|it| self.works(it))
    }
}

impl fmt::Display for Truth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (host, it) in self.hosts.iter().enumerate() {
            write!(f, "  host {host}: {:?}, reaches {:?}", it.condition, it.peers)?;
            for replica in self.replicas.iter().filter(|it| it.host == host) {
                let note = if self.works(replica) { "" } else { " (does not work)" };
                write!(f, ", {} {}{note}", replica.service.name(), replica.task.short())?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

impl CaseRun<'_> {
    pub(super) fn truth(&mut self) -> Truth {
        self.view =
            self.world.view().into_iter().chain(self.view.take()).max_by_key(|it| it.position);
        let hosts: Vec<HostTruth> =
            self.world.servers.iter().map(|it| self.host_truth(it)).collect();
        let mut replicas = Vec::new();
        for server in &self.world.servers {
            replicas.extend(server.engine.running().iter().map(|it| {
                let name = server.engine.service_of(it.task);
                Replica {
                    task: it.task,
                    service: Workload::ALL.into_iter().find(|it| it.name() == name).unwrap(),
                    host: server.host,
                    is_active: self.is_up(server.host) && !server.watchdog.blocks(it.task),
                    is_retired: self
                        .view
                        .as_ref()
                        .and_then(|view| view.task(it.task))
                        .is_none_or(|it| !it.is_live()),
                    is_ready: it.phase == ContainerPhase::Running(ContainerHealth::Healthy),
                }
            }));
        }
        let app_replicas =
            self.view.as_ref().and_then(|it| it.current_spec(it.service_named("app")?)?.replicas());
        Truth {
            now: self.elapsed(),
            faults_changed_at: self.faults.changed_at,
            topology: self.case.topology,
            operation: self
                .case
                .operation
                .filter(|(_, at)| *at <= self.elapsed())
                .map(|(it, _)| it),
            hosts,
            replicas,
            struck: self.faults.struck(self.elapsed()),
            app_replicas: usize::try_from(app_replicas.unwrap()).unwrap(),
        }
    }

    fn host_truth(&self, server: &Server) -> HostTruth {
        let host = server.host;
        let engine = [
            Failure::EngineKilled,
            Failure::EngineStopped,
            Failure::EngineHung,
            Failure::EngineSlow,
        ];
        let condition = if !self.is_up(host) {
            HostCondition::Down
        } else if !self.daemon_acts(host) {
            HostCondition::NoDaemon
        } else if !self.managers_reached_by(host).any(|it| self.has_quorum(it)) {
            HostCondition::NoLeader
        } else if self.faults.has(host, &engine) {
            HostCondition::NoEngine
        } else {
            HostCondition::Able
        };
        let node = self.view.as_ref().and_then(|it| it.node(server.node?));
        let is_peer = |it: &Host| self.is_up(host) && self.world.net.carries_overlay(host, *it);
        HostTruth {
            condition,
            is_drained: node.is_some_and(|it| it.spec.availability == Availability::Drain),
            is_fault_known: node.is_some_and(|it| {
                it.status.reachability != Reachability::Reachable
                    || it.description.as_ref().is_some_and(|it| !it.degraded.is_empty())
            }),
            is_stopped: self.faults.has(host, &[Failure::DaemonStopped]),
            peers: (0..self.world.servers.len()).filter(is_peer).collect(),
            routes: server.fabric.routes(),
        }
    }

    fn is_up(&self, host: Host) -> bool {
        self.world.net.machine(host) != HostState::Silent
            && !self.faults.has(host, &[Failure::HostHung])
    }

    fn managers_reached_by(&self, host: Host) -> impl Iterator<Item = Host> {
        (0..self.case.topology.managers)
            .filter(move |it| self.daemon_acts(*it) && self.world.net.carries_control(host, *it))
    }

    fn has_quorum(&self, manager: Host) -> bool {
        self.managers_reached_by(manager).count() > self.case.topology.managers / 2
    }

    /// The leader, unless it hangs or is cut off.
    pub(super) fn acting_leader(&self) -> Option<Host> {
        let leaders =
            self.world.managers().filter(|(_, it)| it.raft.store().leadership().borrow().is_self);
        leaders.map(|(host, _)| host).find(|it| self.daemon_acts(*it) && self.has_quorum(*it))
    }
}
