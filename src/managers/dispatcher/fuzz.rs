//! Access of the fuzz tests to sessions: an agent that sends arbitrary messages.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use swarm_domain::cluster::CertificateAuthority;
use swarm_domain::cluster::timing::Timing;
use swarm_domain::node::Role;
use swarm_domain::{Cluster, ClusterId, NodeId, SessionId};
use swarm_env::{AsyncTaskScope, Env};
use swarm_identity::{NodeIdentity, authority};
use swarm_leader::{DialManager, GrpcLeaseTransport, LeaseSender, LeaseTable};
use swarm_raft::Store;
use swarm_state::{Change, Object, Precondition, View};
use swarm_wire::node::{AgentMessage, ManagerMessage};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{Dispatcher, DispatcherSettings, OUTBOX_CAPACITY, session, start};

/// How long the agent stays connected after its last message. The tests' clock is not the
/// machine's.
const LINGER: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(1);

/// Runs a whole session of a worker that sends `messages`, in a cluster with `objects`. Whatever
/// the messages are, they may change only the worker's own node and the statuses of its own tasks.
/// Returns the resulting state.
pub fn session(node: NodeId, messages: Vec<AgentMessage>, objects: Vec<Object>) -> View {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let (env, scope) = (Env::system(), AsyncTaskScope::root("fuzz"));
        let store = Store::in_memory(env.clone());
        let put =
            |object| Change::Put { object: with_authority(object), expect: Precondition::Any };
        let puts = objects.into_iter().map(put);
        store.propose(None, puts.collect(), TIMEOUT).await.unwrap();
        let before = store.view();
        drop(talk(&env, &store, &scope, node, messages).await);
        let after = store.view();
        for was in before.objects() {
            match (&was, after.object(&was.key())) {
                (Object::Node(was), Some(Object::Node(is))) if was.id == node => {
                    assert_eq!((&was.spec, was.certified), (&is.spec, is.certified));
                    assert_eq!(was.manager, is.manager);
                }
                (Object::Task(was), Some(Object::Task(is))) if was.node == Some(node) => {
                    let joined = was.status.clone().join(is.status.clone());
                    assert_eq!(joined, is.status, "a status went back");
                    let rest = |task: &swarm_domain::Task| swarm_domain::Task {
                        status: was.status.clone(),
                        meta: was.meta,
                        ..task.clone()
                    };
                    assert_eq!(rest(&is), rest(was));
                }
                (_, is) => assert_eq!(Some(was), is, "an agent changed what is not its own"),
            }
        }
        assert_eq!(before.objects().count(), after.objects().count());
        scope.shutdown(TIMEOUT).await;
        after
    })
}

/// Gives a cluster object a certificate authority, so that it can sign certificates.
pub(super) fn with_authority(object: Object) -> Object {
    static AUTHORITY: LazyLock<CertificateAuthority> = LazyLock::new(|| {
        authority::create(ClusterId::from_bytes([1; 16]), Env::system().clock.now()).unwrap()
    });
    match object {
        Object::Cluster(cluster) => {
            let authority = AUTHORITY.clone();
            Object::Cluster(Arc::new(Cluster { authority, ..(*cluster).clone() }))
        }
        other => other,
    }
}

/// A manager's dispatcher that reaches no other manager.
pub(super) fn alone(env: &Env, store: &Store, scope: &AsyncTaskScope) -> Dispatcher {
    // No leader accepts leases in these tests, which must not end the session.
    leaderless_after(LINGER * 2, env, store, scope)
}

/// A manager's dispatcher that closes its sessions after `leaderless_max`, since no leader accepts
/// its leases.
pub(super) fn leaderless_after(
    leaderless_max: Duration,
    env: &Env,
    store: &Store,
    scope: &AsyncTaskScope,
) -> Dispatcher {
    let timing = Timing { leaderless_max, ..Timing::DEFAULT };
    let nowhere = tonic::transport::Endpoint::from_static("http://127.0.0.1:1").connect_lazy();
    let dial: DialManager = Arc::new(move |_| nowhere.clone());
    let link = Arc::new(GrpcLeaseTransport::new(Arc::clone(&dial)));
    let leases = LeaseSender::new(env.clone(), store.clone(), LeaseTable::new(timing.lease), link);
    let settings =
        DispatcherSettings { node: NodeId::from_bytes([99; 16]), timing, dial, audit: None };
    start(settings, env, store, leases, scope)
}

pub(super) const fn worker(node: NodeId) -> NodeIdentity {
    NodeIdentity { cluster: ClusterId::from_bytes([1; 16]), node, role: Role::Worker }
}

async fn talk(
    env: &Env,
    store: &Store,
    scope: &AsyncTaskScope,
    node: NodeId,
    messages: Vec<AgentMessage>,
) -> Dispatcher {
    let dispatcher = alone(env, store, scope);
    let (outbox, mut replies) = mpsc::channel(OUTBOX_CAPACITY);
    let session = session::AgentSession::new(Arc::clone(&dispatcher.shared), worker(node), outbox);
    let (say, inbox) = mpsc::channel(1);
    let agent = async {
        for message in messages {
            if say.send(Ok(message)).await.is_err() {
                break;
            }
        }
        env.clock.sleep(LINGER).await;
        drop(say);
    };
    let listens = async { while replies.recv().await.is_some() {} };
    tokio::join!(session.run(ReceiverStream::new(inbox)), agent, listens);
    dispatcher
}

/// A closed session signals to the leader that the host is alive, so the node keeps its tasks for ten seconds; a session
/// that timed out signals nothing.
#[tokio::test(start_paused = true)]
async fn timed_out_session_is_not_reported_as_closed() {
    let node = NodeId::from_bytes([4; 16]);
    let hello = swarm_wire::node::Hello {
        description_json: b"{}".to_vec().into(),
        format: swarm_domain::Format::NEWEST.0,
        ..Default::default()
    };
    let hello = AgentMessage {
        kind: Some(swarm_wire::node::agent_message::Kind::Hello(swarm_wire::node::Hello {
            addr: vec![10, 0, 0, 1].into(),
            ..hello
        })),
    };
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let store = Store::in_memory(env.clone());
    let dispatcher = talk(&env, &store, &scope, node, vec![hello]).await;
    let told = dispatcher.shared.reporter.batch(env.clock.instant());
    assert!(told.is_empty(), "{told:?}");
    scope.shutdown(TIMEOUT).await;
}

/// An agent with all features whose session has a number.
pub(super) fn agent(
    session: u8,
    outbox: mpsc::Sender<Result<ManagerMessage, tonic::Status>>,
) -> super::tunnels::ConnectedAgent {
    super::tunnels::ConnectedAgent { session: SessionId::from_bytes([session; 16]), outbox }
}
