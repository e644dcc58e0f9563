//! Tests of how the API shows evicted tasks.

use swarm_domain::task::eviction::EvictionReason;

use super::*;
use crate::docker::convert::event::eviction_events;

#[tokio::test]
async fn an_eviction_shows_in_the_task_the_explanation_and_one_event() {
    let api = TestApi::manager().await;
    let web = api.web().await;
    let tasks = [running(&web, 1), running(&web, 2)];
    put(&api.store(), tasks.clone().map(|it| Object::Task(Arc::new(it))).into()).await;
    let mut batches = api.store().events();
    let reason = EvictionReason::Preempted(web.id);
    let evicted =
        tasks.map(|it| Task { desired: TaskState::Shutdown, eviction: Some(reason), ..it });
    put(&api.store(), evicted.map(|it| Object::Task(Arc::new(it))).into()).await;

    let status = api.get("/tasks/web.1").await.json()["Status"].take();
    assert_eq!(status["Err"], "evicted: preempted by web, which has a higher priority");
    assert_eq!(status["Eviction"], "preempted");
    let explained = api.get("/x/v1/services/web/explain").await.json();
    assert_eq!(explained["Evictions"][1]["Task"], "web.2");
    let view = api.store().view();
    assert!(
        !view.describe_eviction(reason, |_| false).contains("web"),
        "a hidden service is not named"
    );
    let events = eviction_events(&batches.recv().await.unwrap(), &view);
    assert_eq!((events.len(), events[0].attributes["reason"].as_str()), (1, "preempted"));
    assert_eq!(events[0].attributes["tasks"].split(' ').count(), 2);
}
