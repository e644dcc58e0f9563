//! Tests of how large assignments reach an agent.

use std::time::Duration;

use swarm_domain::{AssignmentSet, ServiceSpec, TaskState};
use swarm_env::{AsyncTaskScope, Env};
use swarm_raft::Store;
use swarm_state::fixtures::{
    cluster, create, network, node, node_id, part, placed, service, version,
};
use swarm_state::{Change, Object, ObjectKey, Precondition};
use swarm_wire::assignment::shards::KnownShards;
use swarm_wire::assignment::slices::DiffAssembler;
use swarm_wire::node::agent_message::Kind as FromAgent;
use swarm_wire::node::{AgentMessage, ManagerMessage};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::*;
use crate::Dispatcher;
use crate::fuzz::{alone, leaderless_after, with_authority, worker};

const TIMEOUT: Duration = Duration::from_secs(5);

/// A store with so many nodes that their peer entries need several slices.
async fn large_cluster(env: &Env) -> Store {
    let store = Store::in_memory(env.clone());
    let object = with_authority(Object::Cluster(Arc::new(cluster())));
    let mut changes =
        vec![Change::Put { object, expect: Precondition::Absent }, create(network(1))];
    for number in 1..=250 {
        let mut node = node(number);
        node.description.as_mut().unwrap().hostname = format!("{number:0>900}");
        changes.extend([create(node), create(part(1, number))]);
    }
    store.propose(None, changes, TIMEOUT).await.unwrap();
    store
}

struct Agent {
    outgoing: mpsc::Sender<Result<AgentMessage, Status>>,
    incoming: mpsc::Receiver<Result<ManagerMessage, Status>>,
}

impl Agent {
    async fn connect(dispatcher: &Dispatcher, hello: Hello) -> Self {
        Self::connect_as(1, dispatcher, hello).await
    }

    async fn connect_as(node: u8, dispatcher: &Dispatcher, hello: Hello) -> Self {
        let (outgoing, inbox) = mpsc::channel(1);
        outgoing.send(Ok(AgentMessage { kind: Some(FromAgent::Hello(hello)) })).await.unwrap();
        let incoming = dispatcher.accept(worker(node_id(node)), ReceiverStream::new(inbox));
        Self { outgoing, incoming }
    }

    /// Returns the next diff, and the sizes of its messages.
    async fn receive(&mut self) -> (types::AssignmentDiff, Vec<usize>) {
        let (mut slices, mut sizes) = (DiffAssembler::default(), Vec::new());
        loop {
            match self.incoming.recv().await.unwrap().unwrap().kind.unwrap() {
                ToAgent::Assignments(diff) => return (diff.clone(), vec![diff.encoded_len()]),
                ToAgent::Slice(slice) => {
                    sizes.push(slice.data.len());
                    if let Some(diff) = slices.push(&slice).unwrap() {
                        return (diff, sizes);
                    }
                }
                _ => {}
            }
        }
    }
}

fn hello(known: &KnownShards) -> Hello {
    Hello { format: swarm_domain::Format::NEWEST.0, shards: known.digests(), ..Hello::default() }
}

/// Opens a session with a new manager. Returns the resulting assignments and the sizes of their messages.
async fn synchronize(
    env: &Env,
    store: &Store,
    known: KnownShards,
    hello: Hello,
) -> (AssignmentSet, Vec<usize>) {
    let scope = AsyncTaskScope::root("test");
    let (diff, sizes) = Agent::connect(&alone(env, store, &scope), hello).await.receive().await;
    scope.shutdown(TIMEOUT).await;
    (AssignmentSet::default().after(known.complete(diff).unwrap()).unwrap(), sizes)
}

#[tokio::test(start_paused = true)]
async fn a_large_diff_is_sent_in_slices() {
    let env = Env::system();
    let (store, none) = (large_cluster(&env).await, KnownShards::default);
    let (expected, sizes) = synchronize(&env, &store, none(), hello(&none())).await;
    assert_eq!(expected.peers().count(), 250);
    assert!(sizes.len() > 5 && sizes.iter().all(|size| *size <= SLICE_BYTES), "{sizes:?}");
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_reconnects_to_any_manager_gets_only_the_changed_shards() {
    let env = Env::system();
    let (store, none) = (large_cluster(&env).await, KnownShards::default);
    let (before, _) = synchronize(&env, &store, none(), hello(&none())).await;
    let delete = Change::Delete { key: ObjectKey::Node(node_id(9)), expect: Precondition::Any };
    store.propose(None, vec![delete], TIMEOUT).await.unwrap();
    let (expected, complete) = synchronize(&env, &store, none(), hello(&none())).await;

    let known = KnownShards::of(&before);
    let hello = hello(&known);
    let (resumed, sizes) = synchronize(&env, &store, known, hello).await;
    assert!(resumed == expected && resumed.peer(node_id(9)).is_none());
    assert!(sizes.iter().sum::<usize>() * 10 < complete.iter().sum(), "{sizes:?}");
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_does_not_read_has_two_slices_queued() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let dispatcher = alone(&env, &large_cluster(&env).await, &scope);
    let mut agent = Agent::connect(&dispatcher, hello(&KnownShards::default())).await;
    env.clock.sleep(Duration::from_secs(2)).await;
    let queued: Vec<_> = std::iter::from_fn(|| agent.incoming.try_recv().ok()).collect();
    let slices = queued.iter().flatten().filter(|it| matches!(it.kind, Some(ToAgent::Slice(_))));
    assert_eq!(slices.count(), QUEUED_SLICES);
    scope.shutdown(TIMEOUT).await;
}

/// The agents are more than the budget admits, and enough to be updated out of turn. Every tenth is in many networks.
#[tokio::test(start_paused = true)]
async fn all_agents_end_with_the_assignments_of_a_new_session() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let (store, none) = (large_cluster(&env).await, KnownShards::default);
    let mut changes = vec![create(service(1, 1)), create(version(1, 1, ServiceSpec::default()))];
    for number in 2..=120 {
        changes.push(create(network(number)));
        changes.extend((1..=8).map(|node| create(part(number, node * 10))));
    }
    store.propose(None, changes, TIMEOUT).await.unwrap();
    let dispatcher = leaderless_after(Duration::from_secs(3600), &env, &store, &scope);
    let follow = async |node: u8| {
        let mut agent = Agent::connect_as(node, &dispatcher, hello(&none())).await;
        let mut set = AssignmentSet::default();
        while let Ok((diff, _)) =
            env.clock.timeout(Duration::from_millis(400), agent.receive()).await
        {
            env.clock.sleep(Duration::from_millis(node.into())).await;
            let kind = diff.to.map(FromAgent::Received);
            agent.outgoing.send(Ok(AgentMessage { kind })).await.unwrap();
            set.apply(diff.try_into().unwrap()).unwrap();
        }
        (set.items, set.endpoints)
    };
    let deploy = async {
        for node in (5..=80).step_by(5) {
            let changes = vec![
                create(placed(node, 1, node, TaskState::Assigned)),
                create(part(node, node - 1)),
            ];
            store.propose(None, changes, TIMEOUT).await.unwrap();
            env.clock.sleep(Duration::from_millis(7)).await;
        }
    };
    let (followed, ()) = tokio::join!(futures::future::join_all((1..=80).map(&follow)), deploy);
    let fresh = futures::future::join_all((1..=80).map(&follow)).await;
    assert!(fresh.iter().all(|(items, _)| items.len() > 500));
    assert!(followed == fresh);
    scope.shutdown(TIMEOUT).await;
}
