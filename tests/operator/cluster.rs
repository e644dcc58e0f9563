//! The managers of the test: a store in memory, the real planner and use cases, on a clock that skips all waiting.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_app::fixtures::app_without_engine;
use swarm_app::volumes::creation::{NodeVolumeCreator, VolumeSettings};
use swarm_app::{App, Error};
use swarm_dispatcher::{Dispatcher, SimulatedSession};
use swarm_domain::node::{Platform, Role};
use swarm_domain::{Cluster, Format, NodeId, Timestamp, VolumeClaim};
use swarm_env::{AsyncTaskScope, Clock, Entropy, Env, Instant};
use swarm_planner::{LeaderObservations, NodeLivenessLease, ObjectsToReplan, Planner};
use swarm_raft::Store;
use swarm_state::fixtures::{self, create};
use swarm_state::{Change, Object, State, View};
use tokio::sync::Notify;

use super::admission_webhooks::SimulatedWebhooks;
use super::commands::Random;
use super::hosts::{HOSTS, World, host_id};
use super::transfers::VolumeAgent;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Tokio's paused time. Each reading is later than the one before, as on a real machine.
#[derive(Debug)]
struct VirtualClock {
    system: Arc<dyn Clock>,
    started: tokio::time::Instant,
    readings: AtomicU64,
}

impl Clock for VirtualClock {
    fn now(&self) -> Timestamp {
        let readings = self.readings.fetch_add(1, Ordering::Relaxed);
        Timestamp(1_800_000_020_000_000_000 + readings).after(self.instant().0)
    }

    fn instant(&self) -> Instant {
        Instant(self.started.elapsed())
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.system.sleep(duration)
    }
}

#[derive(Debug)]
struct SeededEntropy(Mutex<Random>);

impl Entropy for SeededEntropy {
    fn fill(&self, buffer: &mut [u8]) {
        let mut random = self.0.lock().unwrap();
        for chunk in buffer.chunks_mut(8) {
            chunk.copy_from_slice(&random.next().to_le_bytes()[..chunk.len()]);
        }
    }
}

/// The hosts' engines, as far as `swarm volume create` needs them.
#[derive(Debug)]
struct SimulatedEngines {
    world: Arc<Mutex<World>>,
    changed: Arc<Notify>,
}

impl NodeVolumeCreator for SimulatedEngines {
    fn create<'a>(
        &'a self,
        node: NodeId,
        name: &'a str,
        settings: &'a VolumeSettings,
    ) -> BoxFuture<'a, Result<VolumeSettings, Error>> {
        let host = (0..HOSTS).find(|it| host_id(*it) == node).unwrap();
        let world = &mut *self.world.lock().unwrap();
        world.create_volume(host, name);
        let options = world.hosts[host].volume_options.entry(name.to_owned());
        let options = options.or_insert_with(|| settings.options.clone()).clone();
        self.changed.notify_one();
        Box::pin(std::future::ready(Ok(VolumeSettings { options, ..settings.clone() })))
    }
}

/// The manager that leads, and answers the operator.
struct Leader {
    host: usize,
    app: App,
    /// Everything that ends with this manager.
    scope: AsyncTaskScope,
    /// The connection of each host's agent.
    sessions: [AsyncTaskScope; HOSTS],
}

pub(super) struct TestCluster {
    pub(super) env: Env,
    /// A restore replaces it.
    store: Mutex<Store>,
    world: Arc<Mutex<World>>,
    pub(super) changed: Arc<Notify>,
    leader: Mutex<Option<Leader>>,
}

impl TestCluster {
    pub(super) async fn start(seed: u64) -> Self {
        let system = Env::system();
        #[expect(clippy::disallowed_methods, reason = "this is the test's env::Clock")]
        let started = tokio::time::Instant::now();
        let clock = VirtualClock { system: Arc::clone(&system.clock), started, readings: 0.into() };
        let entropy = Arc::new(SeededEntropy(Mutex::new(Random(!seed))));
        let env = Env { clock: Arc::new(clock), entropy, ..system };
        let store = Store::in_memory(env.clone());
        let cluster = Cluster { format: Format::NEWEST, ..fixtures::cluster() };
        let mut objects = vec![create(cluster), create(fixtures::network(1))];
        for (number, gibibytes) in [(1, 16), (2, 16), (3, 0)] {
            let mut node = fixtures::node(number);
            node.spec.role = Role::Manager;
            node.description.as_mut().unwrap().agent_format = Some(Format::NEWEST.0);
            node.description.as_mut().unwrap().resources.memory_bytes = gibibytes << 30;
            node.description.as_mut().unwrap().platform =
                Platform { architecture: "x86_64".to_owned(), os: "linux".to_owned() };
            objects.push(create(node));
        }
        store.propose(None, objects, TIMEOUT).await.unwrap();
        let (world, changed, leader) = Default::default();
        let cluster = Self { env, store: Mutex::new(store), world, changed, leader };
        cluster.elect();
        cluster
    }

    pub(super) fn app(&self) -> App {
        self.leader.lock().unwrap().as_ref().unwrap().app.clone()
    }

    pub(super) fn store(&self) -> Store {
        self.store.lock().unwrap().clone()
    }

    pub(super) fn view(&self) -> View {
        self.store().view()
    }

    /// Starts the managers anew with another state.
    pub(super) fn replace_state(&self, mut state: State) {
        // The caller has edited the tables without their indexes.
        state = State::restore(state.position, state.clock, state.objects());
        *self.store.lock().unwrap() = Store::in_memory_with_state(self.env.clone(), state);
        self.elect();
    }

    /// Writes changes without a use case, for facts that hosts report or that a test presupposes.
    pub(super) async fn commit(&self, changes: Vec<Change>) {
        self.store().propose(None, changes, TIMEOUT).await.unwrap();
    }

    pub(super) fn world(&self) -> MutexGuard<'_, World> {
        self.changed.notify_one();
        self.world.lock().unwrap()
    }

    /// The claims, the live tasks and the hosts' volumes, for the report of a failure.
    pub(super) fn describe(&self) -> Vec<String> {
        let (view, world) = (self.view(), self.world());
        let claims = view.claims.values().map(|it| {
            let VolumeClaim { service, slot, host, volume, role, presence, .. } = &**it;
            let detached = if it.detached { ", detached" } else { "" };
            format!("claim {service}.{slot} {host}/{volume}: {role:?}, {presence:?}{detached}")
        });
        let tasks = view.tasks.values().filter(|it| it.is_live()).map(|it| {
            let service = view.service(it.service).map(|it| it.name.as_str()).unwrap_or_default();
            let host =
                it.node.and_then(|id| view.node(id)).map(|it| it.title()).unwrap_or_default();
            format!("task {service}.{} {host}: {:?} {}", it.slot, it.status.state, it.status.error)
        });
        let hosts = world.hosts.iter().enumerate();
        let volumes = hosts
            .map(|(index, it)| format!("{}: {:?}", super::hosts::host_name(index), it.volumes));
        claims.chain(tasks).chain(volumes).collect()
    }

    pub(super) fn is_on(&self, host: usize) -> bool {
        self.world().hosts[host].off_since.is_none()
    }

    /// Ends the leading manager with all its work. The next host that is on takes over.
    pub(super) fn elect(&self) {
        self.elect_from(None);
    }

    fn elect_from(&self, candidate: Option<usize>) {
        let former = self.leader.lock().unwrap().take();
        let first = former.map_or(0, |former| {
            former.scope.cancel();
            // Its daemon starts again if its host is on, and goes on with what it began.
            former.host + usize::from(!self.is_on(former.host))
        });
        let host = (candidate.unwrap_or(first)..)
            .map(|it| it % HOSTS)
            .find(|host| self.is_on(*host))
            .unwrap();
        let scope = AsyncTaskScope::root("manager");
        let store = self.store();
        let dispatcher = Dispatcher::simulated(&self.env, &store, &scope);
        let app = app_without_engine(&self.env, &store, dispatcher, host_id(host), &scope);
        let (world, changed) = (Arc::clone(&self.world), Arc::clone(&self.changed));
        let volumes = Arc::new(SimulatedEngines { world, changed });
        let app = App { volumes, admission_client: Arc::new(SimulatedWebhooks), ..app };
        swarm_controllers::start_volumes(&app);
        swarm_controllers::start_one_off_cleanup(&app);
        if !self.view().stacks.is_empty() {
            swarm_controllers::start_stack_history(&app);
        }
        swarm_controllers::start_cluster_images(&app);
        let control_loop = ControlLoop {
            env: self.env.clone(),
            store,
            world: Arc::clone(&self.world),
            changed: Arc::clone(&self.changed),
        };
        scope.spawn("planner", control_loop.run());
        let sessions = std::array::from_fn(|host| self.connect(&app, host));
        *self.leader.lock().unwrap() = Some(Leader { host, app, scope, sessions });
    }

    fn connect(&self, app: &App, host: usize) -> AsyncTaskScope {
        let scope = app.scope.child("agent");
        if !self.is_on(host) {
            return scope;
        }
        let mut session = SimulatedSession::connect(&app.tunnels().unwrap(), host_id(host));
        let (world, changed) = (Arc::clone(&self.world), Arc::clone(&self.changed));
        let (agent, calls) =
            (VolumeAgent { host, env: self.env.clone(), world, changed }, scope.clone());
        scope.spawn("session", async move {
            while let Some((request, line)) = session.next().await {
                calls.spawn("call", agent.clone().serve(request.kind.unwrap(), line));
            }
        });
        scope
    }

    /// Switches a host off, unless it is the last one.
    pub(super) fn switch_off(&self, host: usize) {
        if !(0..HOSTS).any(|other| other != host && self.is_on(other)) {
            return;
        }
        self.world().renew_leases(self.env.clock.now());
        self.world().hosts[host].switch_off(self.env.clock.now());
        self.world().csi.switch_off(host);
        self.disconnect(host);
    }

    /// Cuts a host off from the others, unless it is off or the last one.
    pub(super) fn partition(&self, host: usize) {
        if self.is_on(host) && (0..HOSTS).any(|other| other != host && self.is_on(other)) {
            self.world().hosts[host].off_since = Some(self.env.clock.now());
            self.disconnect(host);
        }
    }

    pub(super) fn cut_off_from_managers(&self, host: usize) {
        let was_on = self.is_on(host);
        self.partition(host);
        let is_cut_off = was_on && !self.is_on(host);
        self.world().hosts[host].leases.reaches_peers |= is_cut_off;
    }

    fn disconnect(&self, host: usize) {
        let leads = self.leader.lock().unwrap().as_ref().is_some_and(|leader| {
            leader.sessions[host].cancel();
            leader.host == host
        });
        if leads {
            self.elect();
        }
    }

    pub(super) fn switch_on(&self, host: usize) {
        self.repair(host);
        if self.world().hosts[host].off_since.take().is_some() {
            self.world().hosts[host].is_report_due = true;
            let session = self.connect(&self.app(), host);
            self.leader.lock().unwrap().as_mut().unwrap().sessions[host] = session;
            // Only the leader runs here, and a manager that returns ends its own work.
            if self.view().claims.values().any(|it| it.maintenance_manager() == Some(host_id(host)))
            {
                self.elect_from(Some(host));
            }
        }
    }
}

/// Plans and lets the agents act whenever something has changed.
struct ControlLoop {
    env: Env,
    store: Store,
    world: Arc<Mutex<World>>,
    changed: Arc<Notify>,
}

impl ControlLoop {
    async fn run(self) {
        let (clock, mut events) = (&self.env.clock, self.store.events());
        let (mut planner, mut dirty, mut timers) =
            (Planner::default(), ObjectsToReplan::All, Vec::new());
        let tenure_started = clock.now();
        let (mut views, mut rounds) = (self.store.watch(), 0);
        loop {
            let (view, now) = (views.borrow_and_update().clone(), clock.now());
            while let Ok(batch) = events.try_recv() {
                dirty.merge(ObjectsToReplan::from_events(&view, &batch));
            }
            dirty.merge(ObjectsToReplan::due(&timers, now));
            timers.retain(|(at, _)| *at > now);
            let observed = self.observed(now, tenure_started);
            let plan = planner.plan(
                &view,
                &observed,
                &std::mem::replace(&mut dirty, ObjectsToReplan::none()),
            );
            timers.extend(plan.timers);
            timers.sort_unstable();
            timers.dedup();
            let mut batches = plan.changes;
            if batches.is_empty() {
                let reports = self.world.lock().unwrap().run_agents(&view, now);
                batches.extend(Some(reports).filter(|it| !it.is_empty()));
            }
            if !batches.is_empty() {
                rounds += 1;
                if rounds > 300 {
                    let violation = format!("the planner never comes to rest: {batches:?}");
                    return self.world.lock().unwrap().oracle.report(violation);
                }
                self.commit(batches).await;
                continue;
            }
            rounds = 0;
            let next = timers.first().map(|(at, _)| *at);
            let next = next.into_iter().chain(self.world.lock().unwrap().next_end()).min();
            let pause = next.map_or(Duration::from_secs(3600), |at| at.since(now));
            tokio::select! {
                biased;
                _ = views.changed() => {}
                () = self.changed.notified() => {}
                () = clock.sleep(pause.max(Duration::from_millis(1))) => {}
            }
            self.world.lock().unwrap().write();
        }
    }

    async fn commit(&self, batches: Vec<Vec<Change>>) {
        for batch in batches {
            let is_cluster_volume =
                |it: &Change| matches!(it, Change::Put { object: Object::ClusterVolume(_), .. });
            let may_conflict = batch.iter().any(is_cluster_volume);
            if let Err(error) = self.store.propose(None, batch, TIMEOUT).await {
                // The result of a CSI call may have been recorded meanwhile, which makes the leader plan again.
                if may_conflict && error.to_string().contains("out of sequence") {
                    return;
                }
                self.world.lock().unwrap().oracle.report(format!("a plan is rejected: {error}"));
            }
        }
    }

    fn observed(&self, now: Timestamp, leader_since: Timestamp) -> LeaderObservations {
        let world = self.world.lock().unwrap();
        let lease = |host: usize| {
            // A lease far ahead spares the test a pass for each heartbeat.
            let ahead = now.after(Duration::from_secs(3600));
            let renewed_at = world.hosts[host].off_since.unwrap_or(ahead);
            (
                host_id(host),
                NodeLivenessLease {
                    renewed_at,
                    format: Format::NEWEST,
                    ..NodeLivenessLease::default()
                },
            )
        };
        let (seed, leases) = (self.env.entropy.key(), (0..HOSTS).map(lease).collect());
        LeaderObservations { now, seed, leader_since, leases, ..LeaderObservations::default() }
    }
}
