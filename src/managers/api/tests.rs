//! Tests of the API over a real socket, with a store in memory.

mod access;
mod admission_webhooks;
mod alerts;
mod ambiguous_names;
mod browser;
mod canaries;
mod cli;
mod cluster_images;
mod cluster_settings;
mod confinement;
mod dashboard_route;
mod engine;
mod errors;
mod evictions;
mod git_sources;
mod golden;
mod images;
mod imported_ids;
mod instances;
mod labels;
mod log_selection;
mod log_stream;
mod logins;
mod monitoring;
mod mounted_socket;
mod network_rules;
mod networks;
mod node_updates;
mod objects;
mod plan_warnings;
mod policy;
mod revocation;
mod route_owners;
mod runnable;
mod secret_and_config_consumers;
mod secret_and_config_reports;
mod service_actions;
mod serving;
#[path = "../../../tests/support/skip.rs"]
mod skip;
mod stack_accounts;
mod stack_changes;
mod stack_history;
mod stack_limits;
mod streams;
mod swarm;
mod task_page;
mod usage;
mod usage_series;
mod volume_creation;
mod volume_operations;
mod volumes;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::Value;
use swarm_domain::cluster::admission_webhook::AdmissionWebhook;
use swarm_domain::cluster::notification::AlertPayload;
use swarm_domain::cluster::{AddressPool, CertificateAuthority, ClusterSpec, RootRotation};
use swarm_domain::container::resources::Resources;
use swarm_domain::network::Subnet;
use swarm_domain::node::usage::{NodeUsage, Usage, UsageQuery};
use swarm_domain::node::{
    Description, ManagerStatus, Membership, NodeSpec, NodeStatus, Platform, Reachability, Role,
};
use swarm_domain::secret::Sensitive;
use swarm_domain::task::attachment::{AttachmentAddress, AttachmentRequest};
use swarm_domain::task::{ContainerStatus, CrashLoopState, Slot, TaskAddress};
use swarm_domain::{
    Cluster, ClusterId, Meta, Network, NetworkId, Node, NodeId, RaftId, Service, ServiceId, Task,
    TaskId, TaskState, TaskStatus, Timestamp,
};
use swarm_env::AsyncTaskScope;
use swarm_state::{Change, Object, Precondition};
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixStream;
use tokio::sync::{mpsc, watch};

use super::*;

/// Docker's payloads as recorded, Engine 20.10.24.
fn sample(name: &str) -> Value {
    let all: Value = serde_json::from_str(include_str!("tests/samples.json")).unwrap();
    all.get(name).unwrap_or_else(|| panic!("no sample {name}")).clone()
}

/// The root certificate of the samples.
fn root_pem() -> String {
    sample("GET /swarm").pointer("/TLSInfo/TrustRoot").unwrap().as_str().unwrap().to_owned()
}

fn id(number: u8) -> [u8; 16] {
    let mut bytes = [0x42; 16];
    bytes[0] = number;
    bytes
}

/// A mock of the daemon that returns prepared responses.
#[derive(Debug)]
struct MockControl {
    state: Mutex<LocalNodeInfo>,
    vitals: Mutex<NodeDiagnostics>,
    init: Mutex<Option<InitRequest>>,
    join: Mutex<Option<JoinRequest>>,
    followed: Mutex<u32>,
    stores: watch::Sender<Option<Store>>,
    env: Env,
}

impl MockControl {
    fn new(state: LocalNodeInfo, env: &Env) -> Self {
        Self {
            state: Mutex::new(state),
            vitals: Mutex::default(),
            init: Mutex::default(),
            join: Mutex::default(),
            followed: Mutex::default(),
            stores: watch::Sender::new(None),
            env: env.clone(),
        }
    }
}

impl NodeControl for MockControl {
    fn state(&self) -> LocalNodeInfo {
        self.state.lock().clone()
    }

    fn diagnostics(&self) -> NodeDiagnostics {
        let state = self.state();
        let mut vitals = self.vitals.lock().clone();
        vitals.local.phase = state.part();
        vitals.local.name = state.hostname;
        vitals.local.error = state.error;
        vitals
    }

    fn init(&self, request: InitRequest) -> BoxFuture<'_, Result<NodeId, NodeControlError>> {
        Box::pin(async move {
            if self.state().participation != LocalNodeState::Inactive {
                return Err(NodeControlError::AlreadyInSwarm);
            }
            let kept = request.force_new_cluster.then(ClusterSpec::default);
            let spec = kept.unwrap_or_else(|| request.spec.clone());
            let store = founded(&self.env, spec).await;
            *self.init.lock() = Some(request);
            *self.state.lock() = active();
            self.stores.send_replace(Some(store));
            Ok(NodeId::from_bytes(id(1)))
        })
    }

    fn join(&self, request: JoinRequest) -> BoxFuture<'_, Result<(), NodeControlError>> {
        Box::pin(async move {
            if self.state().participation != LocalNodeState::Inactive {
                return Err(NodeControlError::AlreadyInSwarm);
            }
            if request.token == "SWMTKN-1-bad" {
                return Err(NodeControlError::InvalidToken);
            }
            *self.join.lock() = Some(request);
            *self.state.lock() = LocalNodeInfo { is_manager: false, ..active() };
            Ok(())
        })
    }

    fn leave(&self, leave: LeaveMode) -> BoxFuture<'_, Result<(), NodeControlError>> {
        Box::pin(async move {
            match (self.state(), leave) {
                (LocalNodeInfo { participation: LocalNodeState::Inactive, .. }, _) => {
                    Err(NodeControlError::NotInSwarm)
                }
                (LocalNodeInfo { is_manager: true, .. }, LeaveMode::Gracefully) => {
                    Err(NodeControlError::LastManager)
                }
                _ => {
                    *self.state.lock() = LocalNodeInfo::default();
                    self.stores.send_replace(None);
                    Ok(())
                }
            }
        })
    }

    fn restore(&self, request: RestoreRequest) -> BoxFuture<'_, Result<NodeId, NodeControlError>> {
        Box::pin(async move {
            match swarm_raft::archive::read(&request.archive, request.passphrase.expose()) {
                Ok(_) => Ok(NodeId::from_bytes(id(1))),
                Err(error) => Err(NodeControlError::Invalid(error.to_string())),
            }
        })
    }

    fn recover(
        &self,
        request: RecoverRequest,
    ) -> BoxFuture<'_, Result<QuorumRecoveryResult, NodeControlError>> {
        Box::pin(async move {
            if request.run == ExecuteOrDryRun::Real {
                return Err(NodeControlError::Unavailable("the managers have a quorum".to_owned()));
            }
            Ok(QuorumRecoveryResult {
                node: NodeId::from_bytes(id(1)),
                addr: manager_addr(),
                epoch: 7 << 20,
                term: 6,
                last: swarm_domain::Position { term: 5, index: 41 },
                committed: 40,
                is_outdated: false,
                newest: Timestamp(1_800_000_000_000_000_000),
                removed: vec![(NodeId::from_bytes(id(2)), "host-2".to_owned())],
                nodes: 3,
                services: 1,
                tasks: 2,
            })
        })
    }

    fn set_manager_addresses(
        &self,
        managers: Vec<String>,
    ) -> BoxFuture<'_, Result<(), NodeControlError>> {
        Box::pin(async move {
            match managers.as_slice() {
                [] => {
                    Err(NodeControlError::Invalid("the address of a manager is needed".to_owned()))
                }
                _ => Ok(()),
            }
        })
    }

    fn set_advertised_address(
        &self,
        _: crate::AdvertiseRequest,
    ) -> BoxFuture<'_, Result<bool, NodeControlError>> {
        Box::pin(async move { Ok(true) })
    }

    fn probe_nodes(
        &self,
        _: std::collections::BTreeSet<NodeId>,
    ) -> BoxFuture<'_, Result<std::collections::BTreeSet<NodeId>, NodeControlError>> {
        Box::pin(async move { Err(NodeControlError::NotInSwarm) })
    }

    fn unlock<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), NodeControlError>> {
        Box::pin(async move {
            if key == "SWMKEY-1-slow" {
                *self.followed.lock() += 1;
                self.env.clock.sleep(Duration::from_millis(50)).await;
                *self.followed.lock() += 1;
            }
            match (self.state().participation, key) {
                (LocalNodeState::Locked, "SWMKEY-1-good") => Ok(()),
                (LocalNodeState::Locked, _) => Err(NodeControlError::InvalidKey),
                _ => Err(NodeControlError::NotLocked),
            }
        })
    }

    fn attach<'a>(
        &'a self,
        _: &'a str,
        _: &'a [AttachmentRequest],
    ) -> BoxFuture<'a, Result<Vec<AttachmentAddress>, NodeControlError>> {
        Box::pin(async move { Ok(Vec::new()) })
    }

    fn detach<'a>(&'a self, _: &'a [Ipv4Addr]) -> BoxFuture<'a, ()> {
        Box::pin(async move {})
    }

    fn next_root(&self, cluster: &Cluster) -> Result<RootRotation, NodeControlError> {
        let root_pem = include_str!("tests/next-root.pem").to_owned();
        let next = CertificateAuthority { root_pem, key_pem: Sensitive::new(b"next key") };
        Ok(RootRotation { next, cross_pem: format!("cross {}", cluster.trust.generation) })
    }

    fn connect_to_manager(&self) -> BoxFuture<'_, Result<tokio::io::DuplexStream, String>> {
        Box::pin(async move { Err("no manager".to_owned()) })
    }

    fn create_access_ca(&self, _: &Cluster) -> Result<CertificateAuthority, NodeControlError> {
        Ok(CertificateAuthority {
            root_pem: "root".to_owned(),
            key_pem: Sensitive::new(b"root key"),
        })
    }

    fn issue_client_certificate(
        &self,
        _: &CertificateAuthority,
        account: &str,
        _: Timestamp,
    ) -> Result<ClientCertificate, NodeControlError> {
        let (der, key_pem) = (account.as_bytes().to_vec(), Sensitive::new(b"key"));
        Ok(ClientCertificate { certificate_pem: format!("certificate of {account}"), der, key_pem })
    }

    fn access_port(&self) -> u16 {
        2376
    }

    fn reconcile_access_port(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn apply_autolock(&self) -> BoxFuture<'_, Result<(), NodeControlError>> {
        Box::pin(async move {
            *self.followed.lock() += 1;
            Ok(())
        })
    }

    fn node_join_token(&self, _: &Cluster, node: &Node) -> Result<String, NodeControlError> {
        Ok(format!("SWMTKN-1-digest-secret-{}", node.id))
    }

    fn join_tokens(&self, cluster: &Cluster) -> Result<JoinTokens, NodeControlError> {
        let token = |role, generation| format!("SWMTKN-1-digest-{role}{generation}");
        Ok(JoinTokens {
            worker: token("worker", cluster.worker_token),
            manager: token("manager", cluster.manager_token),
        })
    }
}

impl NodeControlWithHttp for MockControl {
    fn deliver_alert<'a>(
        &'a self,
        address: &'a str,
        payload: &'a AlertPayload,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(swarm_controllers::deliver_alert(&self.env, address, payload))
    }

    fn request_admission_webhook<'a>(
        &'a self,
        webhook: &'a AdmissionWebhook,
        request: Request<Bytes>,
    ) -> BoxFuture<'a, Result<http::Response<Bytes>, String>> {
        Box::pin(swarm_transport::fetch_from_admission_webhook(&self.env, webhook, request))
    }

    fn request_provider(
        &self,
        request: Request<Bytes>,
    ) -> BoxFuture<'_, Result<http::Response<Bytes>, String>> {
        let response = access::provider(request.uri().path());
        Box::pin(async move { response.map(http::Response::new) })
    }
}

/// A mock source of logs and usage that returns prepared ones.
#[derive(Debug, Default)]
pub(super) struct MockSources {
    items: Mutex<Vec<LogItem>>,
    asked: Mutex<Vec<(Vec<TaskId>, ServiceLogOptions)>>,
    /// The channels that stay open while a client follows.
    open: Mutex<Vec<mpsc::Sender<LogItem>>>,
    /// The prepared usage of nodes, and the last query for it.
    pub(super) usage: Mutex<(Vec<NodeUsage>, UsageQuery)>,
}

#[async_trait]
impl UsageSource for MockSources {
    async fn usage(&self, query: &UsageQuery) -> Vec<NodeUsage> {
        let mut usage = self.usage.lock();
        usage.1 = query.clone();
        usage.0.clone()
    }
}

#[async_trait]
impl LogSource for MockSources {
    async fn subscribe(
        &self,
        tasks: Vec<TaskId>,
        options: ServiceLogOptions,
    ) -> Result<mpsc::Receiver<LogItem>, LogError> {
        let items = self.items.lock().clone();
        let (sender, receiver) = mpsc::channel(64);
        // The log of a task that cannot be read ends with the warning.
        let mut is_readable = true;
        for item in items.into_iter().filter(|item| tasks.contains(&item.task)) {
            is_readable &= item.stream != LogStream::Warning;
            sender.try_send(item).unwrap();
        }
        self.asked.lock().push((tasks, options.clone()));
        if options.follow && is_readable {
            self.open.lock().push(sender);
        }
        Ok(receiver)
    }
}

fn active() -> LocalNodeInfo {
    LocalNodeInfo {
        participation: LocalNodeState::Active,
        node: Some(NodeId::from_bytes(id(1))),
        addr: Some(IpAddr::V4(Ipv4Addr::new(10, 77, 0, 1))),
        is_manager: true,
        error: String::new(),
        expired: String::new(),
        managers: vec![(NodeId::from_bytes(id(1)), manager_addr())],
        hostname: "vm".to_owned(),
        backups: None,
    }
}

fn manager_addr() -> SocketAddr {
    SocketAddr::from(([10, 77, 0, 1], 2377))
}

fn cluster(spec: ClusterSpec) -> Cluster {
    Cluster {
        id: ClusterId::from_bytes(id(9)),
        meta: Meta::default(),
        spec,
        authority: CertificateAuthority { root_pem: root_pem(), key_pem: Sensitive::new(b"key") },
        token_key: Sensitive::new(b"tokens"),
        worker_token: 1,
        manager_token: 1,
        pool: AddressPool { base: Ipv4Addr::new(10, 0, 0, 0), prefix: 8, subnet_size: 16 },
        more_pools: Vec::new(),
        firing: Vec::new(),
        notifications: Default::default(),
        volume_restores: Vec::new(),
        default_network: NetworkId::from_bytes(id(8)),
        data_path_port: 4789,
        format: swarm_domain::Format::NEWEST,
        autolock: swarm_domain::Autolock::default(),
        trust: swarm_domain::cluster::TrustBundle::default(),
    }
}

fn network() -> Network {
    Network::new(
        NetworkId::from_bytes(id(8)),
        "default",
        4096,
        Subnet { base: Ipv4Addr::new(10, 0, 0, 0), prefix: 16 },
    )
}

fn node(number: u8, role: Role) -> Node {
    let manager = ManagerStatus {
        raft_id: RaftId(u64::from(number)),
        addr: SocketAddr::from(([10, 77, 0, number], 2377)),
        membership: Membership::Voter,
        silent: false,
    };
    Node {
        id: NodeId::from_bytes(id(number)),
        meta: Meta::default(),
        spec: NodeSpec { role, ..NodeSpec::default() },
        description: Some(Description {
            hostname: if number == 1 { "vm".to_owned() } else { format!("vm{number}") },
            platform: Platform { architecture: "x86_64".into(), os: "linux".into() },
            resources: Resources {
                nano_cpus: 2_000_000_000,
                memory_bytes: 25_276_510_208,
                generic: Vec::new(),
            },
            ..Description::default()
        }),
        status: NodeStatus {
            reachability: Reachability::Reachable,
            addr: Some(IpAddr::V4(Ipv4Addr::new(10, 77, 0, number))),
            ..NodeStatus::default()
        },
        manager: (role == Role::Manager).then_some(manager),
        certified: role,
        trust: 0,
        returned: Timestamp::default(),
    }
}

/// Creates a store with a cluster of one manager.
async fn founded(env: &Env, spec: ClusterSpec) -> Store {
    let store = Store::in_memory(env.clone());
    fill(&store, spec).await;
    store
}

async fn fill(store: &Store, spec: ClusterSpec) {
    let objects = vec![
        Object::Cluster(Arc::new(cluster(spec))),
        Object::Network(Arc::new(network())),
        Object::Node(Arc::new(node(1, Role::Manager))),
    ];
    put(store, objects).await;
}

pub(super) async fn put(store: &Store, objects: Vec<Object>) {
    let changes =
        objects.into_iter().map(|object| Change::Put { object, expect: Precondition::Any });
    store.propose(None, changes.collect(), Duration::from_secs(1)).await.unwrap();
}

pub(super) fn node_usage(task: &Task) -> NodeUsage {
    let used = Usage { nano_cpus: 9, ..Usage::default() };
    let (node, at) = (NodeId::from_bytes(id(1)), Timestamp(1_795_241_093_753_084_380));
    NodeUsage { node, at, host: used, tasks: [(task.id, used)].into(), ..NodeUsage::default() }
}

/// A running task of a service, with a container and an address.
pub(super) fn running(service: &Service, number: u8) -> Task {
    let container = ContainerStatus { id: "f".repeat(64), pid: 327, ..ContainerStatus::default() };
    Task {
        id: TaskId::from_bytes(id(100 + number)),
        meta: Meta::default(),
        service: service.id,
        spec: service.current,
        slot: Slot::Number(u32::from(number)),
        node: Some(NodeId::from_bytes(id(1))),
        addresses: vec![TaskAddress {
            network: NetworkId::from_bytes(id(8)),
            addr: IpAddr::V4(Ipv4Addr::new(10, 0, 1, number)),
        }],
        desired: TaskState::Running,
        not_before: Timestamp(0),
        paused: false,
        eviction: None,
        devices: Vec::new(),
        cluster_volumes: Vec::new(),
        is_fencing_exempt: false,
        is_retained: false,
        run: 0,
        volumes: Vec::new(),
        restarts: CrashLoopState::default(),
        status: TaskStatus {
            state: TaskState::Running,
            at: Timestamp(1_795_241_093_753_084_380),
            message: "started".to_owned(),
            container: Some(container),
            ..TaskStatus::default()
        },
    }
}

/// An API that serves on a socket, and its mocks.
pub(super) struct TestApi {
    scope: AsyncTaskScope,
    folder: tempfile::TempDir,
    control: Arc<MockControl>,
    pub(super) logs: Arc<MockSources>,
    dispatcher: watch::Sender<Option<Dispatcher>>,
    handle: Option<ApiServerHandle>,
}

/// A fully read HTTP response.
#[derive(Debug)]
pub(super) struct TestResponse {
    pub(super) status: StatusCode,
    headers: HeaderMap,
    bytes: Bytes,
}

impl TestResponse {
    pub(super) fn json(&self) -> Value {
        serde_json::from_slice(&self.bytes).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    pub(super) fn header(&self, name: &str) -> Option<String> {
        self.headers.get(name).map(|value| value.to_str().unwrap().to_owned())
    }

    pub(super) fn message(&self) -> String {
        self.json().get("message").and_then(Value::as_str).unwrap_or_default().to_owned()
    }
}

impl TestApi {
    /// Serves the API of a node in no cluster.
    async fn inactive() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let scope = AsyncTaskScope::root("test");
        let env = Env::system();
        let outside = LocalNodeInfo { hostname: "vm".into(), ..LocalNodeInfo::default() };
        let control = Arc::new(MockControl::new(outside, &env));
        let logs = Arc::new(MockSources::default());
        let dispatcher = watch::Sender::new(None);
        let deps = ApiDependencies {
            env,
            control: Arc::<MockControl>::clone(&control),
            store: control.stores.subscribe(),
            logs: Arc::<MockSources>::clone(&logs),
            usage: Arc::<MockSources>::clone(&logs),
            dispatcher: dispatcher.subscribe(),
            engine: folder.path().join("engine.sock"),
            guarded: swarm_domain::network::rule::ProtectedDestinations::default(),
        };
        let settings =
            ApiSettings { socket: folder.path().join("api.sock"), group: None, metrics: None };
        let handle = serve(settings, deps, &scope).await.unwrap();
        swarm_controllers::start_use_cases(handle.use_cases());
        Self { scope, folder, control, logs, dispatcher, handle: Some(handle) }
    }

    /// Serves the API of the first manager of a cluster.
    pub(super) async fn manager() -> Self {
        let api = Self::inactive().await;
        api.control.init(InitRequest::default()).await.unwrap();
        api
    }

    fn socket(&self) -> PathBuf {
        self.folder.path().join("api.sock")
    }

    pub(super) fn store(&self) -> Store {
        self.control.stores.borrow().clone().unwrap()
    }

    async fn send(&self, request: Request<Body>) -> http::Response<hyper::body::Incoming> {
        self.send_over(UnixStream::connect(self.socket()).await.unwrap(), request).await
    }

    async fn send_over(
        &self,
        stream: UnixStream,
        request: Request<Body>,
    ) -> http::Response<hyper::body::Incoming> {
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
        self.scope.spawn("client", async move {
            connection.with_upgrades().await.ok();
        });
        sender.send_request(request).await.unwrap()
    }

    pub(super) async fn request(
        &self,
        method: Method,
        path: &str,
        body: impl Into<Body>,
    ) -> TestResponse {
        let request = Request::builder().method(method).uri(path).header("host", "docker");
        self.send_and_read(request.body(body.into()).unwrap()).await
    }

    async fn send_and_read(&self, request: Request<Body>) -> TestResponse {
        let (parts, body) = self.send(request).await.into_parts();
        let bytes = axum::body::to_bytes(Body::new(body), usize::MAX).await.unwrap();
        TestResponse { status: parts.status, headers: parts.headers, bytes }
    }

    pub(super) async fn get(&self, path: &str) -> TestResponse {
        self.request(Method::GET, path, Body::empty()).await
    }

    pub(super) async fn post(&self, path: &str, body: &Value) -> TestResponse {
        self.request(Method::POST, path, body.to_string()).await
    }

    pub(super) async fn delete(&self, path: &str) -> TestResponse {
        self.request(Method::DELETE, path, Body::empty()).await
    }

    /// Creates the service of the sample and returns it as stored.
    async fn web(&self) -> Arc<Service> {
        let body = sample("POST services/create (docker CLI 28)");
        let response = self.post("/v1.41/services/create", &body).await;
        assert_eq!(response.status, StatusCode::CREATED, "{response:?}");
        let id: ServiceId = response.json()["ID"].as_str().unwrap().parse().unwrap();
        let view = self.store().view();
        Arc::clone(view.service(id).unwrap())
    }
}
