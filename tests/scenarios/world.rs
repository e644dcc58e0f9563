//! A cluster without network or disk: the state, the leader's passes, and a model of the agents.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::cluster::{AddressPool, CertificateAuthority, ClusterSpec, FormerManager};
use swarm_domain::network::Subnet;
use swarm_domain::node::{Description, NodeSpec, NodeStatus};
use swarm_domain::secret::Sensitive;
use swarm_domain::service::autoscale::{Autoscale, ServiceUsage, scale_down_window};
use swarm_domain::service::slot_command::ReplicaCommandKind;
use swarm_domain::task::Slot;
use swarm_domain::{
    Cluster, ClusterId, Format, Meta, Network, NetworkId, Node, NodeId, Position, RaftId, Service,
    ServiceId, ServiceSpec, SpecVersion, Task, TaskId, TaskState, TaskStatus, Timestamp,
};
use swarm_planner::{
    LeaderObservations, NodeLivenessLease, ObjectsToReplan, Plan, Planner, RaftMembers,
    RaftMembershipOrLeaderChange, ServiceResourceLoad,
};
use swarm_state::{
    Change, Command, Event, Object, ObjectKey, Precondition, Rejection, State, View, apply,
};

use super::invariants;
use super::once::Containers;

/// The behaviour of the tasks that run an image.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Behaviour {
    /// The tasks fail after running for this long.
    Fails(Duration),
    /// The tasks never get beyond the state `preparing`.
    Stuck,
    /// The tasks are rejected during preparation, because the image does not exist.
    Missing,
    /// The tasks run, and their readiness probes fail.
    Unready,
    /// The tasks run, and have not been ready for longer than their probe allows.
    Overdue,
}

/// A cluster without network or disk.
pub(crate) struct World {
    pub(crate) state: State,
    pub(crate) now: Timestamp,
    pub(crate) raft: RaftMembers,
    pub(crate) notes: Vec<(ObjectKey, String)>,
    pub(crate) effects: Vec<RaftMembershipOrLeaderChange>,
    pub(crate) behaviours: BTreeMap<String, Behaviour>,
    /// The format that each node's binary supports, and since when; the newest one for nodes without an entry.
    pub(crate) releases: BTreeMap<NodeId, (Format, Timestamp)>,
    /// The load of each service's tasks together in percent of a CPU, and the leader's measurements
    /// of it.
    pub(crate) loads: BTreeMap<ServiceId, (u64, ServiceResourceLoad)>,
    /// Nodes that are leaving the cluster and still send reports.
    leaving: BTreeSet<NodeId>,
    /// Nodes that send no reports any more.
    pub(crate) silent: BTreeMap<NodeId, NodeLivenessLease>,
    /// The containers that really run.
    containers: Containers,
    /// The time until which all other nodes renew their leases at least.
    pub(crate) horizon: Timestamp,
    leader_since: Timestamp,
    /// Since when other hosts can reach the leader; `None` while they cannot.
    reachable_since: Option<Timestamp>,
    /// When the address of the leader changed.
    moved_at: Timestamp,
    events: Vec<Event>,
    timers: Vec<(Timestamp, ObjectKey)>,
    /// The incremental planner; `invariants::plan_holds` compares its plans with those of a fresh one.
    planner: Planner,
    passes: u64,
    objects: u64,
}

pub(crate) const SECOND: u64 = 1_000_000_000;

fn put(object: Object, expect: Precondition) -> Change {
    Change::Put { object, expect }
}

impl World {
    pub(crate) fn new(history: i64, prefix: u8, format: Format) -> Self {
        let mut world = Self {
            state: State::default(),
            now: Timestamp(1_700_000_000 * SECOND),
            raft: RaftMembers::default(),
            notes: Vec::new(),
            effects: Vec::new(),
            behaviours: BTreeMap::new(),
            releases: BTreeMap::new(),
            loads: BTreeMap::new(),
            leaving: BTreeSet::new(),
            silent: BTreeMap::new(),
            containers: Containers::default(),
            horizon: Timestamp::default(),
            leader_since: Timestamp(1_700_000_000 * SECOND),
            reachable_since: Some(Timestamp::default()),
            moved_at: Timestamp::default(),
            events: Vec::new(),
            timers: Vec::new(),
            planner: Planner::default(),
            passes: 0,
            objects: 0,
        };
        let id = NetworkId::MAX;
        let mut spec = ClusterSpec::default();
        spec.orchestration.task_history_retention_limit = history;
        let cluster = Cluster {
            id: ClusterId::from_bytes([7; 16]),
            meta: Meta::default(),
            spec,
            authority: CertificateAuthority {
                root_pem: String::new(),
                key_pem: Sensitive::new(b"key"),
            },
            token_key: Sensitive::new(b"tokens"),
            worker_token: 1,
            manager_token: 1,
            pool: AddressPool { base: Ipv4Addr::new(10, 0, 0, 0), prefix: 8, subnet_size: 16 },
            more_pools: Vec::new(),
            firing: Vec::new(),
            notifications: Default::default(),
            volume_restores: Vec::new(),
            default_network: id,
            data_path_port: 4789,
            format,
            autolock: swarm_domain::Autolock::default(),
            trust: swarm_domain::cluster::TrustBundle::default(),
        };
        let network =
            Network::new(id, "default", 4097, Subnet { base: Ipv4Addr::new(10, 0, 0, 0), prefix });
        let changes = vec![
            put(Object::Cluster(Arc::new(cluster)), Precondition::Absent),
            put(Object::Network(Arc::new(network)), Precondition::Absent),
        ];
        world.commit(changes).unwrap();
        world
    }

    pub(crate) fn view(&self) -> View {
        View::new(self.state.clone())
    }

    /// Returns a new ID. It is wide, as after a migration, so that a range of keys that ends at 128 bits misses it.
    pub(crate) fn fresh<T: std::str::FromStr<Err = swarm_domain::id::InvalidId>>(&mut self) -> T {
        self.objects += 1;
        let number = NodeId::from_bytes(u128::from(self.objects).to_be_bytes());
        number.to_string().replacen('0', "z", 1).parse().unwrap()
    }

    /// Applies changes as the next entry of the log.
    pub(crate) fn commit(&mut self, changes: Vec<Change>) -> Result<(), Rejection> {
        self.now.0 += 1_000;
        let events = commit(&mut self.state, self.now, changes)?;
        self.events.extend(events);
        Ok(())
    }

    pub(crate) fn node(&self, name: &str) -> Arc<Node> {
        let named =
            |node: &&Arc<Node>| node.description.as_ref().is_some_and(|it| it.hostname == name);
        Arc::clone(self.state.nodes.values().find(named).unwrap_or_else(|| panic!("node {name}?")))
    }

    pub(crate) fn name_of(&self, id: NodeId) -> String {
        let node = self.state.node(id).and_then(|node| node.description.clone());
        node.map_or_else(|| "(gone)".to_owned(), |it| it.hostname)
    }

    /// Adds a node; `last` is the last byte of its address, by default a number of its own.
    pub(crate) fn add_node(&mut self, description: Description, spec: NodeSpec, last: Option<u8>) {
        let id = self.fresh();
        let last = last.unwrap_or_else(|| u8::try_from(self.objects % 250).unwrap());
        let addr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, last));
        let node = Node {
            id,
            meta: Meta::default(),
            certified: spec.role,
            // The CA records the same value.
            trust: self.state.cluster.as_ref().unwrap().trust.generation,
            spec,
            description: Some(description),
            status: NodeStatus { addr: Some(addr), ..NodeStatus::default() },
            manager: None,
            returned: Timestamp::default(),
        };
        self.commit(vec![put(Object::Node(Arc::new(node)), Precondition::Absent)]).unwrap();
    }

    pub(crate) fn edit_node(&mut self, name: &str, change: impl FnOnce(&mut Node)) {
        let mut node = self.node(name);
        let expect = Precondition::SpecAt(node.meta.spec_revision);
        change(Arc::make_mut(&mut node));
        self.commit(vec![put(Object::Node(node), expect)]).unwrap();
    }

    /// Records a manager that a restore removed.
    pub(crate) fn remember(&mut self, former: FormerManager) {
        let mut cluster = Arc::clone(self.state.cluster.as_ref().unwrap());
        Arc::make_mut(&mut cluster).spec.former_managers.push(former);
        self.commit(vec![put(Object::Cluster(cluster), Precondition::Any)]).unwrap();
    }

    pub(crate) fn remove_node(&mut self, name: &str) {
        let key = ObjectKey::Node(self.node(name).id);
        self.commit(vec![Change::Delete { key, expect: Precondition::Any }]).unwrap();
    }

    pub(crate) fn join(&mut self, name: &str) -> Result<(), Rejection> {
        let node = self.node(name);
        let addr = SocketAddr::new(node.status.addr.unwrap(), 2377);
        self.commit(vec![Change::JoinManager { node: node.id, addr }])?;
        let raft_id = self.node(name).manager.unwrap().raft_id;
        if self.raft.me.is_none() {
            self.raft.me = Some(raft_id);
            self.raft.voters.insert(raft_id);
            self.raft.addrs.insert(raft_id, addr);
        }
        Ok(())
    }

    /// Gives a manager's host another address.
    pub(crate) fn relocate(&mut self, name: &str, addr: SocketAddr) {
        let node = self.node(name).id;
        self.commit(vec![Change::JoinManager { node, addr }]).unwrap();
    }

    pub(crate) fn raft_id(&self, name: &str) -> RaftId {
        self.node(name).manager.unwrap().raft_id
    }

    /// Stops all reports of a node. `closed_at` is set if its session was closed, and absent if no
    /// FIN came.
    pub(crate) fn silence(&mut self, name: &str, closed_at: Option<Timestamp>) {
        let lease =
            NodeLivenessLease { renewed_at: self.now, closed_at, ..NodeLivenessLease::default() };
        let node = self.node(name).id;
        self.silent.insert(node, lease);
        self.timers.push((self.now, ObjectKey::Node(node)));
    }

    /// A node announces that it leaves the cluster, and ends its tasks.
    pub(crate) fn begin_to_leave(&mut self, name: &str) {
        let node = self.node(name).id;
        self.leaving.insert(node);
        self.timers.push((self.now, ObjectKey::Node(node)));
    }

    /// Marks a node as having left the cluster.
    pub(crate) fn leave(&mut self, name: &str) {
        self.silence(name, Some(self.now));
        let node = self.node(name).id;
        self.silent.entry(node).and_modify(|lease| lease.left = true);
    }

    pub(crate) fn resume_heartbeats(&mut self, name: &str) {
        let node = self.node(name).id;
        self.silent.remove(&node);
    }

    /// Installs a release with another format on a node.
    pub(crate) fn release(&mut self, name: &str, format: Format) {
        let node = self.node(name).id;
        self.releases.insert(node, (format, self.now));
        self.timers.push((self.now, ObjectKey::Node(node)));
    }

    /// Replaces the names of networks by their ids, as the API does.
    fn name_networks(&self, spec: &mut ServiceSpec) {
        for network in &mut spec.task_template.networks {
            if let Some(id) = self.state.network_by_target(&network.target) {
                network.target = id.to_string();
            }
        }
    }

    pub(crate) fn create_service(&mut self, spec: ServiceSpec) {
        self.try_create_service(spec).unwrap();
    }

    pub(crate) fn try_create_service(&mut self, mut spec: ServiceSpec) -> Result<(), Rejection> {
        self.name_networks(&mut spec);
        let id = self.fresh::<ServiceId>();
        let (service, version) = Service::create(id, spec);
        let changes = vec![
            put(Object::SpecVersion(Arc::new(version)), Precondition::Absent),
            put(Object::Service(Arc::new(service)), Precondition::Absent),
        ];
        self.commit(changes)
    }

    pub(crate) fn spec(&self, name: &str) -> ServiceSpec {
        let service = self.state.service_named(name).unwrap();
        (**self.state.current_spec(service).unwrap()).clone()
    }

    /// Updates a service as the API does.
    pub(crate) fn update_service(&mut self, mut spec: ServiceSpec) {
        self.name_networks(&mut spec);
        let service = Arc::clone(self.state.service_named(&spec.name).unwrap());
        let current = Arc::clone(self.state.current_spec(&service).unwrap());
        self.put_service(service.with_spec(spec, &current));
    }

    /// Rolls a service back as the API does; without a previous version nothing happens.
    pub(crate) fn roll_back(&mut self, name: &str) {
        let service = Arc::clone(self.state.service_named(name).unwrap());
        let Some(previous) = service.previous else { return };
        let spec = Arc::clone(&self.state.spec(service.id, previous).unwrap().spec);
        let current = Arc::clone(self.state.current_spec(&service).unwrap());
        self.put_service(service.rolled_back_by_user(
            (&spec, &current),
            self.now,
            self.state.format(),
        ));
    }

    fn put_service(&mut self, (service, version): (Service, SpecVersion)) {
        let expect = Precondition::SpecAt(service.meta.spec_revision);
        let changes = vec![
            put(Object::SpecVersion(Arc::new(version)), Precondition::Absent),
            put(Object::Service(Arc::new(service)), expect),
        ];
        self.commit(changes).unwrap();
    }

    /// Requests the moves that rebalance the cluster, as the API does, and returns them.
    pub(crate) fn rebalance(&mut self) -> Vec<String> {
        let shifts = self.state.rebalancing_moves();
        let mut told = Vec::new();
        for shift in shifts {
            let service = Arc::clone(self.state.service(shift.service).unwrap());
            let (from, to) = (self.name_of(shift.from.0), self.name_of(shift.to.0));
            told.push(format!("{}.{} from {from} to {to}", service.name, shift.slot));
            let next = Service::clone(&service).with_move(shift.slot, shift.to.0);
            let expect = Precondition::At(service.meta.revision);
            self.commit(vec![put(Object::Service(Arc::new(next)), expect)]).unwrap();
        }
        told
    }

    /// Issues a command for one slot of a service, as the API does.
    pub(crate) fn slot_command(&mut self, name: &str, slot: Slot, action: ReplicaCommandKind) {
        let service = Arc::clone(self.state.service_named(name).unwrap());
        let (mut next, mut changes) = (Service::clone(&service), Vec::new());
        if action == ReplicaCommandKind::Remove {
            let current = Arc::clone(self.state.current_spec(&service).unwrap());
            let mut spec = ServiceSpec::clone(&current);
            spec.mode = spec.mode.scaled(spec.replicas().unwrap().saturating_sub(1)).unwrap();
            let (fewer, version) = service.with_spec(spec, &current);
            changes.push(put(Object::SpecVersion(Arc::new(version)), Precondition::Absent));
            next = fewer;
        }
        let next = Object::Service(Arc::new(next.with_slot_command(slot, action)));
        changes.push(put(next, Precondition::At(service.meta.revision)));
        self.commit(changes).unwrap();
    }

    pub(crate) fn remove_service(&mut self, name: &str) {
        let mut service = Arc::clone(self.state.service_named(name).unwrap());
        let expect = Precondition::SpecAt(service.meta.spec_revision);
        Arc::make_mut(&mut service).removing = true;
        self.commit(vec![put(Object::Service(service), expect)]).unwrap();
    }

    /// Lets an agent report the end of a live task.
    pub(crate) fn end_task(&mut self, task: TaskId, state: TaskState) {
        let task = Arc::clone(self.state.task(task).unwrap());
        let (message, error) = match state {
            TaskState::Complete => ("finished", ""),
            TaskState::Running => ("started", ""),
            TaskState::Rejected => ("preparing", "No such image: gone:latest"),
            _ => ("started", "task: non-zero exit (1)"),
        };
        self.report(&task, state, message, error);
        self.containers.follow(&self.state, &self.silent, self.now);
    }

    /// Ends a task as a power loss of its host does.
    pub(crate) fn lose_container(&mut self, task: TaskId) {
        let task = Arc::clone(self.state.task(task).unwrap());
        let error = swarm_domain::TaskCondition::Vanished.to_string();
        self.report(&task, TaskState::Failed, "started", &error);
        self.containers.follow(&self.state, &self.silent, self.now);
    }

    fn report(&mut self, task: &Task, state: TaskState, message: &str, error: &str) {
        let status = TaskStatus {
            state,
            at: self.now,
            message: message.to_owned(),
            error: error.to_owned(),
            ..TaskStatus::default()
        };
        let node = task.node.unwrap();
        self.commit(vec![Change::ReportTask { task: task.id, node, status: status.into() }])
            .unwrap();
    }

    pub(crate) fn observed(&self) -> LeaderObservations {
        let mut seed = [0; 32];
        seed[..8].copy_from_slice(&self.passes.to_le_bytes());
        let lease = |node: &Arc<Node>| {
            let release = self.releases.get(&node.id).copied();
            let (format, since) = release.unwrap_or((Format::NEWEST, self.leader_since));
            let renewed_at = self.now.max(self.horizon);
            let left = self.leaving.contains(&node.id);
            let heard = NodeLivenessLease {
                renewed_at,
                left,
                format,
                since,
                ..NodeLivenessLease::default()
            };
            (node.id, self.silent.get(&node.id).copied().unwrap_or(heard))
        };
        LeaderObservations {
            now: self.now,
            seed,
            leader_since: self.leader_since,
            reachable_since: self.reachable_since.unwrap_or(self.now),
            moved_at: self.moved_at,
            leases: self.state.nodes.values().map(lease).collect(),
            raft: self.raft.clone(),
            loads: self
                .loads
                .iter()
                .map(|(service, (_, measured))| (*service, *measured))
                .collect(),
            ..LeaderObservations::default()
        }
    }

    /// Elects a new leader, which has no leases and no timers yet.
    pub(crate) fn elect(&mut self) {
        self.leader_since = self.now;
        self.timers = vec![(self.now, ObjectKey::Cluster)];
    }

    /// The leader sets cluster time back. What it has observed keeps its age.
    pub(crate) fn set_clock_back(&mut self, by: Duration) {
        let back = |time: &mut Timestamp| {
            time.0 = time.0.saturating_sub(by.as_nanos().try_into().unwrap())
        };
        let mut wall = self.now;
        back(&mut wall);
        let correction = self.state.clock_correction(self.now, wall);
        self.commit(vec![Change::SetClockBack(correction)]).unwrap();
        let leases = self.silent.values_mut();
        let leases = leases.flat_map(|it| {
            [&mut it.renewed_at, &mut it.since].into_iter().chain(&mut it.closed_at)
        });
        let own = [&mut self.now, &mut self.horizon, &mut self.moved_at];
        let releases = self.releases.values_mut().map(|it| &mut it.1);
        leases.chain(own).chain(releases).chain(&mut self.reachable_since).for_each(back);
        self.planner = Planner::default();
        self.elect();
    }

    /// Other hosts cannot reach the leader any more.
    pub(crate) fn cut_leader_off(&mut self) {
        self.reachable_since = None;
        self.timers.push((self.now, ObjectKey::Cluster));
    }

    /// Other hosts can reach the leader at another address.
    pub(crate) fn move_leader(&mut self) {
        self.bring_leader_back();
        self.moved_at = self.now;
    }

    /// Other hosts can reach the leader again.
    pub(crate) fn bring_leader_back(&mut self) {
        self.reachable_since = Some(self.now);
        self.timers.push((self.now, ObjectKey::Cluster));
    }

    /// Runs one pass over the dirty objects, and returns whether it changed anything.
    pub(crate) fn pass(&mut self) -> bool {
        self.passes += 1;
        self.measure();
        let (view, observed) = (self.view(), self.observed());
        let mut dirty = ObjectsToReplan::from_events(&view, &std::mem::take(&mut self.events));
        self.loads.keys().for_each(|service| dirty.mark(ObjectKey::Service(*service)));
        dirty.merge(ObjectsToReplan::due(&self.timers, self.now));
        let plan = self.planner.plan(&view, &observed, &dirty);
        invariants::plan_holds(&view, &observed, &dirty, &plan);
        let changed = !plan.is_empty();
        self.timers.retain(|(at, _)| *at > self.now);
        self.timers.extend(plan.timers.iter().copied());
        self.timers.sort_unstable();
        self.timers.dedup();
        let before = invariants::live_tasks(&self.state);
        self.execute(plan);
        invariants::state_holds(&self.state, &before);
        self.containers.follow(&self.state, &self.silent, self.now);
        changed
    }

    /// Spreads each service's load over its running tasks.
    fn measure(&mut self) {
        for (id, (percent, measured)) in &mut self.loads {
            let Some(service) = self.state.service(*id) else { continue };
            let policy = self.state.autoscaling_policy(service);
            let (Some(policy), Some(spec)) = (policy, self.state.current_spec(service)) else {
                continue;
            };
            let runs = |task: &&Arc<Task>| {
                task.desired == TaskState::Running && task.status.state == TaskState::Running
            };
            let tasks = self.state.tasks_of(*id).filter(runs).count();
            let tasks = u64::try_from(tasks).unwrap();
            let load =
                ServiceUsage { tasks, nano_cpus: *percent * 10_000_000, memory: 0, requests: None };
            let replicas = service.replicas(spec).unwrap();
            let wanted = policy.recommend(spec, replicas, &load).wanted;
            *measured = ServiceResourceLoad {
                load,
                low: scale_down_window(measured.low, replicas, wanted, self.now),
            };
        }
    }

    /// Sets or removes a service's autoscaling policy.
    pub(crate) fn autoscale(&mut self, name: &str, policy: Option<Autoscale>) {
        let service = Arc::clone(self.state.service_named(name).unwrap());
        let expect = Precondition::SpecAt(service.meta.spec_revision);
        let next = Service { autoscale: policy, ..(*service).clone() };
        self.commit(vec![put(Object::Service(Arc::new(next)), expect)]).unwrap();
    }

    fn execute(&mut self, plan: Plan) {
        for batch in plan.changes {
            let events = commit(&mut self.state, self.now, batch).unwrap();
            self.events.extend(events);
        }
        for note in plan.notes {
            if !self.notes.contains(&note) {
                self.notes.push(note);
            }
        }
        let Some(effect) = plan.effect else { return };
        self.effects.push(effect);
        match effect {
            RaftMembershipOrLeaderChange::AddLearner { raft_id, addr, .. } => {
                self.raft.addrs.insert(raft_id, addr);
                if !self.raft.voters.contains(&raft_id) {
                    self.raft.learners.insert(raft_id, 0);
                }
            }
            RaftMembershipOrLeaderChange::Promote { raft_id } => {
                self.raft.learners.remove(&raft_id);
                self.raft.voters.insert(raft_id);
            }
            RaftMembershipOrLeaderChange::Remove { raft_id } => {
                self.raft.learners.remove(&raft_id);
                self.raft.voters.remove(&raft_id);
                self.raft.silent.remove(&raft_id);
            }
            RaftMembershipOrLeaderChange::TransferLeader { to } => self.raft.me = Some(to),
            RaftMembershipOrLeaderChange::LeaveJoint => self.raft.is_joint = false,
        }
    }

    /// Lets the agents carry out their assignments, as far as the images permit. Returns whether
    /// any agent reported.
    pub(crate) fn agents(&mut self) -> bool {
        let tasks: Vec<Arc<Task>> = self.state.tasks.values().cloned().collect();
        let mut reported = false;
        let nodes: Vec<_> = self
            .state
            .nodes
            .values()
            .map(|it| it.id)
            .filter(|it| !self.silent.contains_key(it))
            .collect();
        for node in nodes {
            let exempt = super::exemptions::assigned(self, node);
            reported |= super::exemptions::report(self, node, exempt);
        }
        for task in tasks {
            let Some(node) = task.node.filter(|_| !task.status.state.is_terminal()) else {
                continue;
            };
            let is_busy = self.silent.contains_key(&node) || self.leaving.contains(&node);
            if is_busy || self.state.node(node).is_none_or(|it| it.has_lost_engine()) {
                continue;
            }
            if let Some((state, message, error)) = self.next_state(&task) {
                self.report(&task, state, message, error);
                reported = true;
            }
        }
        self.containers.follow(&self.state, &self.silent, self.now);
        reported
    }

    fn behaviour(&self, task: &Task) -> Option<Behaviour> {
        let version = self.state.spec(task.service, task.spec)?;
        self.behaviours.get(&version.spec.task_template.container_spec.image).copied()
    }

    fn next_state(&self, task: &Task) -> Option<(TaskState, &'static str, &'static str)> {
        let state = task.status.state;
        if self.containers.has_stopped(task.id) {
            return Some((TaskState::Shutdown, "shutdown", "stopped: the node was cut off"));
        }
        if task.desired > TaskState::Running {
            return Some((TaskState::Shutdown, "shutdown", ""));
        }
        match self.behaviour(task) {
            Some(Behaviour::Stuck) => {
                let news = state < TaskState::Preparing;
                return news.then_some((TaskState::Preparing, "preparing", ""));
            }
            Some(Behaviour::Missing) if state <= TaskState::Preparing => {
                let news = (TaskState::Rejected, "preparing", "No such image: gone:latest");
                return Some(news);
            }
            Some(Behaviour::Fails(after)) if state == TaskState::Running => {
                let over = self.now.since(task.meta.updated_at) >= after;
                return over.then_some((TaskState::Failed, "started", "task: non-zero exit (1)"));
            }
            _ => {}
        }
        let error = match self.behaviour(task) {
            Some(Behaviour::Unready) => "not ready: HTTP 503",
            Some(Behaviour::Overdue) => "not ready: too late: HTTP 503",
            _ => "",
        };
        let turns = state == TaskState::Running && task.status.error != error;
        let aim = task.desired;
        (state < aim || turns).then_some(match aim {
            TaskState::Ready => (TaskState::Ready, "prepared", ""),
            _ => (TaskState::Running, "started", error),
        })
    }

    /// Repeats passes and agents until nothing changes at this moment.
    pub(crate) fn settle(&mut self) {
        for _ in 0..200 {
            let (planned, reported) = (self.pass(), self.agents());
            if !planned && !reported {
                return;
            }
        }
        panic!("the cluster never comes to rest");
    }

    /// Lets time pass, with a stop whenever a timer expires.
    pub(crate) fn advance(&mut self, length: Duration) {
        let end = self.now.after(length);
        self.horizon = end;
        self.settle();
        while self.now < end {
            let due = self.timers.iter().map(|(at, _)| *at).find(|at| *at > self.now);
            let failure = self.next_failure().filter(|at| *at > self.now);
            let next = due.into_iter().chain(failure).min().unwrap_or(end).min(end);
            self.now = next.max(Timestamp(self.now.0 + 1));
            self.settle();
        }
    }

    fn next_failure(&self) -> Option<Timestamp> {
        let running =
            self.state.tasks.values().filter(|task| task.status.state == TaskState::Running);
        let fails = |task: &Arc<Task>| match self.behaviour(task) {
            Some(Behaviour::Fails(after)) => Some(task.meta.updated_at.after(after)),
            Some(
                Behaviour::Stuck | Behaviour::Missing | Behaviour::Unready | Behaviour::Overdue,
            )
            | None => None,
        };
        running.filter_map(fails).min()
    }
}

/// Applies changes to a state as the next entry of the log.
pub(crate) fn commit(
    state: &mut State,
    now: Timestamp,
    changes: Vec<Change>,
) -> Result<Vec<Event>, Rejection> {
    let position = Position { term: 1, index: state.position.index + 1 };
    let command = Command { proposed_at: now, request: None, changes };
    let (outcome, events) = apply(state, &command, position);
    outcome.map(|_| events)
}
