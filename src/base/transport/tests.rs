//! Real TLS over loopback: which peers are admitted, which are refused, and the error messages.

mod connection_limits;
mod direct;
mod forward_proxy;
mod joining;
mod links;
mod matrix;
mod remote_api;
mod request_stream;
mod roots;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use swarm_domain::cluster::{AddressPool, ClusterSpec};
use swarm_domain::node::Role;
use swarm_domain::secret::Sensitive;
use swarm_domain::{Cluster, ClusterId, Meta, NetworkId, NodeId, Timestamp};
use swarm_env::{AsyncTaskScope, Clock, Env, Instant, SystemClock};
use swarm_identity::{
    Credentials, NodeIdentity, NodeKey, RpcCallerRequirement, TlsIdentityHandle, authority, token,
};
use swarm_wire::node::certificate_authority_server::{
    CertificateAuthority, CertificateAuthorityServer,
};
use swarm_wire::node::dispatcher_server::{Dispatcher, DispatcherServer};
use swarm_wire::node::{
    AgentMessage, IssueReply, IssueRequest, ManagerMessage, RootCertificateReply,
    RootCertificateRequest, Welcome, manager_message,
};
use tokio::net::TcpListener;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::*;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The system clock, moved ahead either by passed time or by setting the wall clock.
#[derive(Debug, Default)]
struct ShiftedClock {
    system: SystemClock,
    /// Nanoseconds of additional passed time, on both clocks.
    ahead: AtomicU64,
    /// Nanoseconds by which the wall clock was set forward.
    set: AtomicU64,
}

impl ShiftedClock {
    fn ahead(&self) -> Duration {
        Duration::from_nanos(self.ahead.load(Ordering::SeqCst))
    }
}

impl Clock for ShiftedClock {
    fn now(&self) -> Timestamp {
        let set = Duration::from_nanos(self.set.load(Ordering::SeqCst));
        self.system.now().after(self.ahead()).after(set)
    }

    fn instant(&self) -> Instant {
        self.system.instant().after(self.ahead())
    }

    fn sleep(
        &self,
        duration: Duration,
    ) -> std::pin::Pin<Box<dyn std::future::Future<Output = ()> + Send>> {
        self.system.sleep(duration)
    }
}

/// The nodes that were removed or demoted in the test's cluster.
#[derive(Debug, Default)]
struct TestDirectory {
    removed: Mutex<BTreeSet<NodeId>>,
    demoted: Mutex<BTreeSet<NodeId>>,
}

#[async_trait]
impl ClusterMembershipLookup for TestDirectory {
    async fn membership_status(
        &self,
        peer: NodeIdentity,
        requirement: RpcCallerRequirement,
    ) -> MembershipStatus {
        if self.removed.lock().contains(&peer.node) {
            MembershipStatus::Removed
        } else if requirement.role() == Some(Role::Manager)
            && self.demoted.lock().contains(&peer.node)
        {
            MembershipStatus::Demoted
        } else {
            MembershipStatus::Authorized
        }
    }
}

/// A manager that issues certificates for tokens and renewals, and answers each message of a
/// session.
#[derive(Clone)]
struct TestManager {
    cluster: Arc<Mutex<Cluster>>,
    env: Env,
    /// How many seconds the clock that signs certificates is ahead; negative if behind.
    skew: Arc<AtomicI64>,
}

impl TestManager {
    fn sign(&self, request: authority::SigningRequest, identity: NodeIdentity) -> IssueReply {
        let cluster = self.cluster.lock().clone();
        let skew = self.skew.load(Ordering::SeqCst) * 1_000_000_000;
        let now = Timestamp(self.env.clock.now().0.saturating_add_signed(skew));
        let pem = authority::sign(&cluster.authority, request, identity, now, 90 * DAY).unwrap();
        IssueReply {
            node: identity.node.encode(),
            certificate_pem: pem,
            root_pem: cluster.authority.root_pem,
            ..IssueReply::default()
        }
    }
}

#[async_trait]
impl CertificateAuthority for TestManager {
    async fn root_certificate(
        &self,
        _: Request<RootCertificateRequest>,
    ) -> Result<Response<RootCertificateReply>, Status> {
        let root_pem = self.cluster.lock().authority.root_pem.clone();
        Ok(Response::new(RootCertificateReply { root_pem }))
    }

    async fn issue(&self, request: Request<IssueRequest>) -> Result<Response<IssueReply>, Status> {
        let known = peer(&request);
        let request = request.into_inner();
        let csr = authority::SigningRequest::from_pem(&request.csr_pem).unwrap();
        let identity = if request.token.is_empty() {
            known?
        } else {
            let cluster = self.cluster.lock().clone();
            let role = token::verify(&cluster, &request.token)
                .map_err(|error| Status::permission_denied(error.to_string()))?;
            NodeIdentity { cluster: cluster.id, node: csr.node_id(), role }
        };
        Ok(Response::new(self.sign(csr, identity)))
    }
}

#[async_trait]
impl Dispatcher for TestManager {
    type SessionStream = ReceiverStream<Result<ManagerMessage, Status>>;

    async fn session(
        &self,
        request: Request<tonic::Streaming<AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let session = peer(&request)?.node.low_bytes().to_vec();
        let mut messages = request.into_inner();
        let (sender, receiver) = tokio::sync::mpsc::channel(8);
        AsyncTaskScope::root("test").spawn("session", async move {
            while let Ok(Some(_)) = messages.message().await {
                let welcome = Welcome {
                    session: session.clone().into(),
                    heartbeat_ms: 250,
                    ..Welcome::default()
                };
                let kind = Some(manager_message::Kind::Welcome(welcome));
                if sender.send(Ok(ManagerMessage { kind })).await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

/// A single manager on a loopback port.
struct Harness {
    clock: Arc<ShiftedClock>,
    env: Env,
    scope: AsyncTaskScope,
    server: AsyncTaskScope,
    cluster: Arc<Mutex<Cluster>>,
    skew: Arc<AtomicI64>,
    directory: Arc<TestDirectory>,
    addr: SocketAddr,
}

fn new_cluster(number: u8, now: Timestamp) -> Cluster {
    let id = ClusterId::from_bytes([number; 16]);
    Cluster {
        id,
        meta: Meta::default(),
        spec: ClusterSpec::default(),
        authority: authority::create(id, now).unwrap(),
        token_key: Sensitive::new(&[number; 32]),
        worker_token: 1,
        manager_token: 1,
        pool: AddressPool { base: [10, 0, 0, 0].into(), prefix: 8, subnet_size: 24 },
        more_pools: Vec::new(),
        firing: Vec::new(),
        notifications: Default::default(),
        volume_restores: Vec::new(),
        default_network: NetworkId::from_bytes([1; 16]),
        data_path_port: 4789,
        format: swarm_domain::Format::OLDEST,
        autolock: swarm_domain::Autolock::default(),
        trust: swarm_domain::cluster::TrustBundle::default(),
    }
}

fn node(number: u8) -> NodeId {
    NodeId::from_bytes([number; 16])
}

impl Harness {
    async fn start(limits: ConnectionLimits) -> Self {
        let clock = Arc::new(ShiftedClock::default());
        let env = Env { clock: Arc::clone(&clock) as Arc<dyn Clock>, ..Env::system() };
        let cluster = Arc::new(Mutex::new(new_cluster(1, env.clock.now())));
        let scope = AsyncTaskScope::root("test");
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let harness = Self {
            addr: listener.local_addr().unwrap(),
            server: scope.child("server"),
            directory: Arc::default(),
            skew: Arc::default(),
            clock,
            env,
            scope,
            cluster,
        };
        harness.serve(listener, limits);
        harness
    }

    fn serve(&self, listener: TcpListener, limits: ConnectionLimits) {
        let manager = TestManager {
            cluster: Arc::clone(&self.cluster),
            env: self.env.clone(),
            skew: Arc::clone(&self.skew),
        };
        let serving = ServerConfig {
            identity: self.identity(100, Role::Manager),
            directory: Arc::clone(&self.directory) as Arc<dyn ClusterMembershipLookup>,
            routes: Routes::new(CertificateAuthorityServer::new(manager.clone()))
                .add_service(DispatcherServer::new(manager)),
            env: self.env.clone(),
            limits,
        };
        let scope = self.server.clone();
        self.server.spawn("serve", async move {
            drop(serve(vec![listener], serving, &scope).await);
        });
    }

    fn credentials(&self, of: NodeIdentity) -> Credentials {
        credentials(&self.cluster.lock(), of, self.env.clock.now())
    }

    fn member(&self, number: u8, role: Role) -> NodeIdentity {
        NodeIdentity { cluster: self.cluster.lock().id, node: node(number), role }
    }

    fn identity(&self, number: u8, role: Role) -> TlsIdentityHandle {
        self.shared(self.member(number, role))
    }

    fn shared(&self, of: NodeIdentity) -> TlsIdentityHandle {
        let credentials = self.credentials(of);
        TlsIdentityHandle::new(credentials.identity(&self.env.clock).unwrap())
    }

    fn channels(&self, identity: &TlsIdentityHandle) -> ManagerChannelPool {
        ManagerChannelPool::new(identity.clone(), self.env.clone(), self.scope.clone())
    }

    fn link(&self, identity: &TlsIdentityHandle) -> GrpcManagerLink {
        GrpcManagerLink::new(self.channels(identity), self.env.clone(), self.scope.clone())
    }

    fn token(&self, role: Role) -> String {
        token::make(&self.cluster.lock(), role).unwrap()
    }
}

impl Drop for Harness {
    fn drop(&mut self) {
        self.scope.cancel();
    }
}

fn credentials(cluster: &Cluster, of: NodeIdentity, now: Timestamp) -> Credentials {
    let key = NodeKey::generate().unwrap();
    let request = authority::SigningRequest::from_pem(&key.request().unwrap()).unwrap();
    let pem = authority::sign(&cluster.authority, request, of, now, 90 * DAY).unwrap();
    Credentials {
        key_pem: key.pem(),
        certificate_pem: pem,
        root_pem: cluster.authority.root_pem.clone(),
    }
}

/// Waits for a future, and fails after 10 s instead of hanging.
async fn soon<T>(future: impl std::future::Future<Output = T>) -> T {
    Env::system().clock.timeout(Duration::from_secs(10), future).await.expect("takes too long")
}
