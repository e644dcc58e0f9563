//! Joining, renewing, promoting, demoting, leaving and removing over real TLS, with a store in
//! memory.

mod imported_nodes;
mod late;
mod nat;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::cluster::{AddressPool, CertificateAuthority, ClusterSpec, TrustBundle};
use swarm_domain::network::Subnet;
use swarm_domain::node::{Availability, ManagerStatus, Membership, Node, Role};
use swarm_domain::secret::Sensitive;
use swarm_domain::{Cluster, ClusterId, Format, Meta, Network, NetworkId, NodeId, Timestamp};
use swarm_env::{AsyncTaskScope, Env};
use swarm_identity::{
    CertificateDir, Credentials, NodeIdentity, NodeKey, TlsIdentityHandle, authority, token,
};
use swarm_raft::Store;
use swarm_state::{Change, Object, ObjectKey, Precondition};
use swarm_transport::{
    CertificateRenewal, CertificateRenewalError, ConnectionLimits, EnrollError, EnrollRequest,
    EnrollmentResult, LinkError, ManagerChannelPool, RenewalRequest, ServerConfig, TrafficClass,
    enroll, renew_once, serve,
};
use swarm_wire::manager::membership_client::MembershipClient;
use swarm_wire::manager::{JoinRequest, LeaveRequest};
use swarm_wire::node::IssueRequest;
use swarm_wire::node::certificate_authority_client::CertificateAuthorityClient;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tonic::Code;
use tonic::service::Routes;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const CLUSTER: ClusterId = ClusterId::from_bytes([1; 16]);

/// One manager: node 100 with Raft ID 1.
struct Manager {
    env: Env,
    scope: AsyncTaskScope,
    store: Store,
    addr: SocketAddr,
}

fn node(number: u8) -> NodeId {
    NodeId::from_bytes([number; 16])
}

fn cluster(authority: CertificateAuthority) -> Cluster {
    Cluster {
        id: CLUSTER,
        meta: Meta::default(),
        spec: ClusterSpec::default(),
        authority,
        token_key: Sensitive::new(&[5; 32]),
        worker_token: 1,
        manager_token: 1,
        pool: AddressPool { base: [10, 0, 0, 0].into(), prefix: 8, subnet_size: 24 },
        more_pools: Vec::new(),
        firing: Vec::new(),
        notifications: Default::default(),
        volume_restores: Vec::new(),
        default_network: NetworkId::from_bytes([1; 16]),
        data_path_port: 4789,
        format: Format::OLDEST,
        autolock: swarm_domain::Autolock::default(),
        trust: TrustBundle::default(),
    }
}

fn manager_node(id: NodeId) -> Node {
    Node::new(id, Role::Manager)
}

impl Manager {
    async fn start() -> Self {
        let env = Env::system();
        let store = Store::in_memory(env.clone());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let manager = Self { env: env.clone(), scope: AsyncTaskScope::root("test"), store, addr };
        let now = env.clock.now();
        let cluster = cluster(authority::create(CLUSTER, now).unwrap());
        let identity = NodeIdentity { cluster: CLUSTER, node: node(100), role: Role::Manager };
        let key = NodeKey::generate().unwrap();
        let csr = authority::SigningRequest::from_pem(&key.request().unwrap()).unwrap();
        let day = SECOND * 86_400;
        let credentials = Credentials {
            key_pem: key.pem(),
            certificate_pem: authority::sign(&cluster.authority, csr, identity, now, day).unwrap(),
            root_pem: cluster.authority.root_pem.clone(),
        };
        manager
            .propose(vec![
                put(Object::Cluster(Arc::new(cluster)), Precondition::Absent),
                put(Object::Node(Arc::new(manager_node(node(100)))), Precondition::Absent),
                Change::JoinManager { node: node(100), addr },
            ])
            .await;
        manager.set_membership(node(100), Membership::Voter).await;
        let store = manager.store.clone();
        let serving = ServerConfig {
            identity: TlsIdentityHandle::new(credentials.identity(&env.clock).unwrap()),
            directory: Arc::new(StateBackedNodeDirectory::new(store.clone())),
            routes: Routes::new(CertificateIssuer::service(store.clone(), env.clone()))
                .add_service(MembershipService::service(store, env.clone())),
            env,
            limits: ConnectionLimits::default(),
        };
        let scope = manager.scope.clone();
        manager
            .scope
            .spawn("serve", async move { drop(serve(vec![listener], serving, &scope).await) });
        manager
    }

    async fn propose(&self, changes: Vec<Change>) {
        self.store.propose(None, changes, SECOND).await.unwrap();
    }

    fn node(&self, id: NodeId) -> Arc<Node> {
        Arc::clone(self.store.view().node(id).unwrap())
    }

    async fn set_format(&self, format: Format) {
        let mut cluster = self.store.view().cluster.clone().unwrap();
        let expect = Precondition::At(cluster.meta.revision);
        Arc::make_mut(&mut cluster).format = format;
        self.propose(vec![put(Object::Cluster(cluster), expect)]).await;
    }

    async fn change_node(&self, id: NodeId, change: impl FnOnce(&mut Node)) {
        let mut node = (*self.node(id)).clone();
        change(&mut node);
        self.propose(vec![put(Object::Node(Arc::new(node)), Precondition::Present)]).await;
    }

    async fn set_membership(&self, id: NodeId, membership: Membership) {
        self.change_node(id, |node| {
            node.manager = node.manager.map(|part| ManagerStatus { membership, ..part });
        })
        .await;
    }

    fn token(&self, role: Role) -> String {
        token::make(self.store.view().cluster.as_ref().unwrap(), role).unwrap()
    }

    async fn enroll(&self, token: &str) -> Result<EnrollmentResult, EnrollError> {
        let managers = vec![self.addr];
        let availability = Availability::Drain;
        let inbound = swarm_transport::InboundReachability::Declared;
        let enrolment = EnrollRequest { token: token.to_owned(), managers, availability, inbound };
        soon(enroll(&self.env, &enrolment)).await
    }

    async fn joined(&self, role: Role) -> (NodeId, TlsIdentityHandle, ManagerChannelPool) {
        let enrolled = self.enroll(&self.token(role)).await.unwrap();
        let identity = enrolled.credentials.identity(&self.env.clock).unwrap();
        let id = identity.certificate.identity.node;
        let identity = TlsIdentityHandle::new(identity);
        let channels =
            ManagerChannelPool::new(identity.clone(), self.env.clone(), self.scope.clone());
        (id, identity, channels)
    }

    fn renewal(
        &self,
        identity: &TlsIdentityHandle,
        channels: &ManagerChannelPool,
        dir: &std::path::Path,
    ) -> mpsc::Sender<RenewalRequest> {
        let (requests, inbox) = mpsc::channel(4);
        let renewal = CertificateRenewal {
            identity: identity.clone(),
            dir: CertificateDir::new(dir),
            channels: channels.clone(),
            managers: watch::channel(vec![self.addr]).1,
            env: self.env.clone(),
        };
        self.scope.spawn("renewal", renewal.run(self.scope.clone(), inbox));
        requests
    }

    fn members(
        &self,
        channels: &ManagerChannelPool,
    ) -> MembershipClient<tonic::transport::Channel> {
        MembershipClient::new(channels.channel(self.addr))
    }
}

impl Drop for Manager {
    fn drop(&mut self) {
        self.scope.cancel();
    }
}

fn put(object: Object, expect: Precondition) -> Change {
    Change::Put { object, expect }
}

async fn soon<T>(future: impl std::future::Future<Output = T>) -> T {
    Env::system().clock.timeout(SECOND * 20, future).await.expect("takes too long")
}

#[tokio::test]
async fn join_creates_a_node_with_the_role_of_the_token() {
    let manager = Manager::start().await;
    for role in [Role::Worker, Role::Manager] {
        let enrolled = manager.enroll(&manager.token(role)).await.unwrap();
        assert_eq!(enrolled.managers, [manager.addr]);
        let node = manager.node(enrolled.identity.node);
        assert_eq!((node.spec.role, node.certified), (role, role));
        assert_eq!(node.spec.availability, Availability::Drain);
        let certificate = enrolled.credentials.certificate().unwrap();
        let days = certificate.not_after.since(manager.env.clock.now()).as_secs() / 86_400;
        assert_eq!(days, 89);
    }
}

#[tokio::test]
async fn join_can_be_retried_with_the_same_key_only() {
    let manager = Manager::start().await;
    let (_, _, channels) = manager.joined(Role::Worker).await;
    let key = NodeKey::generate().unwrap();
    let request = |key: &NodeKey, id: NodeId, role| IssueRequest {
        csr_pem: key.request().unwrap(),
        token: manager.token(role),
        availability: 0,
        node: id.encode(),
        format: Format::NEWEST.0,
        ..IssueRequest::default()
    };
    let mut client = CertificateAuthorityClient::new(channels.channel(manager.addr));
    let nodes = manager.store.view().nodes.len();
    for _ in 0..2 {
        let reply = client.issue(request(&key, key.node_id(), Role::Worker)).await.unwrap();
        assert_eq!(NodeId::from_slice(&reply.into_inner().node), Some(key.node_id()));
        assert_eq!(manager.store.view().nodes.len(), nodes + 1);
    }
    let theft = request(&NodeKey::generate().unwrap(), key.node_id(), Role::Worker);
    assert_eq!(client.issue(theft).await.unwrap_err().code(), Code::InvalidArgument);
    let other_role = request(&key, key.node_id(), Role::Manager);
    assert_eq!(client.issue(other_role).await.unwrap_err().code(), Code::AlreadyExists);
    assert_eq!(manager.store.view().nodes.len(), nodes + 1);
}

#[tokio::test]
async fn node_with_clock_skew_is_refused_before_it_joins() {
    let manager = Manager::start().await;
    let (_, _, channels) = manager.joined(Role::Worker).await;
    let mut client = CertificateAuthorityClient::new(channels.channel(manager.addr));
    let nodes = manager.store.view().nodes.len();
    let now = manager.env.clock.now();
    let day = SECOND * 86_400;
    let request = |clock: Timestamp| {
        let key = NodeKey::generate().unwrap();
        IssueRequest {
            csr_pem: key.request().unwrap(),
            token: manager.token(Role::Worker),
            availability: 0,
            node: key.node_id().encode(),
            clock: clock.0,
            format: Format::NEWEST.0,
            ..IssueRequest::default()
        }
    };
    for clock in
        [Timestamp(now.0 - 2 * 3_600_000_000_000), now.after(day * 85), now.after(day * 4_000)]
    {
        let refused = client.issue(request(clock)).await.unwrap_err();
        assert_eq!(refused.code(), Code::OutOfRange);
        let words = refused.message();
        assert!(words.contains("compare `date` on the two machines"), "{words}");
        assert_eq!(manager.store.view().nodes.len(), nodes, "a refused node is left behind");
    }
    client.issue(request(now)).await.unwrap();
    assert_eq!(manager.store.view().nodes.len(), nodes + 1);
}

#[tokio::test]
async fn rotated_token_is_refused_and_guessing_is_rate_limited() {
    let manager = Manager::start().await;
    let old = manager.token(Role::Worker);
    let mut cluster = (**manager.store.view().cluster.as_ref().unwrap()).clone();
    cluster.worker_token += 1;
    manager.propose(vec![put(Object::Cluster(Arc::new(cluster)), Precondition::Present)]).await;
    let error = manager.enroll(&old).await.unwrap_err().to_string();
    assert!(error.contains("invalid join token"), "{error}");
    manager.enroll(&manager.token(Role::Worker)).await.unwrap();
    for _ in 0..19 {
        manager.enroll(&old).await.unwrap_err();
    }
    let error = manager.enroll(&manager.token(Role::Worker)).await.unwrap_err().to_string();
    assert!(error.contains("too many"), "{error}");
}

#[tokio::test]
async fn eighth_manager_is_refused_before_it_joins() {
    let manager = Manager::start().await;
    for number in 1..=6 {
        let object = Object::Node(Arc::new(manager_node(node(number))));
        let addr = SocketAddr::from(([10, 0, 0, number], 2377));
        manager.propose(vec![put(object, Precondition::Absent)]).await;
        manager.propose(vec![Change::JoinManager { node: node(number), addr }]).await;
    }
    let error = manager.enroll(&manager.token(Role::Manager)).await.unwrap_err().to_string();
    assert!(error.contains("the cluster has 7 managers already"), "{error}");
    manager.enroll(&manager.token(Role::Worker)).await.unwrap();
}

#[tokio::test]
async fn host_in_a_task_subnet_is_refused_before_it_joins() {
    let manager = Manager::start().await;
    let nodes = manager.store.view().nodes.len();
    let subnet = Subnet { base: [127, 0, 0, 0].into(), prefix: 16 };
    let network = Network { subnet, ..swarm_state::fixtures::network(1) };
    manager.propose(vec![put(Object::Network(Arc::new(network)), Precondition::Absent)]).await;
    let error = manager.enroll(&manager.token(Role::Worker)).await.unwrap_err().to_string();
    assert!(error.contains("127.0.0.1 is in 127.0.0.0/16"), "{error}");
    assert!(error.contains("--default-addr-pool"), "{error}");
    assert_eq!(manager.store.view().nodes.len(), nodes, "a refused node is left behind");
}

/// Changes the cluster as `change` says.
async fn change_cluster(manager: &Manager, change: impl FnOnce(&mut Cluster)) {
    let mut cluster = (**manager.store.view().cluster.as_ref().unwrap()).clone();
    change(&mut cluster);
    manager.propose(vec![put(Object::Cluster(Arc::new(cluster)), Precondition::Present)]).await;
}

#[tokio::test]
async fn certificates_issued_during_rotation_come_with_both_roots() {
    let manager = Manager::start().await;
    let (id, before, channels) = manager.joined(Role::Worker).await;
    let old_token = manager.token(Role::Worker);
    let now = manager.env.clock.now();
    change_cluster(&manager, |cluster| {
        let rotation = Some(authority::start_rotation(cluster, now).unwrap());
        cluster.trust = TrustBundle { generation: 1, rotation };
    })
    .await;
    let cluster = manager.store.view().cluster.clone().unwrap();
    let wanted = swarm_identity::trust_digest(&cluster.roots_pem());
    assert_eq!(manager.node(id).trust, 0);
    let renewed = soon(renew_once(&before, &channels, manager.addr, &manager.env)).await.unwrap().1;
    assert_eq!(renewed.trust_digest(), wanted);
    assert_eq!(manager.node(id).trust, 0, "sent is not yet confirmed: the answer may be lost");

    // The old token is still valid, and a new node gets both roots from the beginning.
    let joined = manager.enroll(&old_token).await.unwrap();
    let identity = joined.credentials.identity(&manager.env.clock).unwrap();
    assert_eq!(identity.trust_digest(), wanted);
    assert_eq!(manager.node(joined.identity.node).trust, 1);
    assert_eq!(manager.token(Role::Worker), old_token);

    change_cluster(&manager, |cluster| {
        cluster.authority = cluster.issuer().clone();
        cluster.trust = TrustBundle { generation: 2, rotation: None };
    })
    .await;
    let refused = manager.enroll(&old_token).await.unwrap_err().to_string();
    assert!(refused.contains("root certificate was rotated"), "{refused}");
    // This manager's own certificate was not renewed, so its peers must trust both roots; they can
    // follow all the same.
    let both = TlsIdentityHandle::new(renewed);
    let channels =
        ManagerChannelPool::new(both.clone(), manager.env.clone(), manager.scope.clone());
    let after = soon(renew_once(&both, &channels, manager.addr, &manager.env)).await.unwrap().1;
    let cluster = manager.store.view().cluster.clone().unwrap();
    assert_eq!(after.trust_digest(), swarm_identity::trust_digest(&cluster.authority.root_pem));
}

#[tokio::test]
async fn promotion_and_demotion_follow_the_state() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let (id, identity, channels) = manager.joined(Role::Worker).await;
    let worker_days = TlsIdentityHandle::new((*identity.current()).clone());
    let requests = manager.renewal(&identity, &channels, dir.path());
    let join = JoinRequest { addr: "0.0.0.0:4321".to_owned(), format: Format::NEWEST.0 };
    let refused = manager.members(&channels).join(join.clone()).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);

    manager.change_node(id, |node| node.spec.role = Role::Manager).await;
    requests.send(RenewalRequest).await.unwrap();
    let mut changes = identity.watch();
    soon(changes.wait_for(|it| it.certificate.identity.role == Role::Manager)).await.unwrap();
    assert_eq!(manager.node(id).certified, Role::Manager);
    manager.set_format(Format::OLDEST).await;
    let older = JoinRequest { format: 0, ..join.clone() };
    let refused = manager.members(&channels).join(older).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    let told = "the cluster version is 0.8, but this node runs 0.1: install the version that the \
                other managers run, and try again";
    assert_eq!(refused.message(), told);
    let reply = manager.members(&channels).join(join.clone()).await.unwrap().into_inner();
    let part = manager.node(id).manager.unwrap();
    assert_eq!(part.raft_id.0, reply.raft_id);
    assert_eq!(part.addr, "127.0.0.1:4321".parse().unwrap(), "as the connection comes");
    let again = manager.members(&channels).join(join.clone()).await.unwrap().into_inner();
    assert_eq!(again.raft_id, reply.raft_id);

    // A disk from before the promotion comes back.
    let old =
        ManagerChannelPool::new(worker_days.clone(), manager.env.clone(), manager.scope.clone());
    let refused = renew_once(&worker_days, &old, manager.addr, &manager.env).await.unwrap_err();
    assert!(refused.to_string().contains("older than its promotion"), "{refused}");

    let manager_days = ManagerChannelPool::new(
        TlsIdentityHandle::new((*identity.current()).clone()),
        manager.env.clone(),
        manager.scope.clone(),
    );
    manager.set_membership(id, Membership::Voter).await;
    manager.change_node(id, |node| node.spec.role = Role::Worker).await;
    requests.send(RenewalRequest).await.unwrap();
    manager.env.clock.sleep(Duration::from_millis(700)).await;
    assert_eq!(identity.current().certificate.identity.role, Role::Manager, "still a voter");
    manager.set_membership(id, Membership::Removed).await;
    soon(changes.wait_for(|it| it.certificate.identity.role == Role::Worker)).await.unwrap();
    // The old certificate is valid for months, but is refused from now on.
    let refused = manager.members(&manager_days).join(join).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{}", refused.message());
}

#[tokio::test]
async fn leaving_waits_until_the_group_is_left() {
    let manager = Manager::start().await;
    let (id, _, channels) = manager.joined(Role::Manager).await;
    let addr = "10.0.0.9:2377".to_owned();
    manager.members(&channels).join(JoinRequest { addr, format: Format::NEWEST.0 }).await.unwrap();
    let leave = |id: NodeId| LeaveRequest { node: id.encode() };
    let other = manager.members(&channels).leave(leave(node(100))).await.unwrap_err();
    assert_eq!(other.code(), Code::PermissionDenied);
    let (done, mut is_done) = mpsc::channel(1);
    let mut members = manager.members(&channels);
    manager.scope.spawn("leave", async move {
        done.send(members.leave(leave(id)).await.is_ok()).await.unwrap();
    });
    let mut views = manager.store.watch();
    soon(views.wait_for(|view| view.node(id).unwrap().spec.role == Role::Worker)).await.unwrap();
    assert!(is_done.try_recv().is_err());
    manager.set_membership(id, Membership::Removed).await;
    assert_eq!(soon(is_done.recv()).await, Some(true));
}

#[tokio::test]
async fn the_last_manager_does_not_leave() {
    let manager = Manager::start().await;
    let (id, _, channels) = manager.joined(Role::Manager).await;
    manager.propose(vec![Change::JoinManager { node: id, addr: manager.addr }]).await;
    manager.set_membership(node(100), Membership::Removed).await;
    let leave = LeaveRequest { node: id.encode() };
    let refused = manager.members(&channels).leave(leave).await.unwrap_err();
    assert!(refused.message().contains("last manager"), "{}", refused.message());
}

#[tokio::test]
async fn removed_node_gets_an_error() {
    let manager = Manager::start().await;
    let (id, identity, channels) = manager.joined(Role::Worker).await;
    soon(renew_once(&identity, &channels, manager.addr, &manager.env)).await.unwrap();
    let key = ObjectKey::Node(id);
    manager.propose(vec![Change::Delete { key, expect: Precondition::Present }]).await;
    let error = soon(renew_once(&identity, &channels, manager.addr, &manager.env)).await;
    let error = error.map(|_| ()).unwrap_err();
    // Either the call is refused or the connection was closed already.
    let again = soon(renew_once(&identity, &channels, manager.addr, &manager.env)).await;
    let again = again.map(|_| ()).unwrap_err();
    let removed = CertificateRenewalError::Link(LinkError::Removed);
    assert!(error == removed || again == removed, "{error} / {again}");
    soon(channels.ensure_connected(manager.addr, TrafficClass::Control)).await.unwrap();
}

#[test]
fn removed_node_is_disconnected_within_five_seconds() {
    // The time until a removed node is noticed: the interval of checks plus the longest wait for
    // the leader.
    let sweep = swarm_transport::ConnectionLimits::default().sweep;
    assert!(sweep + READ_TIMEOUT <= Duration::from_secs(5));
}
