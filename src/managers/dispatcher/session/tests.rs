//! Tests of what a session sends to the node and reports to the leader.

use bytes::Bytes;
use swarm_domain::node::Description;
use swarm_env::{AsyncTaskScope, Env};
use swarm_raft::Store;
use swarm_state::fixtures::{cluster, node, node_id};
use swarm_state::{Object, ObjectKey, Precondition};
use swarm_wire::node::{Heartbeat, RoleChange};
use tokio_stream::wrappers::ReceiverStream;

use super::*;
use crate::fuzz::{alone, leaderless_after, with_authority, worker};

const TIMEOUT: Duration = Duration::from_secs(5);

async fn put(store: &Store, object: Object) {
    let put = Change::Put { object, expect: Precondition::Absent };
    store.propose(None, vec![put], TIMEOUT).await.unwrap();
}

fn hello() -> FromAgent {
    FromAgent::Hello(Hello { format: Format::NEWEST.0, ..Hello::default() })
}

#[tokio::test]
async fn newly_joined_node_is_not_mistaken_for_a_removed_one() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let store = Store::in_memory(env.clone());
    put(&store, Object::Cluster(Arc::new(cluster()))).await;
    let shared = alone(&env, &store, &scope).shared;
    let (outbox, _messages) = mpsc::channel(9);
    let mut session = AgentSession::new(Arc::clone(&shared), worker(node_id(1)), outbox);
    let before = shared.feed.watch().borrow().clone();
    put(&store, Object::Node(Arc::new(node(1)))).await;
    assert!(
        before.index.view().cluster.is_some() && before.index.view().node(node_id(1)).is_none()
    );
    session.update(&before, 0).await.unwrap();

    let delete = Change::Delete { key: ObjectKey::Node(node_id(1)), expect: Precondition::Any };
    store.propose(None, vec![delete], TIMEOUT).await.unwrap();
    let removed = session.update(&before, 0).await.unwrap_err();
    assert_eq!(removed.code(), tonic::Code::NotFound);
    scope.shutdown(TIMEOUT).await;
}

#[tokio::test]
async fn a_node_that_leaves_has_a_session_until_its_tasks_have_ended() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let dispatcher = alone(&env, &Store::in_memory(env.clone()), &scope);
    let (agent, inbox) = mpsc::channel(9);
    let mut messages = dispatcher.accept(worker(node_id(1)), ReceiverStream::new(inbox));
    let say = async |kind| agent.send(Ok(AgentMessage { kind: Some(kind) })).await.unwrap();
    let told = || {
        let told = dispatcher.shared.reporter.batch(env.clock.instant());
        told.first().map(|it| (it.left, it.closed))
    };
    say(hello()).await;
    say(FromAgent::Leaving(Leaving { ended: false })).await;
    let left = async {
        while told() != Some((true, false)) {
            env.clock.sleep(Duration::from_millis(1)).await;
        }
    };
    env.clock.timeout(TIMEOUT, left).await.expect("the leader is not told");
    say(FromAgent::Leaving(Leaving { ended: true })).await;
    let closed = async { while messages.recv().await.is_some() {} };
    env.clock.timeout(TIMEOUT, closed).await.expect("the session stays open");
    assert_eq!(told(), Some((true, true)));
    scope.shutdown(TIMEOUT).await;
}

/// The leader's host is lost, and with it the host of an agent of this manager.
#[tokio::test(start_paused = true)]
async fn agent_lost_with_the_leader_is_not_reported_as_closed() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let timing = Timing::DEFAULT;
    let store = Store::in_memory(env.clone());
    let dispatcher = leaderless_after(timing.leaderless_max, &env, &store, &scope);
    let say = async |agent: &mpsc::Sender<_>, kind| {
        agent.send(Ok(AgentMessage { kind: Some(kind) })).await
    };
    let ((silent, inbox), (alive, other)) = (mpsc::channel(9), mpsc::channel(9));
    let mut sessions = [(1, inbox), (2, other)]
        .map(|(node, inbox)| dispatcher.accept(worker(node_id(node)), ReceiverStream::new(inbox)));
    say(&silent, hello()).await.unwrap();
    say(&alive, hello()).await.unwrap();
    let speaks = async {
        while say(&alive, FromAgent::Heartbeat(Heartbeat::default())).await.is_ok() {
            env.clock.sleep(timing.agent_heartbeat).await;
        }
    };
    let ends = async {
        for session in &mut sessions {
            while session.recv().await.is_some() {}
        }
    };
    tokio::join!(speaks, ends);
    let told = dispatcher.shared.reporter.batch(env.clock.instant());
    let told: Vec<_> = told.iter().map(|it| (it.node, it.closed)).collect();
    assert_eq!(told, [(node_id(2), true)]);
    scope.shutdown(TIMEOUT).await;
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_times_out_before_a_long_lease_is_not_reported_as_closed() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let store = Store::in_memory(env.clone());
    let dispatcher = leaderless_after(Duration::from_secs(3600), &env, &store, &scope);
    let reporter = &dispatcher.shared.reporter;
    let told = || reporter.batch(env.clock.instant()).first().map(|it| it.closed);
    for (silence, at_once, after_lease) in [(1, Some(true), Some(true)), (14, Some(false), None)] {
        let (outbox, _messages) = mpsc::channel(9);
        let mut session =
            AgentSession::new(Arc::clone(&dispatcher.shared), worker(node_id(1)), outbox);
        session.timing = Timing::DEFAULT.with_heartbeat_period(Duration::from_secs(5));
        reporter.open(node_id(1), session.id, &Hello::default());
        env.clock.sleep(Duration::from_secs(silence)).await;
        scope.spawn("end", session.report_end());
        env.clock.sleep(Duration::from_millis(900)).await;
        assert_eq!(told(), at_once);
        env.clock.sleep(Duration::from_millis(200)).await;
        assert_eq!(told(), after_lease);
    }
    scope.shutdown(TIMEOUT).await;
}

#[tokio::test]
async fn no_session_skips_a_release() {
    let (old, new) = (Format(Format::OLDEST.0 - 1), Format::NEWEST);
    for (of_agent, of_cluster) in [(old, Format::OLDEST), (Format(0), new), (new, old)] {
        let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
        let store = Store::in_memory(env.clone());
        let cluster = swarm_domain::Cluster { format: of_cluster, ..cluster() };
        put(&store, with_authority(Object::Cluster(Arc::new(cluster)))).await;
        put(&store, Object::Node(Arc::new(node(1)))).await;
        let (dispatcher, before) = (alone(&env, &store, &scope), store.view().position);
        let (agent, inbox) = mpsc::channel(9);
        let mut messages = dispatcher.accept(worker(node_id(1)), ReceiverStream::new(inbox));
        let hello = FromAgent::Hello(Hello { format: of_agent.0, ..Hello::default() });
        agent.send(Ok(AgentMessage { kind: Some(hello) })).await.unwrap();
        let refusal = messages.recv().await.unwrap().unwrap_err();
        assert!(refusal.message().contains("stop the daemons of all nodes"), "{refusal}");
        assert_eq!(store.view().position, before);
        scope.shutdown(TIMEOUT).await;
    }
}

#[tokio::test]
async fn late_stale_description_is_overwritten() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let store = Store::in_memory(env.clone());
    put(&store, with_authority(Object::Cluster(Arc::new(cluster())))).await;
    put(&store, Object::Node(Arc::new(node(1)))).await;
    let dispatcher = alone(&env, &store, &scope);
    let (agent, inbox) = mpsc::channel(9);
    let _messages = dispatcher.accept(worker(node_id(1)), ReceiverStream::new(inbox));
    let says = |degraded: &str| Description { degraded: degraded.into(), ..Description::default() };
    let description_json = serde_json::to_vec(&says("")).unwrap().into();
    let addr = Bytes::from_static(&[10, 0, 0, 1]);
    let hello = FromAgent::Hello(Hello {
        description_json,
        addr,
        format: Format::NEWEST.0,
        ..Hello::default()
    });
    agent.send(Ok(AgentMessage { kind: Some(hello) })).await.unwrap();
    let mut views = store.watch();
    let mut until = async |wanted: Description| {
        let is_told = |view: &swarm_state::View| {
            view.node(node_id(1)).unwrap().description.as_ref() == Some(&wanted)
        };
        let told = env.clock.timeout(TIMEOUT, views.wait_for(is_told)).await;
        drop(told.expect("it is not told").unwrap());
    };
    until(says("")).await;
    let late = Change::ReportNode {
        node: node_id(1),
        description: Box::new(says("the engine is away")),
        addr: [10, 0, 0, 1].into(),
    };
    store.propose(None, vec![late], TIMEOUT).await.unwrap();
    let heartbeat = FromAgent::Heartbeat(Heartbeat::default());
    agent.send(Ok(AgentMessage { kind: Some(heartbeat) })).await.unwrap();
    until(says("")).await;
    scope.shutdown(TIMEOUT).await;
}

#[tokio::test]
async fn role_is_resent_to_a_node_that_lost_its_newest_certificate() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let store = Store::in_memory(env.clone());
    put(&store, with_authority(Object::Cluster(Arc::new(cluster())))).await;
    let mut promoted = node(1);
    (promoted.spec.role, promoted.certified) = (Role::Manager, Role::Manager);
    put(&store, Object::Node(Arc::new(promoted))).await;
    let shared = alone(&env, &store, &scope).shared;
    let (outbox, mut messages) = mpsc::channel(9);
    let mut session = AgentSession::new(Arc::clone(&shared), worker(node_id(1)), outbox);
    let view = store.view();
    session.sync_role(&view).await.unwrap();
    session.sync_role(&view).await.unwrap();
    let told = messages.try_recv().unwrap().unwrap().kind;
    assert_eq!(told, Some(ToAgent::Role(RoleChange { role: 1 })));
    assert!(messages.try_recv().is_err(), "once");
    scope.shutdown(TIMEOUT).await;
}

#[tokio::test]
async fn no_heartbeat_is_acknowledged_before_the_first_assignments() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let shared = alone(&env, &Store::in_memory(env.clone()), &scope).shared;
    let (outbox, mut messages) = mpsc::channel(9);
    let mut session = AgentSession::new(Arc::clone(&shared), worker(node_id(1)), outbox);
    let mut is_acknowledged = async |session: &mut AgentSession| {
        session.confirmations.record_heartbeat(1, shared.reporter.reported_until());
        session.handle_heartbeat(Heartbeat { sent_ms: 2, ..Heartbeat::default() }).await.unwrap();
        let mut sent = std::iter::from_fn(|| messages.try_recv().ok()).flatten();
        sent.any(|it| matches!(it.kind, Some(ToAgent::Heard(_))))
    };
    assert!(!is_acknowledged(&mut session).await);
    let frame = shared.feed.watch().borrow().clone();
    session.update(&frame, 0).await.unwrap();
    session.confirmations = AppliedAssignmentsTracker::default();
    assert!(is_acknowledged(&mut session).await);
    scope.shutdown(TIMEOUT).await;
}

#[tokio::test]
async fn a_node_with_fenced_tasks_keeps_frequent_heartbeats_in_a_large_cluster() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let shared = alone(&env, &Store::in_memory(env.clone()), &scope).shared;
    let (outbox, mut messages) = mpsc::channel(9);
    let mut session = AgentSession::new(shared, worker(node_id(1)), outbox);
    session.timing = Timing::DEFAULT.for_nodes(5_000);
    for (sent_ms, expected) in [(0, None), (1, Some(1_024)), (2, None), (0, Some(3_072))] {
        session.handle_heartbeat(Heartbeat { sent_ms, ..Heartbeat::default() }).await.unwrap();
        let told = match messages.try_recv().ok().and_then(|it| it.unwrap().kind) {
            Some(ToAgent::Welcome(welcome)) => Some(welcome.heartbeat_ms),
            _ => None,
        };
        assert_eq!(told, expected);
    }
    scope.shutdown(TIMEOUT).await;
}
