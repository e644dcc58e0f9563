//! Tests that a reader is always notified of the end of a task's logs, so that it never waits indefinitely.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use swarm_wire::node::{LogMessage, LogOptions, LogRequest};
use tokio::sync::mpsc;

use super::*;
use crate::session::logs::MAX_SUBSCRIPTIONS;

fn request(number: usize, task: TaskId) -> LogRequest {
    let tasks = vec![task.encode()];
    let subscription = Bytes::copy_from_slice(&number.to_be_bytes());
    LogRequest { subscription, tasks, options: None, cancel: false }
}

async fn receive(world: &TestNode, lines: &mut mpsc::Receiver<LogMessage>) -> LogMessage {
    let line = world.env.clock.timeout(LONG, lines.recv()).await;
    line.expect("nothing is published").unwrap()
}

/// The next message that is not an empty first message of a task.
async fn next(world: &TestNode, lines: &mut mpsc::Receiver<LogMessage>) -> LogMessage {
    loop {
        let line = receive(world, lines).await;
        if line.end || !line.data.is_empty() {
            return line;
        }
    }
}

#[tokio::test]
async fn stream_identifies_its_task_before_any_output() {
    let world = TestNode::new();
    let mut lines = world.output.read();
    let mut life = world.start().await;
    let manager = life.manager().await;
    let request = request(1, TaskId::from_bytes([5; 16]));
    manager.send(ToAgent::Logs(request.clone())).await;
    let (subscription, task) = (request.subscription, request.tasks[0].clone());
    let node = NODE.encode();
    let first = LogMessage { subscription, task, node, ..LogMessage::default() };
    assert_eq!(receive(&world, &mut lines).await, first);
    life.kill().await;
}

#[tokio::test]
async fn finished_subscriptions_free_their_slots() {
    let world = TestNode::new();
    let mut lines = world.output.read();
    let mut life = world.start().await;
    let manager = life.manager().await;
    let unknown = TaskId::from_bytes([5; 16]);
    for number in 0..=MAX_SUBSCRIPTIONS {
        manager.send(ToAgent::Logs(request(number, unknown))).await;
        let end = next(&world, &mut lines).await;
        assert_eq!((end.end, end.error.as_str()), (true, ""));
    }
    life.kill().await;
}

#[tokio::test]
async fn subscription_over_the_limit_ends_with_an_error() {
    let world = TestNode::new();
    let mut lines = world.output.read();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    // Without its spec the task does not start, and its reader waits.
    let task = task(1, TaskState::Running);
    let mut waiting = AssignmentSet::at(Position { term: 1, index: 1 });
    waiting.insert(AssignmentItem::Task(Arc::new(task.clone())));
    manager.assign(waiting).await;
    let options = Some(LogOptions { follow: true, ..LogOptions::default() });
    for number in 0..=MAX_SUBSCRIPTIONS {
        let follow = LogRequest { options: options.clone(), ..request(number, task.id) };
        manager.send(ToAgent::Logs(follow)).await;
    }
    let end = next(&world, &mut lines).await;
    assert_eq!(end.subscription, request(MAX_SUBSCRIPTIONS, task.id).subscription);
    assert!(end.end && end.error.starts_with("too many concurrent log streams"), "{end:?}");

    manager.send(ToAgent::Logs(LogRequest { cancel: true, ..request(0, task.id) })).await;
    manager.send(ToAgent::Logs(request(MAX_SUBSCRIPTIONS + 1, TaskId::from_bytes([5; 16])))).await;
    let end = next(&world, &mut lines).await;
    assert_eq!((end.end, end.error.as_str()), (true, ""), "there is room again");
    life.kill().await;
}

#[tokio::test]
async fn output_waits_for_a_manager_that_cannot_be_reached() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let manager = life.manager().await;
    manager.send(ToAgent::Logs(request(1, TaskId::from_bytes([5; 16])))).await;
    world.until("it is tried", || world.output.asked.load(Ordering::Relaxed) > 0).await;
    let mut lines = world.output.read();
    assert!(next(&world, &mut lines).await.end);
    life.kill().await;
}

#[tokio::test]
async fn follower_waits_for_a_task_that_is_not_assigned_or_started_yet() {
    let world = TestNode::new();
    let mut lines = world.output.read();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let spec = spec(&["sleep"]);
    let (id, waiting) = one(1, TaskState::Ready, &spec);
    let options = Some(LogOptions { follow: true, ..LogOptions::default() });
    manager.send(ToAgent::Logs(LogRequest { options, ..request(1, id) })).await;
    assert!(!receive(&world, &mut lines).await.end, "somebody looks after it");
    manager.assign(waiting).await;
    manager.until(&world.env, id, TaskState::Ready).await;
    manager.assign(one(2, TaskState::Running, &spec).1).await;
    let line = next(&world, &mut lines).await;
    assert!(line.data.starts_with(b"output of"), "{line:?}");
    world.engine.exit(id, 0);
    assert!(next(&world, &mut lines).await.end, "that was all");
    life.kill().await;
}
