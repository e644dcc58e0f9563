//! A simulated machine of a cluster. Its disks, engine and network outlive its process; the process
//! runs the worker half of a node and, on managers, the manager half.

use std::future::Future;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use swarm_agent::OverlayDriver;
use swarm_domain::cluster::timing::Timing;
use swarm_domain::node::Role;
use swarm_domain::{NodeId, RaftId, SpecPolicy};
use swarm_env::{AsyncTaskScope, Clock, Env, InjectedFaults};
use swarm_node::manager::manager_services::{self, ManagerPeerConnections, ManagerServices};
use swarm_raft::{CompactionPolicy, RaftMemberHandle};
use tokio::runtime::{Builder, RngSeed, Runtime};

use super::engine::Engine;
use super::fabric::{Kernels, SimFabric};
use super::links::{self, AgentLink, ManagerEndpoints, Pipes, SimLeaseTransport};
use super::watchdog::SimWatchdog;
use super::{Pace, roles};
use crate::clients::SharedOracle;
use crate::device::{Death, SimDevice};
use crate::host::{Membership, SimClock, SimMachine};
use crate::net::{self, Call, Host, HostState, Message, Net};
use crate::rng::{Rng, SeededEntropy};

/// The production settings but for fewer entries, so that snapshots are made and sent in a short
/// run.
const COMPACTION: CompactionPolicy = CompactionPolicy { entries: 400, kept: 100, bytes: 1 << 20 };
/// The timeout for a manager half to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

type Slot<T> = Arc<Mutex<Option<T>>>;

/// A manager half that has started.
#[derive(Clone, Debug)]
pub(crate) struct Manager {
    pub(crate) raft: RaftMemberHandle,
    pub(crate) services: ManagerServices,
    pub(crate) env: Env,
    pub(crate) scope: AsyncTaskScope,
}

/// A request that a node makes because its role changes: for a certificate, to join the managers, or to leave them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoleRequest {
    Certificate,
    Membership,
    Leaving,
}

/// The result of a role request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoleResponse {
    Certified(Role),
    Joined(RaftId),
    Left,
}

struct Process {
    executor: Runtime,
    scope: AsyncTaskScope,
    env: Env,
    pipes: Pipes,
    epoch: (tokio::time::Instant, Duration),
    manager_started: Slot<Result<Manager, swarm_raft::Error>>,
    agent_started: Slot<Result<swarm_agent::AgentHandle, swarm_agent::Error>>,
    manager: Option<Manager>,
    agent: Option<swarm_agent::AgentHandle>,
    /// The role request in progress, and its result once there is one.
    request: Option<Slot<RoleResponse>>,
    /// Filled once an orderly shutdown is complete.
    ended: Slot<Death>,
}

/// A machine of the cluster.
pub(crate) struct Server {
    pub(crate) host: Host,
    /// The disk of the manager half, and the disk of the agent.
    pub(crate) disk: SimDevice,
    pub(crate) data: SimDevice,
    pub(crate) engine: Engine,
    pub(crate) fabric: Arc<SimFabric>,
    pub(crate) watchdog: SimWatchdog,
    pub(crate) run_dir: PathBuf,
    pub(crate) membership: Option<Membership>,
    /// The id of the node that the machine is, once it has joined.
    pub(crate) node: Option<NodeId>,
    /// The managers' addresses that the node received when it joined.
    pub(crate) managers: Vec<SocketAddr>,
    certificate: Arc<Mutex<Role>>,
    pub(crate) paused_until: Duration,
    pub(crate) skew_millis: Arc<AtomicI64>,
    process: Option<Process>,
    rng: Rng,
    net: Net,
    faults: InjectedFaults,
}

/// An event in a process to which the simulation must react.
pub(crate) enum ProcessEvent {
    Manages(Box<Manager>),
    Works,
    Died(Death),
    Refused(String),
}

impl Server {
    pub(crate) fn new(
        host: Host,
        mut rng: Rng,
        net: Net,
        kernels: &Kernels,
        run_dir: PathBuf,
    ) -> Self {
        let disk = SimDevice::new(rng.fork(1));
        let data = SimDevice::new(rng.fork(2));
        let engine = Engine::new(rng.fork(3));
        let watchdog = SimWatchdog::new(engine.clone());
        let fabric = SimFabric::new(host, net.clone(), kernels, engine.clone(), watchdog.clone());
        Self {
            host,
            disk,
            data,
            watchdog,
            engine,
            fabric: Arc::new(fabric),
            run_dir,
            membership: None,
            node: None,
            managers: Vec::new(),
            certificate: Arc::default(),
            paused_until: Duration::ZERO,
            skew_millis: Arc::default(),
            process: None,
            rng,
            net,
            faults: InjectedFaults::NONE,
        }
    }

    pub(crate) const fn set_faults(&mut self, faults: InjectedFaults) {
        self.faults = faults;
    }

    /// The role in the node's certificate.
    pub(crate) fn certificate(&self) -> Role {
        *self.certificate.lock().unwrap()
    }

    pub(crate) fn set_certificate(&self, role: Role) {
        *self.certificate.lock().unwrap() = role;
    }

    pub(crate) const fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub(crate) fn manager(&self) -> Option<&Manager> {
        self.process.as_ref().and_then(|process| process.manager.as_ref())
    }

    pub(crate) fn agent(&self) -> Option<&swarm_agent::AgentHandle> {
        self.process.as_ref().and_then(|process| process.agent.as_ref())
    }

    fn env(&mut self, now: Duration, started: tokio::time::Instant, device: &SimDevice) -> Env {
        let clock: Arc<dyn Clock> = Arc::new(SimClock::new(now, started, &self.skew_millis));
        Env {
            clock: Arc::clone(&clock),
            entropy: Arc::new(SeededEntropy::new(self.rng.fork(2))),
            device: Arc::new(device.clone()),
            machine: Arc::new(SimMachine { host: self.host, uptime: Some(clock) }),
            faults: self.faults,
            ..Env::system()
        }
    }

    /// Starts a process with the worker half of the node and, on a manager, the manager half.
    pub(crate) fn start(&mut self, now: Duration) {
        let seed = self.rng.next().to_le_bytes();
        let executor = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .rng_seed(RngSeed::from_bytes(&seed))
            .build()
            .unwrap();
        let started = executor.block_on(async { tokio::time::Instant::now() });
        let scope = AsyncTaskScope::simulated("host", Arc::new(self.data.clone()));
        let data = self.data.clone();
        let env = self.env(now, started, &data);
        self.process = Some(Process {
            executor,
            scope,
            env,
            pipes: Pipes::default(),
            epoch: (started, now),
            manager_started: Slot::default(),
            agent_started: Slot::default(),
            manager: None,
            agent: None,
            request: None,
            ended: Slot::default(),
        });
        // The machine refuses connections until the manager half runs: only that half serves other nodes.
        self.net.set_machine(self.host, HostState::Refuses);
        if self.node.is_some() {
            self.start_worker();
        }
        if let Some(membership) = self.membership {
            self.start_manager(membership);
        }
    }

    /// Starts the worker half.
    pub(crate) fn start_worker(&mut self) {
        let (Some(process), Some(node)) = (&self.process, self.node) else { return };
        let (env, scope) = (process.env.clone(), process.scope.clone());
        let link = AgentLink {
            net: self.net.clone(),
            host: self.host,
            node,
            certificate: Arc::clone(&self.certificate),
            env: env.clone(),
            scope: scope.clone(),
            pipes: Arc::clone(&process.pipes),
        };
        let deps = swarm_agent::AgentDependencies {
            env: env.clone(),
            runtime: self.engine.runtime(&env),
            link: Arc::new(link),
            watchdog: self.watchdog.link(&env),
            overlay: Arc::clone(&self.fabric) as Arc<dyn OverlayDriver>,
        };
        let settings = swarm_agent::AgentSettings {
            node_socket: "/nonexistent/node.sock".into(),
            csi_plugins: [].into(),
            local_addr: None,
            data_path: None,
            data_dir: "/a".into(),
            run_dir: self.run_dir.clone(),
            node,
            addr: net::addr(self.host).ip(),
            is_behind_nat: false,
            managers: self.managers.clone(),
            timing: Timing::DEFAULT,
            node_policy: swarm_agent::NodeAdmissionPolicyEnforcer::new(
                SpecPolicy::default(),
                &[],
                Path::new(""),
            ),
        };
        let slot = Arc::clone(&process.agent_started);
        let outer = scope.clone();
        process.executor.block_on(async {
            scope.spawn("start agent", async move {
                let started = swarm_agent::start(settings, deps, &outer).await;
                *slot.lock().unwrap() = Some(started);
            });
        });
    }

    /// Starts the manager half.
    pub(crate) fn start_manager(&mut self, membership: Membership) {
        self.membership = Some(membership);
        let Some(process) = &self.process else { return };
        let (now, started) = (process.epoch.1, process.epoch.0);
        let disk = self.disk.clone();
        let env = self.env(now, started, &disk);
        let Some(process) = &self.process else { return };
        let scope = AsyncTaskScope::simulated("manager", Arc::new(self.disk.clone()));
        let settings = swarm_raft::RaftSettings {
            dir: "/m".into(),
            raft_id: membership.raft_id,
            node: membership.node,
            addr: net::addr(self.host),
            timing: Timing::DEFAULT,
            key: [7; 32],
            compaction: COMPACTION,
        };
        let link = self.net.link(self.host, &env);
        let leases = SimLeaseTransport { net: self.net.clone(), host: self.host, env: env.clone() };
        let slot = Arc::clone(&process.manager_started);
        process.executor.block_on(async {
            let outer = scope.clone();
            scope.spawn("start manager", async move {
                let started = swarm_raft::start(settings, env.clone(), link, &outer).await;
                let started = started.map(|raft| {
                    let dial: swarm_leader::DialManager = Arc::new(|_| unconnected_channel());
                    let timing = Timing::DEFAULT;
                    let ways = ManagerPeerConnections { timing, leases: Arc::new(leases), dial };
                    let services =
                        manager_services::start(&env, membership.node, &raft, ways, &outer);
                    Manager { raft, services, env, scope: outer }
                });
                *slot.lock().unwrap() = Some(started);
            });
        });
    }

    /// Starts a role request, unless another one is in progress.
    pub(crate) fn start_role_request(&mut self, request: RoleRequest) {
        let (net, host, node) = (self.net.clone(), self.host, self.node.unwrap_or_default());
        let Some(process) = self.process.as_mut().filter(|it| it.request.is_none()) else { return };
        let Some(agent) = &process.agent else { return };
        let managers: Vec<_> = agent.managers().borrow().iter().map(|(_, addr)| *addr).collect();
        let env = process.env.clone();
        let ask = |call| roles::request_from_any_manager(net, env, host, managers, call).boxed();
        let work = match request {
            RoleRequest::Certificate => ask(Call::Certify(node)),
            RoleRequest::Membership => ask(Call::Join(node, net::addr(host))),
            RoleRequest::Leaving => {
                let Some(manager) = process.manager.take() else { return };
                self.net.set_machine(host, HostState::Refuses);
                let ended = async move {
                    manager.raft.shutdown().await;
                    manager.scope.shutdown(STOP_TIMEOUT).await;
                    RoleResponse::Left
                };
                ended.boxed()
            }
        };
        let slot = Slot::default();
        process.request = Some(Arc::clone(&slot));
        process.executor.block_on(async {
            process.scope.spawn("errand", async move {
                let take_role_response = work.await;
                *slot.lock().unwrap() = Some(take_role_response);
            });
        });
    }

    /// The result of the role request, once it has completed.
    pub(crate) fn take_role_response(&mut self) -> Option<RoleResponse> {
        let process = self.process.as_mut()?;
        let take_role_response = process.request.as_ref()?.lock().unwrap().take();
        process.request.take_if(|_| take_role_response.is_some());
        take_role_response
    }

    /// Erases the disk of the manager half, as a node does that has left the managers.
    pub(crate) fn wipe_manager_disk(&mut self) {
        self.membership = None;
        self.disk.replace();
    }

    /// Begins an orderly shutdown of the daemon, or of the host if `death` is a power cut, in the order of `NodeHandle::stop`.
    pub(crate) fn shut_down(&self, death: Death) {
        let (Some(process), Some(agent)) = (&self.process, self.agent().cloned()) else { return };
        let (manager, ended) = (process.manager.clone(), Arc::clone(&process.ended));
        self.engine.set_host_stopping(death == Death::PowerCut);
        let shutdown = async move {
            if death != Death::PowerCut {
                agent.prepare_daemon_stop().await;
            }
            if let Some(manager) = manager {
                manager.raft.shutdown().await;
                manager.scope.shutdown(STOP_TIMEOUT).await;
            }
            if death == Death::PowerCut {
                agent.prepare_host_shutdown().await;
            }
            *ended.lock().unwrap() = Some(death);
        };
        self.enter(|| process.scope.spawn("shutdown", shutdown));
    }

    /// Ends the process at once; a power cut also loses unwritten data and stops the containers.
    pub(crate) fn kill(&mut self, death: Death) {
        self.process = None;
        self.engine.set_host_stopping(false);
        self.disk.reboot(death);
        self.data.reboot(death);
        if death == Death::PowerCut {
            self.engine.model.end_all();
            self.fabric.clear();
            self.watchdog.kill();
            if let Err(error) = std::fs::remove_dir_all(&self.run_dir)
                && error.kind() != std::io::ErrorKind::NotFound
            {
                panic!("{}: {error}", self.run_dir.display());
            }
            self.net.set_machine(self.host, HostState::Silent);
        } else {
            self.net.died(self.host);
            self.net.set_machine(self.host, HostState::Refuses);
        }
    }

    /// Wipes the machine, which comes back as another node.
    pub(crate) fn reset_as_new_node(&mut self, node: NodeId) {
        self.kill(Death::PowerCut);
        self.data.replace();
        for container in self.engine.model.containers() {
            self.engine.model.forget(container.task);
        }
        self.node = Some(node);
        self.set_certificate(Role::Worker);
    }

    /// Runs a future in the manager half.
    pub(crate) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        if let Some(process) = &self.process
            && let Some(manager) = &process.manager
        {
            process.executor.block_on(async { manager.scope.spawn("routine", future) });
        }
    }

    /// Runs a closure, which must not wait, within the process's executor.
    pub(crate) fn enter<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        let process = self.process.as_ref()?;
        Some(process.executor.block_on(async { work() }))
    }

    /// Whether the machine takes part in this step: idle ones are skipped to save time.
    pub(super) fn is_due(&self, until: Duration, pace: Pace, messages: &[Message]) -> bool {
        let phase = until.as_millis() / u128::from(pace.tick_millis) + self.host as u128;
        let ticks =
            if self.manager().is_some() { pace.idle_manager_ticks } else { pace.idle_worker_ticks };
        !messages.is_empty() || phase.is_multiple_of(ticks)
    }

    /// Advances time until `until`, and handles the messages that have arrived.
    pub(crate) fn step(
        &mut self,
        until: Duration,
        tick: Duration,
        messages: Vec<Message>,
        oracle: &SharedOracle,
    ) -> Option<ProcessEvent> {
        let was_paused = self.paused_until > Duration::ZERO;
        self.paused_until = Duration::ZERO;
        let process = self.process.as_mut()?;
        let deadline = process.epoch.0 + until.saturating_sub(process.epoch.1);
        let endpoints = process.manager.as_ref().map(|manager| ManagerEndpoints {
            net: self.net.clone(),
            host: self.host,
            env: manager.env.clone(),
            scope: process.scope.clone(),
            pipes: Arc::clone(&process.pipes),
            store: manager.raft.store(),
            services: manager.services.clone(),
        });
        let inbound = process.manager.as_ref().map(|manager| manager.raft.inbound());
        let at = Arrivals { net: &self.net, host: self.host, endpoints, inbound };
        let (scope, pipes) = (&process.scope, &process.pipes);
        process.executor.block_on(async {
            let before = deadline - tick;
            if was_paused {
                // A paused process does nothing, but its clock goes on.
                let missed = before.saturating_duration_since(tokio::time::Instant::now());
                tokio::time::advance(missed).await;
            }
            tokio::time::sleep_until(before).await;
            for message in messages {
                at.take(message, scope, pipes, oracle);
            }
            tokio::time::sleep_until(deadline).await;
        });
        self.outcome()
    }

    fn outcome(&mut self) -> Option<ProcessEvent> {
        if let Some(death) = self.disk.death().or_else(|| self.data.death()) {
            return Some(ProcessEvent::Died(death));
        }
        let process = self.process.as_mut()?;
        if let Some(death) = process.ended.lock().unwrap().take() {
            self.net.died(self.host);
            return Some(ProcessEvent::Died(death));
        }
        let managed = process.manager_started.lock().unwrap().take();
        if let Some(outcome) = managed {
            return Some(match outcome {
                Ok(manager) => {
                    process.manager = Some(manager.clone());
                    self.net.set_machine(self.host, HostState::Serves);
                    ProcessEvent::Manages(Box::new(manager))
                }
                Err(error) => ProcessEvent::Refused(error.to_string()),
            });
        }
        let worked = process.agent_started.lock().unwrap().take();
        worked.map(|outcome| match outcome {
            Ok(agent) => {
                process.agent = Some(agent);
                ProcessEvent::Works
            }
            Err(error) => ProcessEvent::Refused(error.to_string()),
        })
    }
}

/// The parts of a process that receive messages.
struct Arrivals<'a> {
    net: &'a Net,
    host: Host,
    endpoints: Option<ManagerEndpoints>,
    inbound: Option<swarm_raft::InboundRpcHandler>,
}

impl Arrivals<'_> {
    fn take(&self, message: Message, scope: &AsyncTaskScope, pipes: &Pipes, oracle: &SharedOracle) {
        let (id, from, to, call) = match message {
            Message::Reply { id, reply } => return self.net.complete(id, reply),
            Message::Packet { conn, end, packet } => {
                return links::deliver(self.net, pipes, conn, end, packet);
            }
            Message::Due { .. } => return,
            Message::Request { id, from, to, call } => (id, from, to, call),
        };
        let (net, host) = (self.net.clone(), self.host);
        let (endpoints, inbound, oracle) =
            (self.endpoints.clone(), self.inbound.clone(), Arc::clone(oracle));
        scope.spawn("serve", async move {
            let refused = || swarm_raft::PeerError::Unreachable {
                addr: to.addr,
                reason: "refused".to_owned(),
            };
            let reply = match (call, endpoints) {
                (Call::Leases(batch), Some(endpoints)) => endpoints.leases(&batch),
                (Call::Open(conn, node, role), Some(endpoints)) => {
                    endpoints.open(conn, node, role).await
                }
                (Call::Certify(node), Some(endpoints)) => endpoints.certify(node).await,
                (Call::Join(node, addr), Some(endpoints)) => endpoints.join(node, addr).await,
                (Call::Leases(_) | Call::Open(..) | Call::Certify(_) | Call::Join(..), None) => {
                    Err(refused())
                }
                (call, _) => crate::ballot::handle_message(inbound, to, call, &oracle).await,
            };
            net.respond(host, from, id, reply);
        });
    }
}

/// A temporary directory for the tasks' files of all machines, in memory where possible.
pub(crate) fn run_dirs() -> tempfile::TempDir {
    let memory = std::path::Path::new("/dev/shm");
    let made = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    made.unwrap()
}

/// A channel to another manager that never opens: calls between managers other than Raft's, such as for node usage, are
/// not simulated.
fn unconnected_channel() -> tonic::transport::Channel {
    let refused = tower::service_fn(|_: http::Uri| async {
        let refusal = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
        Err::<hyper_util::rt::TokioIo<tokio::io::DuplexStream>, _>(refusal)
    });
    tonic::transport::Endpoint::from_static("http://nowhere.test")
        .connect_with_connector_lazy(refused)
}
