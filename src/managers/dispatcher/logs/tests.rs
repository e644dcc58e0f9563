//! Tests of what a reader gets, and that a reader never waits for output that does not come.

use swarm_domain::{Task, TaskState};
use swarm_state::fixtures::{node, node_id, placed, service, task_id, version};
use swarm_state::{Change, Object, Precondition};

use super::*;
use crate::fuzz::{agent, alone};

const TIMEOUT: Duration = Duration::from_secs(5);

/// The broker of a manager whose state has one task on one node.
async fn broker(env: &Env, scope: &AsyncTaskScope) -> LogBroker {
    let store = Store::in_memory(env.clone());
    let task = Task { addresses: Vec::new(), ..placed(1, 1, 1, TaskState::Running) };
    let objects = [
        Object::Node(Arc::new(node(1))),
        Object::Service(Arc::new(service(1, 1))),
        Object::SpecVersion(Arc::new(version(1, 1, swarm_domain::ServiceSpec::default()))),
        Object::Task(Arc::new(task)),
    ];
    let put = |object| Change::Put { object, expect: Precondition::Absent };
    store.propose(None, objects.map(put).into(), TIMEOUT).await.unwrap();
    alone(env, &store, scope).logs()
}

fn selection() -> TaskLogSelection {
    TaskLogSelection { tasks: vec![task_id(1)], options: LogOptions::default() }
}

/// All messages until the stream ends.
async fn rest(env: &Env, mut lines: mpsc::Receiver<LogMessage>) -> Vec<LogMessage> {
    let mut all = Vec::new();
    let rest = async {
        while let Some(line) = lines.recv().await {
            all.push(line);
        }
    };
    env.clock.timeout(TIMEOUT, rest).await.expect("the reader waits for ever");
    all
}

#[tokio::test]
async fn readers_are_notified_of_a_replaced_session() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let broker = broker(&env, &scope).await;
    let (outbox, mut asked) = mpsc::channel(9);
    broker.attach(node_id(1), agent(1, outbox.clone()));
    let lines = broker.subscribe_local([3; 16], &selection());
    assert!(asked.recv().await.is_some());
    broker.attach(node_id(1), agent(2, outbox));
    assert_eq!(rest(&env, lines).await, [LogMessage::default()]);
    scope.shutdown(TIMEOUT).await;
}

#[tokio::test]
async fn readers_are_notified_of_a_failed_request_to_an_agent() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let broker = broker(&env, &scope).await;
    let (outbox, _full) = mpsc::channel(1);
    outbox.try_send(Ok(ManagerMessage::default())).unwrap();
    broker.attach(node_id(1), agent(1, outbox));
    let lines = broker.subscribe_local([3; 16], &selection());
    assert_eq!(rest(&env, lines).await, [LogMessage::default()]);
    scope.shutdown(TIMEOUT).await;
}

#[tokio::test]
async fn readers_are_notified_of_an_interrupted_stream() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let broker = broker(&env, &scope).await;
    let (outbox, _asked) = mpsc::channel(9);
    broker.attach(node_id(1), agent(1, outbox));
    let lines = broker.subscribe_local([3; 16], &selection());
    let task = task_id(1).encode();
    let line = LogMessage { subscription: id_bytes([3; 16]), task, ..LogMessage::default() };
    let published = [Ok(line.clone()), Err(Status::unavailable("the connection is gone"))];
    assert!(broker.receive_published(node_id(1), tokio_stream::iter(published)).await.is_err());
    let line = LogMessage { node: node_id(1).encode(), ..line };
    assert_eq!(rest(&env, lines).await, [line, LogMessage::default()]);
    scope.shutdown(TIMEOUT).await;
}

#[tokio::test(start_paused = true)]
async fn follower_finds_an_agent_that_connects_later() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let broker = broker(&env, &scope).await;
    let options = LogOptions { follow: true, ..LogOptions::default() };
    let mut items = broker.subscribe(TaskLogSelection { options, ..selection() });
    // The paused clock only advances when all async tasks wait: by now the reader has asked and found
    // no agent.
    env.clock.sleep(Duration::from_millis(500)).await;
    let (outbox, mut asked) = mpsc::channel(9);
    broker.attach(node_id(1), agent(1, outbox));
    let request = env.clock.timeout(TIMEOUT, asked.recv()).await.expect("nobody asks the agent");
    let Some(ToAgent::Logs(request)) = request.unwrap().unwrap().kind else { panic!("no request") };
    let (subscription, task) = (request.subscription, request.tasks[0].clone());
    let data = Bytes::from_static(b"hello\n");
    let last = LogMessage { subscription, task, data, end: true, ..LogMessage::default() };
    broker.receive_published(node_id(1), tokio_stream::iter([Ok(last)])).await.unwrap();
    let item = env.clock.timeout(TIMEOUT, items.recv()).await.expect("nothing comes").unwrap();
    assert_eq!(&item.message.data[..], b"hello\n");
    let end = env.clock.timeout(TIMEOUT, items.recv()).await;
    assert_eq!(end.expect("the reader waits for ever"), None);
    scope.shutdown(TIMEOUT).await;
}

#[tokio::test]
async fn non_follower_gets_an_error_for_unavailable_logs() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let broker = broker(&env, &scope).await;
    let mut items = broker.subscribe(selection());
    let item = env.clock.timeout(TIMEOUT, items.recv()).await.expect("nobody says so").unwrap();
    assert_eq!((item.task, item.node), (task_id(1), node_id(1)));
    assert!(item.message.end && item.message.error.contains("cannot be reached"), "{item:?}");
    assert!(item.message.at > 0, "it comes after the lines that could be read");
    let end = env.clock.timeout(TIMEOUT, items.recv()).await;
    assert_eq!(end.expect("the reader waits for ever"), None);
    scope.shutdown(TIMEOUT).await;
}

#[tokio::test(start_paused = true)]
async fn non_follower_gets_an_error_for_an_unresponsive_agent() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let broker = broker(&env, &scope).await;
    let (outbox, _asked) = mpsc::channel(9);
    broker.attach(node_id(1), agent(1, outbox));
    let mut items = broker.subscribe(selection());
    let limit = TIMEOUT * 4;
    let item = env.clock.timeout(limit, items.recv()).await.expect("nobody says so").unwrap();
    assert!(item.message.end && item.message.error.contains("cannot be reached"), "{item:?}");
    let end = env.clock.timeout(limit, items.recv()).await;
    assert_eq!(end.expect("the reader waits for ever"), None);
    scope.shutdown(TIMEOUT).await;
}

#[tokio::test(start_paused = true)]
async fn follower_gets_a_long_line_once_and_whole_wherever_the_stream_breaks() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let broker = broker(&env, &scope).await;
    let (outbox, mut asked) = mpsc::channel(9);
    broker.attach(node_id(1), agent(1, outbox));
    let options = LogOptions { follow: true, ..LogOptions::default() };
    let mut items = broker.subscribe(TaskLogSelection { options, ..selection() });
    let line = Bytes::from("x".repeat(40_000) + "\n");
    for sent in 1..=4 {
        let Some(ToAgent::Logs(request)) = asked.recv().await.unwrap().unwrap().kind else {
            panic!("no request")
        };
        let empty = LogMessage {
            subscription: request.subscription,
            task: task_id(1).encode(),
            ..LogMessage::default()
        };
        let parts = line.chunks(16 << 10).map(|it| LogMessage {
            at: 5,
            data: line.slice_ref(it),
            ..empty.clone()
        });
        let messages = parts.chain([LogMessage { end: true, ..empty.clone() }]).take(sent).map(Ok);
        broker.receive_published(node_id(1), tokio_stream::iter(messages)).await.unwrap();
    }
    assert!(items.recv().await.unwrap().message.data == line);
    assert!(items.recv().await.unwrap().message.end);
    scope.shutdown(TIMEOUT).await;
}

#[tokio::test(start_paused = true)]
async fn more_requests_than_an_agents_queue_holds_all_reach_it() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let broker = broker(&env, &scope).await;
    let (outbox, mut asked) = mpsc::channel(1);
    broker.attach(node_id(1), agent(1, outbox));
    let readers = [1, 2, 3].map(|id| broker.subscribe_local([id; 16], &selection()));
    for reader in readers {
        env.clock.timeout(TIMEOUT, asked.recv()).await.expect("a request is lost");
        assert!(reader.is_empty());
    }
    scope.shutdown(TIMEOUT).await;
}
