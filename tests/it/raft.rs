//! Managers as processes, over mutual TLS: after the leader is killed with SIGKILL, another one
//! leads.
//!
//! The test starts its own binary once per manager ([`a_manager`]), so that a kill ends a real process, and other
//! managers notice it only by its host's responses.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use swarm_domain::cluster::CertificateAuthority;
use swarm_domain::cluster::timing::Timing;
use swarm_domain::node::{Node, Role};
use swarm_domain::{ClusterId, NodeId, RaftId};
use swarm_env::disk::LogStorageFormat;
use swarm_env::{AsyncTaskScope, Env, FileSystemStorage};
use swarm_identity::{
    CertificateDir, Credentials, NodeIdentity, NodeKey, RpcCallerRequirement, TlsIdentityHandle,
    authority,
};
use swarm_raft::object::Protobuf as _;
use swarm_raft::{CompactionPolicy, RaftMemberHandle};
use swarm_state::{Change, Object, Precondition};
use swarm_transport::{
    ClusterMembershipLookup, ConnectionLimits, ManagerChannelPool, MembershipStatus, ServerConfig,
    TrafficClass,
};
use swarm_wire::manager::proposals_client::ProposalsClient;
use swarm_wire::manager::raft_client::RaftClient;
use swarm_wire::manager::{ProposeRequest, RaftMessage, propose_reply};

const MANAGERS: u8 = 3;
const CLUSTER: ClusterId = ClusterId::from_bytes([7; 16]);
const ROOT: &str = "SWARM_TEST_MANAGER_ROOT";
const NUMBER: &str = "SWARM_TEST_MANAGER";
const ADDRS: &str = "SWARM_TEST_MANAGER_ADDRS";

fn node(number: u8) -> NodeId {
    NodeId::from_bytes([number; 16])
}

fn change(number: u8) -> Change {
    let node = Node::new(NodeId::from_bytes([number; 16]), Role::Worker);
    Change::Put { object: Object::Node(Arc::new(node)), expect: Precondition::Any }
}

fn credentials(authority: &CertificateAuthority, number: u8, env: &Env) -> Credentials {
    let identity = NodeIdentity { cluster: CLUSTER, node: node(number), role: Role::Manager };
    let key = NodeKey::generate().unwrap();
    let request = authority::SigningRequest::from_pem(&key.request().unwrap()).unwrap();
    let day = Duration::from_secs(24 * 3600);
    let certificate_pem =
        authority::sign(authority, request, identity, env.clock.now(), day).unwrap();
    let root_pem = authority.root_pem.clone();
    Credentials { key_pem: key.pem(), certificate_pem, root_pem }
}

#[derive(Debug)]
struct AllowAll;

#[async_trait]
impl ClusterMembershipLookup for AllowAll {
    async fn membership_status(
        &self,
        _: NodeIdentity,
        _: RpcCallerRequirement,
    ) -> MembershipStatus {
        MembershipStatus::Authorized
    }
}

fn identity(state_dir: &Path, env: &Env) -> TlsIdentityHandle {
    let credentials = CertificateDir::new(state_dir).load().unwrap().unwrap();
    TlsIdentityHandle::new(credentials.identity(&env.clock).unwrap())
}

/// Runs the manager that the environment names.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a program that the tests of this file start"]
async fn a_manager() {
    let root = std::env::var(ROOT).unwrap();
    let number: u8 = std::env::var(NUMBER).unwrap().parse().unwrap();
    let addrs: Vec<SocketAddr> =
        std::env::var(ADDRS).unwrap().split(',').map(|addr| addr.parse().unwrap()).collect();
    let dir = PathBuf::from(root).join(format!("m{number}"));
    let addr = addrs[usize::from(number) - 1];
    // Managers with different kinds of logs must work together in one group.
    let kind = if number == 2 { LogStorageFormat::Segments } else { LogStorageFormat::Sled };
    let env = Env { device: Arc::new(FileSystemStorage::new(kind)), ..Env::system() };
    let scope = AsyncTaskScope::root("manager");
    // The port was free when the test chose it, but another process may use it for a moment.
    let mut tries_left = 100;
    let listener = loop {
        match tokio::net::TcpListener::bind(addr).await {
            Err(_) if tries_left > 0 => tries_left -= 1,
            bound => break bound.unwrap(),
        }
        env.clock.sleep(Duration::from_millis(50)).await;
    };
    let identity = identity(&dir, &env);
    let channels = ManagerChannelPool::new(identity.clone(), env.clone(), scope.clone());
    let settings = swarm_raft::RaftSettings {
        dir: dir.join("raft"),
        raft_id: RaftId(number.into()),
        node: node(number),
        addr,
        timing: Timing::DEFAULT,
        key: [number; 32],
        compaction: CompactionPolicy::DEFAULT,
    };
    let link = swarm_raft::grpc_transport(env.clone(), channels);
    let handle = swarm_raft::start(settings, env.clone(), link, &scope).await.unwrap();
    let (raft, proposals) = handle.services();
    let serving = ServerConfig {
        identity,
        directory: Arc::new(AllowAll),
        routes: tonic::service::Routes::new(raft).add_service(proposals),
        env: env.clone(),
        limits: ConnectionLimits::default(),
    };
    if number == 1 {
        scope.spawn("found", found(handle.clone(), addrs));
    }
    swarm_transport::serve(vec![listener], serving, &scope).await.unwrap();
}

/// Founds the group on the first manager, which then adds the others.
async fn found(handle: RaftMemberHandle, addrs: Vec<SocketAddr>) {
    if handle.bootstrap(vec![change(1)]).await.is_err() {
        return; // an earlier start founded the group
    }
    for (number, addr) in (1..=MANAGERS).zip(addrs).skip(1) {
        let id = RaftId(number.into());
        handle.add_learner(id, node(number), addr).await.unwrap();
        handle.promote(id).await.unwrap();
    }
}

struct Managers {
    root: tempfile::TempDir,
    addrs: Vec<SocketAddr>,
    processes: Vec<Option<Child>>,
    channels: ManagerChannelPool,
    env: Env,
}

impl Managers {
    fn start() -> Self {
        let root = tempfile::tempdir().unwrap();
        let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
        let authority = authority::create(CLUSTER, env.clock.now()).unwrap();
        let mut ports = Vec::new();
        for number in 0..=MANAGERS {
            let credentials = credentials(&authority, number, &env);
            let dir = root.path().join(format!("m{number}"));
            CertificateDir::new(&dir).save(&credentials).unwrap();
            ports.push(std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        }
        let addrs = ports.iter().skip(1).map(|port| port.local_addr().unwrap()).collect();
        drop(ports);
        let identity = identity(&root.path().join("m0"), &env);
        let channels = ManagerChannelPool::new(identity, env.clone(), scope);
        let processes = (0..MANAGERS).map(|_| None).collect();
        let mut managers = Self { root, addrs, processes, channels, env };
        for index in 0..managers.addrs.len() {
            managers.run(index);
        }
        managers
    }

    fn run(&mut self, index: usize) {
        let addrs: Vec<String> = self.addrs.iter().map(ToString::to_string).collect();
        let process = Command::new(std::env::current_exe().unwrap())
            .args(["raft::a_manager", "--exact", "--ignored", "--nocapture"])
            .env(ROOT, self.root.path())
            .env(NUMBER, (index + 1).to_string())
            .env(ADDRS, addrs.join(","))
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        self.processes[index] = Some(process);
    }

    fn kill(&mut self, index: usize) {
        let mut process = self.processes[index].take().unwrap();
        process.kill().unwrap();
        process.wait().unwrap();
    }

    /// Writes through the current leader, and returns the leader's index.
    async fn write(&self, number: u8) -> usize {
        let began = self.env.clock.instant();
        loop {
            let waited = self.env.clock.instant().since(began);
            assert!(waited < Duration::from_secs(120), "no manager has accepted the write");
            for (index, addr) in self.addrs.iter().enumerate() {
                if self.processes[index].is_none() {
                    continue;
                }
                let mut client =
                    ProposalsClient::new(self.channels.channel_for(*addr, TrafficClass::Control));
                let request = ProposeRequest {
                    more: Vec::new(),
                    request: bytes::Bytes::new(),
                    changes: vec![change(number).to_message()],
                    deadline_ms: 2_000,
                };
                let Ok(reply) = client.propose(request).await else { continue };
                let outcome = reply.into_inner().outcome.unwrap();
                assert!(matches!(outcome, propose_reply::Outcome::Revision(_)), "{outcome:?}");
                return index;
            }
            self.env.clock.sleep(Duration::from_millis(5)).await;
        }
    }
}

impl Drop for Managers {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().flatten() {
            process.kill().ok();
            process.wait().ok();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_leader_is_replaced_at_once() {
    let mut managers = Managers::start();
    let mut leader = managers.write(10).await;
    managers.env.clock.sleep(Duration::from_secs(3)).await; // until the other managers are voters
    let mut commits = Vec::new();
    for number in 20..220 {
        let started = managers.env.clock.instant();
        managers.write(number).await;
        commits.push(managers.env.clock.instant().since(started));
    }
    commits.sort_unstable();
    println!("a write with three managers: p50 {:?}, p99 {:?}", commits[100], commits[198]);
    let mut times = Vec::new();
    for round in 11..16 {
        managers.kill(leader);
        let killed = managers.env.clock.instant();
        let next = managers.write(round).await;
        times.push(managers.env.clock.instant().since(killed));
        managers.run(leader);
        leader = next;
        managers.env.clock.sleep(Duration::from_secs(2)).await;
    }
    println!("from SIGKILL to the next write acknowledged: {times:?}");
    // Detecting the leader's death by silence alone would take at least 2.5 s each time. The goal
    // is 1 s; the limit allows for a busy machine.
    times.sort_unstable();
    assert!(times[times.len() / 2] <= Duration::from_secs(2), "{times:?}");
}

#[tokio::test]
async fn a_heartbeat_is_for_the_member_that_it_names() {
    let managers = Managers::start();
    managers.write(10).await;
    // The request of a leader that takes this address for another member's.
    let mut client =
        RaftClient::new(managers.channels.channel_for(managers.addrs[1], TrafficClass::Raft));
    let message = RaftMessage { target: 3, payload: bytes::Bytes::new() };
    let clock = &managers.env.clock;
    let opened = async {
        loop {
            let stream = tokio_stream::iter([message.clone()]);
            match client.heartbeats(stream).await {
                Ok(stream) => break stream,
                Err(_) => clock.sleep(Duration::from_millis(20)).await, // the manager is starting
            }
        }
    };
    let heartbeats = clock.timeout(Duration::from_secs(60), opened).await.unwrap();
    let refusal = heartbeats.into_inner().message().await.unwrap_err();
    assert_eq!(refusal.code(), tonic::Code::FailedPrecondition);
    assert!(refusal.message().contains("this is raft member 2, not 3"), "{refusal}");
}
