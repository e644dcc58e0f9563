//! Measures the time of a planner pass: `cargo bench --profile dist --bench plan` prints tables, those whose
//! titles contain the given words.
//!
//! Goals: at least 2,000,000 placements of one service per second on a fast core, 300,000 where each service has constraints
//! of its own, and a pass with one change that costs the same whatever the number of services.
//!
//! The following figures are from one run on the machine and with the build of docs/reference/benchmarks.md. Times vary by up to
//! a factor of four between runs. Replacing one failed task, on 1,000 nodes with 10 tasks for each service, takes 0.25, 0.27 and
//! 0.32 ms with 100, 1,000 and 10,000 services.
//!
//! The small cluster has 500 nodes, 100 services and 10,000 tasks, and the large one ten times as many of each. Assignments are
//! timed up to their encoding. Callgrind has counted the instructions. The state's tables are trees, so a lookup or change for
//! each task costs *n* log *n*, which grows 12.5 times between these sizes.
//!
//! | operation | small | large | growth of instructions |
//! |---|---:|---:|---:|
//! | create all tasks and assign addresses and nodes | 19 ms | 166 ms | 6.1× |
//! | apply that plan to the state | 38 ms | 828 ms | 12.4× |
//! | compute the data that all nodes share | 12 ms | 165 ms | 12.2× |
//! | compute every node's assignments | 17 ms | 217 ms | 11.1× |
//! | full pass with nothing to do | 0.72 ms | 23 ms | 10.2× |
//! | incremental pass with nothing to do | 0.03 ms | 0.56 ms | 9.6× |
//! | one task fails: plan its replacement | 0.23 ms | 1.7 ms | 5.9× |
//! | one task fails: update the shared data | 0.27 ms | 0.46 ms | 1.2× |
//! | one task fails: compute every node's update | 0.90 ms | 11 ms | 10.9× |
//! | evaluate the alarms | 1.6 ms | 18 ms | 11.1× |
//! | compute the report of `swarm status` | 9.6 ms | 102 ms | 10.0× |
//! | one node fails: replace its tasks | 3.0 ms | 7.3 ms | 1.6× |
//! | a tenth of the nodes fails: replace their tasks | 13 ms | 78 ms | 2.7× |
//!
//! For preemption, 100 tasks of a higher priority arrive in a full cluster. The small one has 100 nodes, 10 services and 2,000
//! tasks, and the large one ten times as many of each.
//!
//! | planning pass | small | large |
//! |---|---:|---:|
//! | evicting tasks of a lower priority | 5.9 ms | 64 ms |
//! | while the new tasks wait, cold cache | 0.68 ms | 11 ms |
//! | while the new tasks wait, warm cache | 0.39 ms | 1.7 ms |
//! | while a task waits that no eviction can help | 0.69 ms | 9.2 ms |

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use swarm_domain::cluster::{AddressPool, CertificateAuthority, ClusterSpec};
use swarm_domain::container::Mount;
use swarm_domain::container::resources::{Reservations, ResourceRequirements};
use swarm_domain::network::{NetworkAttachmentSpec, Subnet};
use swarm_domain::node::assignment::NetworkWideAssignmentDiff;
use swarm_domain::node::usage::Usage;
use swarm_domain::node::{Description, NodeStatus, Reachability, Role};
use swarm_domain::secret::Sensitive;
use swarm_domain::service::placement::Placement;
use swarm_domain::service::placement::labels::PRIORITY;
use swarm_domain::service::{EndpointSpec, Mode, PortConfig, PublishMode, TaskTemplate};
use swarm_domain::volume::ReportedVolume;
use swarm_domain::{
    Cluster, ClusterId, Format, Meta, Network, NetworkId, Node, NodeId, Position, Service,
    ServiceId, ServiceSpec, Task, TaskState, TaskStatus, Timestamp,
};
use swarm_health::{HealthInputs, LocalNodeStatus};
use swarm_planner::{LeaderObservations, NodeLivenessLease, ObjectsToReplan, Plan, Planner};
use swarm_state::assignment::{AssignmentIndex, Assignments, SectionDiffCache, for_node};
use swarm_state::{Change, Command, Event, Object, ObjectKey, Precondition, State, View, apply};

type AssignmentsByNode = BTreeMap<NodeId, Assignments>;
/// The rows of a table, by which those of the next one are compared.
type Times = BTreeMap<String, Duration>;

const START: Timestamp = Timestamp(1_700_000_000_000_000_000);

fn commit(state: &mut State, now: Timestamp, changes: Vec<Change>) -> Vec<Event> {
    let position = Position { term: 1, index: state.position.index + 1 };
    let (outcome, events) =
        apply(state, &Command { proposed_at: now, request: None, changes }, position);
    outcome.unwrap();
    events
}

fn put(object: Object) -> Change {
    Change::Put { object, expect: Precondition::Absent }
}

fn id(number: u64) -> [u8; 16] {
    // Spreads the ids as random ones are spread.
    (u128::from(number.wrapping_mul(0x9e37_79b9_7f4a_7c15)) << 64 | u128::from(number))
        .to_be_bytes()
}

/// The size of a cluster.
struct Size {
    nodes: u64,
    /// Networks besides the default one.
    networks: u32,
    services: u64,
    /// The tasks of each service.
    replicas: u64,
    /// The special property of the services.
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Plain,
    /// Each service has two constraints that no other one has together.
    Constrained,
    /// Each task has its own volume, whose data is on a node and is not claimed.
    Volumes,
    /// All tasks are of a low priority, and fill the nodes.
    Lowly,
}

/// The CPUs of a node, in billionths.
const CPUS: i64 = 64_000_000_000;
/// The values of each of the two labels of nodes.
const RACKS: u64 = 100;

fn labels(number: u64) -> [(&'static str, String); 2] {
    [("rack", (number % RACKS).to_string()), ("row", (number / RACKS % RACKS).to_string())]
}

fn cluster(size: &Size) -> State {
    let prefix = if size.services * size.replicas > 60_000 { 8 } else { 16 };
    let mut state = State::default();
    let network = NetworkId::from_bytes([9; 16]);
    let mut changes = vec![
        put(Object::Cluster(Arc::new(Cluster {
            id: ClusterId::from_bytes([7; 16]),
            meta: Meta::default(),
            spec: ClusterSpec::default(),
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
            default_network: network,
            data_path_port: 4789,
            format: Format::NEWEST,
            autolock: swarm_domain::Autolock::default(),
            trust: swarm_domain::cluster::TrustBundle::default(),
        }))),
        put(Object::Network(Arc::new(Network::new(
            network,
            "default",
            4097,
            Subnet { base: Ipv4Addr::new(10, 0, 0, 0), prefix },
        )))),
    ];
    for number in 0..size.nodes {
        let mut description =
            Description { hostname: format!("n{number}"), ..Description::default() };
        description.resources.nano_cpus = CPUS;
        if size.kind == Kind::Volumes {
            // Each node has some of a service's volumes.
            let slots = (1..=size.replicas).filter(|slot| slot % size.nodes == number);
            let volume =
                |slot| ReportedVolume { name: format!("data-{slot}"), ..ReportedVolume::default() };
            description.volumes = slots.map(volume).collect();
        }
        let mut node = Node::new(NodeId::from_bytes(id(number + 1)), Role::Worker);
        let labels = labels(number).map(|(name, value)| (name.to_owned(), value));
        node.spec.labels.extend(labels);
        changes.push(put(Object::Node(Arc::new(Node {
            description: Some(description),
            status: NodeStatus {
                reachability: Reachability::Reachable,
                addr: Some(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1))),
                ..NodeStatus::default()
            },
            ..node
        }))));
    }
    commit(&mut state, START, changes);
    state
}

/// Adds networks for services to share; without any, all services are in the default network.
fn networks(state: &mut State, count: u32) {
    let network = |number: u32| {
        let base = Ipv4Addr::from(u32::from(Ipv4Addr::new(10, 1, 0, 0)) + (number << 16));
        let (id, name) =
            (NetworkId::from_bytes(id(2_000_000 + u64::from(number))), format!("net{number}"));
        let network = Network::new(id, &name, 4098 + number, Subnet { base, prefix: 16 });
        put(Object::Network(Arc::new(network)))
    };
    commit(state, START, (0..count).map(network).collect());
}

fn services(state: &mut State, size: &Size) {
    let mut changes = Vec::new();
    for number in 0..size.services {
        let service = ServiceId::from_bytes(id(1_000_000 + number));
        let mut spec = ServiceSpec { name: format!("s{number}"), ..ServiceSpec::default() };
        spec.mode = Mode::Replicated { replicas: Some(size.replicas) };
        if size.networks > 0 {
            let target = format!("net{}", number % u64::from(size.networks));
            let network = NetworkAttachmentSpec { target, ..NetworkAttachmentSpec::default() };
            spec.task_template.networks = vec![network];
        }
        let template = &mut spec.task_template;
        match size.kind {
            Kind::Plain => {}
            Kind::Constrained => {
                let [(rack, here), (row, elsewhere)] = labels(number);
                template.placement = Some(Placement {
                    constraints: vec![
                        format!("node.labels.{rack}=={here}"),
                        format!("node.labels.{row}!={elsewhere}"),
                    ],
                    ..Placement::default()
                });
            }
            Kind::Volumes => {
                let source = "data-{{.Task.Slot}}".to_owned();
                let target = "/data".to_owned();
                template.container_spec.mounts = vec![Mount { source, target, ..Mount::default() }];
            }
            Kind::Lowly => {
                reserve(template, CPUS * i64::try_from(size.nodes).unwrap() / size.tasks());
                spec.labels.insert(PRIORITY.to_owned(), "-1".to_owned());
            }
        }
        let (row, version) = Service::create(service, spec);
        changes.push(put(Object::Service(Arc::new(row))));
        changes.push(put(Object::SpecVersion(Arc::new(version))));
    }
    commit(state, START, changes);
}

/// Lets each task of a template reserve CPUs, in billionths.
fn reserve(template: &mut TaskTemplate, nano_cpus: i64) {
    let reservations = Some(Reservations { nano_cpus, ..Reservations::default() });
    template.resources =
        Some(ResourceRequirements { reservations, ..ResourceRequirements::default() });
}

fn observed(state: &State, seed: u8) -> LeaderObservations {
    let now = state.clock.after(Duration::from_millis(1));
    let lease = NodeLivenessLease {
        renewed_at: now,
        format: Format::NEWEST,
        ..NodeLivenessLease::default()
    };
    let usage = Usage { nano_cpus: 1_000_000_000, ..Usage::default() };
    LeaderObservations {
        now,
        seed: [seed; 32],
        leader_since: START,
        leases: state.nodes.values().map(|node| (node.id, lease)).collect(),
        hosts: state.nodes.values().map(|node| (node.id, usage)).collect(),
        ..LeaderObservations::default()
    }
}

/// Runs a pass several times; returns the plan and the shortest time. `planner` remembers earlier passes.
fn timed(
    planner: &mut Planner,
    state: &State,
    observed: &LeaderObservations,
    dirty: &ObjectsToReplan,
) -> (Plan, Duration) {
    let view = View::new(state.clone());
    let mut best = Duration::MAX;
    let mut result = (Plan::default(), Planner::default());
    for _ in 0..5 {
        let mut planner = planner.clone();
        let start = cpu_time();
        let plan = planner.plan(&view, observed, dirty);
        best = best.min(cpu_time() - start);
        result = (plan, planner);
    }
    *planner = result.1;
    (result.0, best)
}

/// The processor time of this program, which other programs of the machine do not lengthen.
fn cpu_time() -> Duration {
    let usage = getrusage(UsageWho::RUSAGE_SELF).unwrap();
    let times = [usage.user_time(), usage.system_time()];
    let micros = |time: nix::sys::time::TimeVal| time.tv_sec() * 1_000_000 + time.tv_usec();
    Duration::from_micros(times.into_iter().map(micros).sum::<i64>().unsigned_abs())
}

fn run_all(state: &mut State, plan: Plan) -> Duration {
    let now = state.clock.after(Duration::from_millis(1));
    let start = cpu_time();
    for batch in plan.changes {
        commit(state, now, batch);
    }
    cpu_time() - start
}

/// Reports all tasks as running, and lets the time pass in which a new version may fail.
fn start_all(state: &mut State) {
    let reports = state.tasks.values().map(|task| report(task, TaskState::Running)).collect();
    let now = state.clock.after(Duration::from_millis(1));
    commit(state, now, reports);
    commit(state, now.after(Duration::from_secs(60)), Vec::new());
    let (plan, _) =
        timed(&mut Planner::default(), state, &observed(state, 99), &ObjectsToReplan::All);
    run_all(state, plan);
}

fn report(task: &Task, state: TaskState) -> Change {
    let status = TaskStatus { state, at: task.status.at, ..TaskStatus::default() };
    Change::ReportTask { task: task.id, node: task.node.unwrap(), status: status.into() }
}

/// A table, and the times of the one before if that is for a tenth of the cluster.
#[derive(Default)]
struct Rows {
    times: Times,
    tenth: Option<Times>,
}

impl Rows {
    fn row(&mut self, what: &str, time: Duration, note: &str) {
        let tenth = self.tenth.as_ref().and_then(|times| times.get(what));
        let growth =
            tenth.map(|it| format!("{:>5.1} times", time.as_secs_f64() / it.as_secs_f64()));
        println!(
            "{what:<58} {:>9.3} ms {}  {note}",
            time.as_secs_f64() * 1e3,
            growth.unwrap_or_default()
        );
        self.times.insert(what.to_owned(), time);
    }
}

/// Computes the managers' messages to the agents: everything, or only the differences from
/// `before`.
fn compute_assignments(
    rows: &mut Rows,
    state: &State,
    before: Option<(AssignmentIndex, AssignmentsByNode)>,
) -> (AssignmentIndex, AssignmentsByNode) {
    let view = View::new(state.clone());
    let (index, known) = before.unzip();
    let start = cpu_time();
    let mut index = index.unwrap_or_default();
    index.update_tasks(&view);
    index.update_endpoints();
    let what = if known.is_some() {
        "the same, one task failed"
    } else {
        "what all nodes share: names, networks, peers"
    };
    rows.row(what, cpu_time() - start, "");
    let start = cpu_time();
    let earlier = |node: &NodeId| known.as_ref().map(|known| &known[node]);
    let compute = |node: &NodeId| {
        earlier(node).map_or_else(|| for_node(*node, &index), |earlier| earlier.updated(&index))
    };
    let next: AssignmentsByNode = state.nodes.iter().map(|(id, _)| (*id, compute(id))).collect();
    // As in the dispatcher, each section of the shared items is computed once.
    let (sections, shared, mut own) = (SectionDiffCache::default(), Cell::new(0), 0);
    let count = |diff: NetworkWideAssignmentDiff| {
        shared.set(shared.get() + diff.put.len() + diff.endpoints.len());
    };
    for (node, it) in &next {
        sections.diffs(it.shared(), earlier(node).map(Assignments::shared), count);
        own += it.since(earlier(node), &NetworkWideAssignmentDiff::default()).put.len();
    }
    let note = format!("{} agents, {own} items of their own, {} shared", next.len(), shared.get());
    let what = if known.is_some() {
        "the same, and the differences, one task failed"
    } else {
        "what each node is told"
    };
    rows.row(what, cpu_time() - start, &note);
    (index, next)
}

/// Measures passes over a cluster; `tenth` has the times for a tenth of it.
fn measure(size: &Size, tenth: Option<Times>) -> Times {
    println!("\n{}", size.title());
    let (mut rows, mut planner) = (Rows { tenth, ..Rows::default() }, Planner::default());
    let mut state = cluster(size);
    networks(&mut state, size.networks);
    services(&mut state, size);
    let (first, time) = timed(&mut planner, &state, &observed(&state, 1), &ObjectsToReplan::All);
    let note = rate(placed(&first), time);
    rows.row("create, address and place everything", time, &note);
    let batches = first.changes.len();
    let time = run_all(&mut state, first);
    rows.row("apply that plan", time, &format!("{batches} batches"));
    start_all(&mut state);
    let all = timed(&mut Planner::default(), &state, &observed(&state, 2), &ObjectsToReplan::All);
    rows.row("full pass, nothing to do", all.1, &format!("{} batches", all.0.changes.len()));
    // This planner has not seen the changes since its first plan yet.
    planner.plan(&View::new(state.clone()), &observed(&state, 3), &ObjectsToReplan::none());
    let (_, time) = timed(&mut planner, &state, &observed(&state, 3), &ObjectsToReplan::none());
    rows.row("dirty pass, nothing dirty (a wake-up for leases)", time, "");

    let before = compute_assignments(&mut rows, &state, None);
    let (one, time) = fail_one(&mut planner, &mut state);
    rows.row("dirty pass, one task failed", time, &format!("{} changes", count(&one)));
    let (index, _) = compute_assignments(&mut rows, &state, Some(before));
    run_all(&mut state, one);

    check_health(&mut rows, &state);

    let (plan, time) = lose_nodes(&mut planner.clone(), &state, 1);
    rows.row("a node is lost, its tasks are replaced", time, &format!("{} changes", count(&plan)));
    let tenth = state.nodes.len().div_ceil(10);
    let (plan, time) = lose_nodes(&mut planner, &state, tenth);
    rows.row("a tenth of the nodes is lost", time, &format!("{} changes", count(&plan)));
    let (mut index, start) = (index, cpu_time());
    let applying = run_all(&mut state, plan);
    index.update_tasks(&View::new(state));
    index.update_endpoints();
    rows.row("apply that plan, too", applying, "");
    rows.row("what all nodes share after that", cpu_time() - start - applying, "");
    rows.times
}

/// Plans after the leases of some nodes have expired.
fn lose_nodes(planner: &mut Planner, state: &State, count: usize) -> (Plan, Duration) {
    let mut facts = observed(state, 5);
    facts.now = facts.now.after(Duration::from_secs(10));
    facts.leases.values_mut().for_each(|lease| lease.renewed_at = facts.now);
    let mut dirty = ObjectsToReplan::none();
    for (lost, _) in state.nodes.iter().take(count) {
        facts.leases.remove(lost);
        dirty.mark(ObjectKey::Node(*lost));
    }
    timed(planner, state, &facts, &dirty)
}

/// Measures the alarms, which every manager evaluates periodically, and the report of `swarm status`.
fn check_health(rows: &mut Rows, state: &State) {
    let local = LocalNodeStatus::default();
    let inputs = HealthInputs { now: state.clock, local: &local, state: Some(state) };
    let start = cpu_time();
    let alarms = swarm_health::alarms(&inputs);
    rows.row("evaluate the alarms", cpu_time() - start, &format!("{} alarms", alarms.len()));
    let start = cpu_time();
    let report = swarm_health::report(&inputs, &[]);
    rows.row("the report of `swarm status`", cpu_time() - start, &report.verdict);
}

impl Size {
    fn title(&self) -> String {
        let networks = match self.networks {
            0 => String::new(),
            networks => format!(", {networks} networks"),
        };
        format!(
            "{} nodes, {} services, {} tasks{networks}",
            self.nodes,
            self.services,
            self.tasks()
        )
    }

    fn tasks(&self) -> i64 {
        i64::try_from(self.services * self.replicas).unwrap()
    }
}

fn count(plan: &Plan) -> usize {
    plan.changes.iter().map(Vec::len).sum()
}

/// The number of tasks that a plan gives a node.
fn placed(plan: &Plan) -> usize {
    let has_node = |change: &&Change| matches!(change, Change::Put { object: Object::Task(task), .. } if task.node.is_some());
    plan.changes.iter().flatten().filter(has_node).count()
}

fn rate(tasks: usize, time: Duration) -> String {
    format!("{tasks} tasks, {:.0} placements/s", tasks as f64 / time.as_secs_f64())
}

/// Plans after a task has failed. The planner has seen the same before.
fn fail_one(planner: &mut Planner, state: &mut State) -> (Plan, Duration) {
    let mut result = (Plan::default(), Duration::ZERO);
    for seed in [10, 11] {
        run_all(state, result.0);
        let running = |it: &&Arc<Task>| it.status.state == TaskState::Running;
        let victim = Arc::clone(state.tasks.values().find(running).unwrap());
        let now = state.clock.after(Duration::from_millis(1));
        let events = commit(state, now, vec![report(&victim, TaskState::Failed)]);
        let dirty = ObjectsToReplan::from_events(&View::new(state.clone()), &events);
        result = timed(planner, state, &observed(state, seed), &dirty);
    }
    result
}

/// Plans until nothing is left to do, and returns the number of tasks that got a node, and the planner's time.
fn place_all(size: &Size) -> (State, usize, Duration) {
    let mut state = cluster(size);
    services(&mut state, size);
    let (mut planner, mut total, mut time) = (Planner::default(), 0, Duration::ZERO);
    for seed in 0..=u8::MAX {
        let (plan, took) =
            timed(&mut planner, &state, &observed(&state, seed), &ObjectsToReplan::All);
        if plan.changes.is_empty() {
            break;
        }
        (total, time) = (total + placed(&plan), time + took);
        run_all(&mut state, plan);
    }
    (state, total, time)
}

/// The speed of placement, until every task has its node.
fn rates() {
    println!("\nplacement rates: all passes until every task has a node");
    let mut rows = Rows::default();
    for (nodes, services, replicas, kind, what) in [
        (5_000, 1, 100_000, Kind::Plain, "one service"),
        (5_000, 1_000, 100, Kind::Plain, "1,000 services"),
        (5_000, 10_000, 10, Kind::Constrained, "10,000 services, each with constraints of its own"),
        (
            1_000,
            10,
            1_000,
            Kind::Volumes,
            "10 services, each task with a volume that nobody claims",
        ),
    ] {
        let (_, total, time) = place_all(&Size { nodes, networks: 0, services, replicas, kind });
        rows.row(what, time, &rate(total, time));
    }
}

/// The cost of one change, by the number of services.
fn one_change() {
    println!("\none change: a task has failed on one of 1,000 nodes");
    let mut rows = Rows::default();
    for services in [100, 1_000, 10_000] {
        let size = Size { nodes: 1_000, networks: 0, services, replicas: 10, kind: Kind::Plain };
        let (mut state, ..) = place_all(&size);
        start_all(&mut state);
        let (_, time) = fail_one(&mut Planner::default(), &mut state);
        rows.row(&format!("{services} services with 10 tasks each"), time, "");
    }
}

/// Measures preemption: tasks of a higher priority arrive in a full cluster.
fn evictions() {
    println!("\nevictions: 100 tasks of a higher priority come to full nodes");
    let mut tenth = None;
    for nodes in [100, 1_000] {
        let size =
            Size { nodes, networks: 0, services: nodes / 10, replicas: 200, kind: Kind::Lowly };
        let (mut state, ..) = place_all(&size);
        start_all(&mut state);
        let mut spec = ServiceSpec { name: "high".to_owned(), ..ServiceSpec::default() };
        spec.mode = Mode::Replicated { replicas: Some(100) };
        reserve(&mut spec.task_template, 2_000_000_000);
        spec.labels.insert(PRIORITY.to_owned(), "1".to_owned());
        let dirty = create(&mut state, 3_000_000, spec);
        let mut rows = Rows { tenth: tenth.take(), ..Rows::default() };
        println!("{}", size.title());
        let mut planner = Planner::default();
        let (plan, time) = timed(&mut planner, &state, &observed(&state, 1), &dirty);
        rows.row("the pass that stops others", time, &format!("{} changes", count(&plan)));
        run_all(&mut state, plan);
        let facts = observed(&state, 2);
        for (what, planner) in [
            ("a pass while they wait, by a new planner", &mut Planner::default()),
            ("the same, by the planner of the pass before", &mut planner),
        ] {
            let (plan, time) = timed(planner, &state, &facts, &dirty);
            rows.row(what, time, &format!("{} changes", count(&plan)));
        }
        let (plan, time) = plan_with_unschedulable_task(&mut planner, &mut state);
        let note = format!("{} changes", count(&plan));
        rows.row("a pass while a task waits that no eviction helps", time, &note);
        tenth = Some(rows.times);
    }
}

/// Plans while a task waits for a host port that a service of its own priority has on every node.
fn plan_with_unschedulable_task(planner: &mut Planner, state: &mut State) -> (Plan, Duration) {
    for (seed, mode) in [(20, Mode::Global {}), (21, Mode::Replicated { replicas: Some(1) })] {
        let port = PortConfig {
            published_port: 80,
            publish_mode: PublishMode::Host,
            ..PortConfig::default()
        };
        let endpoint_spec = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
        let name = format!("port{seed}");
        let spec = ServiceSpec { name, mode, endpoint_spec, ..ServiceSpec::default() };
        let dirty = create(state, 3_000_000 + u64::from(seed), spec);
        let (plan, _) = timed(planner, state, &observed(state, seed), &dirty);
        run_all(state, plan);
    }
    timed(planner, state, &observed(state, 22), &ObjectsToReplan::none())
}

/// Creates a service, and returns the objects that the planner must then revisit.
fn create(state: &mut State, number: u64, spec: ServiceSpec) -> ObjectsToReplan {
    let (row, version) = Service::create(ServiceId::from_bytes(id(number)), spec);
    let changes =
        vec![put(Object::Service(Arc::new(row))), put(Object::SpecVersion(Arc::new(version)))];
    let events = commit(state, state.clock.after(Duration::from_millis(1)), changes);
    ObjectsToReplan::from_events(&View::new(state.clone()), &events)
}

fn main() {
    let words: Vec<String> = std::env::args().skip(1).filter(|it| !it.starts_with("--")).collect();
    let is_wanted = |title: &str| words.is_empty() || words.iter().any(|word| title.contains(word));
    let plain = |nodes, services, replicas| Size {
        nodes,
        networks: 0,
        services,
        replicas,
        kind: Kind::Plain,
    };
    let all = [
        plain(3, 1, 10),
        plain(1_000, 200, 100),
        plain(1_000, 20_000, 1),
        plain(1_000, 1, 20_000),
        Size { networks: 100, ..plain(100, 1_000, 10) },
    ];
    for size in all.iter().filter(|size| is_wanted(&size.title())) {
        measure(size, None);
    }
    let large = plain(5_000, 1_000, 100);
    if is_wanted(&large.title()) {
        let tenth = measure(&plain(500, 100, 100), None);
        measure(&large, Some(tenth));
    }
    for (title, run) in [("rates", rates as fn()), ("change", one_change), ("evictions", evictions)]
    {
        if is_wanted(title) {
            run();
        }
    }
}
