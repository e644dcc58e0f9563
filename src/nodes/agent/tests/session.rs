//! Tests of the messages that continue while a session waits for the disk.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use swarm_env::SimulatedLatency;
use swarm_wire::node::agent_message::Kind as FromAgent;

use super::*;

/// A disk whose writes can be blocked.
#[derive(Debug, Default)]
struct Disk {
    stands: AtomicBool,
    waiting: AtomicUsize,
}

impl SimulatedLatency for Disk {
    fn next(&self) -> Duration {
        if !self.stands.load(Ordering::Relaxed) {
            return Duration::ZERO;
        }
        self.waiting.fetch_add(1, Ordering::Relaxed);
        Duration::from_secs(3600)
    }
}

#[tokio::test]
async fn heartbeats_continue_during_a_slow_journal_write() {
    let (world, disk) = (TestNode::new(), Arc::new(Disk::default()));
    let pace = Arc::clone(&disk) as Arc<dyn SimulatedLatency>;
    let mut life = world.start_in(AsyncTaskScope::simulated("test", pace)).await;
    let mut manager = life.manager().await;
    disk.stands.store(true, Ordering::Relaxed);
    manager.assign(one(1, TaskState::Running, &spec(&["sleep"])).1).await;
    world.until("it is written", || disk.waiting.load(Ordering::Relaxed) > 0).await;
    while manager.peer.from.try_recv().is_ok() {}
    let next = world.env.clock.timeout(LONG, manager.peer.from.recv()).await;
    let next = next.expect("the agent is silent").unwrap().kind;
    assert!(matches!(next, Some(FromAgent::Heartbeat(_))), "{next:?}");
    assert_eq!(life.agent.assignments().borrow().position.index, 0, "not on the disk yet");
    life.kill().await;
}
