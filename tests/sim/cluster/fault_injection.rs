//! Starts and ends faults in a cluster simulation.

use std::io;

use swarm_runtime::ContainerHealth;
use swarm_runtime::model::EngineAvailability;

use super::*;
use crate::net::LinkConditions;

impl World {
    /// Begins a fault, if the cluster's state permits this fault now.
    pub(super) fn begin(&mut self, mut fault: Fault) {
        if matches!(fault.kind, FaultKind::LeaderPause | FaultKind::SlowLeader) {
            fault.who[0] = self.leader().map_or(fault.who[0], |(host, _)| host);
        }
        let host = fault.host(self.servers.len());
        let has_struck = match fault.kind {
            FaultKind::Split
            | FaultKind::OneWay
            | FaultKind::Partial
            | FaultKind::Delay
            | FaultKind::Loss
            | FaultKind::Breaks
            | FaultKind::ManagersCutOff => {
                self.disturbed_all =
                    self.disturbed_all.max(self.now + fault.lasts + rules::SETTLE_DELAY);
                true
            }
            FaultKind::Crash => self.end(host, Death::Aborted, fault.lasts),
            FaultKind::PowerCut => self.end(host, Death::PowerCut, fault.lasts),
            FaultKind::PowerCutOfAll => {
                let hosts = 0..self.servers.len();
                hosts.filter(|host| self.end(*host, Death::PowerCut, fault.lasts)).count() > 0
            }
            FaultKind::HandOver => self.transfer_leadership(fault.who[1]),
            _ => self.inject(host, &fault),
        };
        if has_struck {
            *self.fired.entry(fault.kind).or_default() += 1;
        }
        self.active.push(Fault { at: self.now, ..fault });
        self.apply_link_faults();
    }

    /// Injects a fault into one machine: its process, its disks, its engine or its containers.
    fn inject(&mut self, host: Host, fault: &Fault) -> bool {
        let victims = self.running_on(host);
        let victim = victims.get(fault.who[1] % victims.len().max(1)).copied();
        let server = &mut self.servers[host];
        let (engine, is_up) = (server.engine.clone(), server.is_running());
        let is_gentle =
            matches!(fault.kind, FaultKind::Exit | FaultKind::OutOfMemory | FaultKind::EventsLost);
        let call = 1 + u32::try_from(fault.much % 40).unwrap_or_default();
        let has_struck = match fault.kind {
            FaultKind::DiskError => {
                let disk = if fault.who[1].is_multiple_of(2) { &server.disk } else { &server.data };
                disk.fail_call(call, io::ErrorKind::Other);
                is_up
            }
            FaultKind::SlowDisk => {
                let least = fault.much % 400;
                let latency = Some((least, least + fault.much % 300));
                server.disk.set_latency(latency);
                server.data.set_latency(latency);
                is_up
            }
            FaultKind::Pause | FaultKind::LeaderPause => {
                server.paused_until = self.now + fault.lasts;
                is_up
            }
            FaultKind::Stutter | FaultKind::SlowLeader => is_up,
            FaultKind::EngineHangs => with(&engine, |faults_config| faults_config.hangs = true),
            FaultKind::EngineSlow => {
                with(&engine, |faults_config| faults_config.takes = (500, 4_000))
            }
            FaultKind::EngineErrors => with(&engine, |faults_config| faults_config.refuses = 300),
            FaultKind::AnswersLost => with(&engine, |faults_config| faults_config.loses = 300),
            FaultKind::EventsLost => {
                engine.model.set_events(EngineAvailability::Down);
                true
            }
            FaultKind::EngineDown => {
                engine.model.set_availability(EngineAvailability::Down);
                true
            }
            FaultKind::ContainersEnd => {
                engine.model.end_all();
                engine.model.set_availability(EngineAvailability::Down);
                !victims.is_empty()
            }
            FaultKind::NetworkFails => {
                server.fabric.set_broken(true);
                true
            }
            FaultKind::Exit | FaultKind::OutOfMemory | FaultKind::Unhealthy => {
                let Some(task) = victim else { return false };
                match fault.kind {
                    FaultKind::Exit => engine.model.exit(task, 1),
                    FaultKind::OutOfMemory => engine.model.oom_kill(task),
                    _ => engine.model.set_health(task, ContainerHealth::Unhealthy),
                }
                true
            }
            FaultKind::NodeGoes => self.replace(host, fault.lasts),
            _ => false,
        };
        if !is_gentle {
            self.disturb(host, fault.lasts);
        }
        has_struck
    }

    /// Ends the faults whose time is over.
    pub(super) fn expire(&mut self) {
        let (now, hosts) = (self.now, self.servers.len());
        let ended: Vec<Fault> =
            self.active.extract_if(.., |fault| fault.at + fault.lasts <= now).collect();
        for fault in &ended {
            let server = &self.servers[fault.host(hosts)];
            match fault.kind {
                FaultKind::SlowDisk => {
                    server.disk.set_latency(None);
                    server.data.set_latency(None);
                }
                FaultKind::NetworkFails => server.fabric.set_broken(false),
                FaultKind::EngineHangs
                | FaultKind::EngineSlow
                | FaultKind::EngineErrors
                | FaultKind::AnswersLost
                | FaultKind::EventsLost
                | FaultKind::EngineDown
                | FaultKind::ContainersEnd => server.engine.heal(),
                _ => {}
            }
        }
        if !ended.is_empty() || self.active.iter().any(|it| it.kind == FaultKind::ManagersCutOff) {
            self.apply_link_faults();
        }
    }

    /// Pauses the processes that stutter or are slow, once they have run for their moment.
    pub(super) fn stutter(&mut self) {
        let hosts = self.servers.len();
        for fault in &self.active {
            let Some((pause, run)) = fault.rhythm() else { continue };
            let phase = (self.now - fault.at).as_millis() % (pause + run).as_millis();
            let phase = Duration::from_millis(u64::try_from(phase).unwrap());
            let server = &mut self.servers[fault.host(hosts)];
            if let Some(left) = pause.checked_sub(phase).filter(|it| !it.is_zero()) {
                server.paused_until = server.paused_until.max(self.now + left);
            }
        }
    }

    fn link_conditions(&self, fault: &Fault, from: Host, to: Host) -> Option<LinkConditions> {
        if fault.kind != FaultKind::ManagersCutOff {
            return fault.link_conditions(from, to, self.servers.len());
        }
        let (manager, worker) = (from.min(to), from.max(to));
        let is_between = manager < self.plan.managers && worker >= self.plan.managers;
        (is_between && fault.cuts_off(worker, self.now)).then_some(LinkConditions::CUT)
    }

    fn apply_link_faults(&self) {
        self.net.heal();
        let hosts = self.servers.len();
        for fault in &self.active {
            for (from, to) in (0..hosts).flat_map(|from| (0..hosts).map(move |to| (from, to))) {
                if from != to
                    && let Some(link_conditions) = self.link_conditions(fault, from, to)
                {
                    self.net.set_link(from, to, |now| {
                        *now = now.worst(link_conditions);
                    });
                }
            }
        }
    }

    fn end(&mut self, host: Host, death: Death, pause: Duration) -> bool {
        if !self.servers[host].is_running() {
            return false;
        }
        self.servers[host].kill(death);
        self.apis.remove(&host);
        self.back_at.insert(host, self.now + pause);
        self.disturb(host, pause);
        true
    }

    fn transfer_leadership(&self, to: usize) -> bool {
        let members: Vec<_> = self.servers.iter().filter_map(|it| it.membership).collect();
        let to = members.get(to % members.len().max(1));
        let (Some((host, manager)), Some(to)) = (self.leader(), to.copied()) else {
            return false;
        };
        let raft = manager.raft;
        if !raft.members().borrow().voters.contains(&to.raft_id) {
            return false;
        }
        self.servers[host].spawn(async move {
            raft.transfer(to.raft_id).await.ok();
        });
        true
    }

    /// Removes a worker by force, without the worker's knowledge; later its machine is wiped and
    /// comes back as another node.
    fn replace(&mut self, host: Host, lasts: Duration) -> bool {
        let server = &self.servers[host];
        let is_manager = server.membership.is_some() || server.certificate() == Role::Manager;
        if is_manager || self.leaving.contains_key(&host) || !server.is_running() {
            return false;
        }
        let Some((at, manager)) = self.leader() else { return false };
        let Some(old) = self.servers[host].node else { return false };
        let new = self.next_node();
        let node = Node::new(new, Role::Worker);
        let (store, clock) = (manager.raft.store(), manager.env.clock);
        self.servers[at].spawn(async move {
            // Repeats until the removal is certain, or until a user promotes the node to a manager.
            loop {
                let known = store.view().node(old).cloned();
                let Some(known) = known.filter(|it| it.spec.role == Role::Worker) else { return };
                let (key, expect) =
                    (swarm_state::ObjectKey::Node(old), Precondition::At(known.meta.revision));
                let object = Object::Node(Arc::new(node.clone()));
                let changes = vec![
                    Change::Delete { key, expect },
                    Change::Put { object, expect: Precondition::Absent },
                ];
                if store.propose(None, changes, CONVERGENCE_TIMEOUT).await.is_ok() {
                    return;
                }
                clock.sleep(TICK).await;
            }
        });
        self.leaving.insert(host, (self.now + lasts, new));
        true
    }

    /// Ends all faults.
    pub(super) fn heal(&mut self) {
        self.active.clear();
        self.net.heal();
        for server in &mut self.servers {
            for disk in [&server.disk, &server.data] {
                disk.set_latency(None);
                disk.disarm();
            }
            server.engine.heal();
            server.fabric.set_broken(false);
            server.paused_until = server.paused_until.min(self.now);
        }
        for at in self.back_at.values_mut() {
            *at = self.now;
        }
        for (at, _) in self.leaving.values_mut() {
            *at = self.now;
        }
    }
}

fn with(engine: &engine::Engine, change: impl FnOnce(&mut engine::EngineFaults)) -> bool {
    engine.set_faults(change);
    true
}
