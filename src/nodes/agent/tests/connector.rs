//! Tests of the choice of an agent's manager.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use swarm_domain::NodeId;
use swarm_wire::node::manager_message::Kind as ToAgent;
use swarm_wire::node::{ManagerAddr, Managers};

use super::world::{FakeManager, TestNode};

pub(super) const OWN: &str = "10.9.9.1:2377";
pub(super) const OTHER: &str = "10.9.9.2:2377";

fn addr(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

pub(super) async fn send_managers(manager: &FakeManager, all: &[&str]) {
    let managers = all.iter().zip(1_u8..).map(|(text, number)| ManagerAddr {
        node: NodeId::from_bytes([number; 16]).encode(),
        addr: (*text).to_owned(),
    });
    manager.send(ToAgent::Managers(Managers { managers: managers.collect() })).await;
}

#[tokio::test]
async fn session_migrates_from_local_manager_once_another_exists() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let own = life.manager().await;
    assert_eq!(own.peer.addr, addr(OWN));
    send_managers(&own, &[OWN]).await;
    send_managers(&own, &[OWN, OTHER]).await;
    let other = life.manager().await;
    assert_eq!(other.peer.addr, addr(OTHER));
    own.left(&world.env).await;
    // The other manager dies: the agent returns to its own manager, and migrates again when the other one responds.
    drop(other);
    let own = life.manager().await;
    assert_eq!(own.peer.addr, addr(OWN), "what was lost is tried last");
    let other = life.manager().await;
    assert_eq!(other.peer.addr, addr(OTHER));
    own.left(&world.env).await;
    life.kill().await;
}

#[tokio::test]
async fn session_does_not_migrate_to_an_unresponsive_manager() {
    let world = TestNode::new();
    *world.refused.who.lock() = Some(addr(OTHER));
    let mut life = world.start().await;
    let own = life.manager().await;
    send_managers(&own, &[OWN, OTHER]).await;
    world.until("it is asked", || world.refused.asked.load(Ordering::Relaxed) > 2).await;
    assert!(!own.peer.from.is_closed(), "an agent left the only manager that there is");
    *world.refused.who.lock() = None;
    let other = life.manager().await;
    assert_eq!(other.peer.addr, addr(OTHER));
    own.left(&world.env).await;
    life.kill().await;
}

#[tokio::test]
async fn unresponsive_managers_do_not_delay_other_attempts() {
    let silent = ["10.9.9.3:2377", "10.9.9.4:2377", "10.9.9.5:2377"];
    let world = TestNode::new();
    *world.refused.silent.lock() = silent.map(addr).to_vec();
    let mut life = world.start().await;
    let own = life.manager().await;
    send_managers(&own, &[silent[0], OWN, silent[1], OTHER, silent[2]]).await;
    world.until("they are known", || life.agent.managers().borrow().len() == 5).await;
    drop(own);
    let other = life.manager().await;
    assert_eq!(other.peer.addr, addr(OTHER));
    drop(other);
    let own = life.manager().await;
    assert_eq!(own.peer.addr, addr(OWN), "the one that was lost comes last");
    life.kill().await;
}

#[tokio::test]
async fn session_goes_to_the_manager_that_completes_the_handshake() {
    let world = TestNode::new();
    let mut life = world.start().await;
    let own = life.manager().await;
    send_managers(&own, &[OWN, OTHER]).await;
    // The other manager accepts the connection but sends no Welcome: the session with the agent's
    // own manager continues.
    let slow = life.accept_hello().await;
    assert_eq!(slow.peer.addr, addr(OTHER));
    assert!(!own.peer.from.is_closed());
    drop(own);
    // The slow manager is tried again, and the agent's own manager in parallel.
    let (slow, own) = (life.accept_hello().await, life.accept_hello().await);
    assert_eq!((slow.peer.addr, own.peer.addr), (addr(OTHER), addr(OWN)));
    own.welcome().await;
    slow.left(&world.env).await;
    assert!(!own.peer.from.is_closed());
    life.kill().await;
}

#[tokio::test]
async fn session_follows_its_manager_to_a_new_address() {
    // Even the agent's own manager is tried, since there is no other.
    let renamed = "10.9.9.1:2378";
    let world = TestNode::new();
    let mut life = world.start().await;
    let before = life.manager().await;
    send_managers(&before, &[OWN]).await;
    send_managers(&before, &[renamed]).await;
    before.left(&world.env).await;
    assert_eq!(life.manager().await.peer.addr, addr(renamed));
    life.kill().await;
}

#[tokio::test]
async fn no_assignments_are_taken_from_a_cluster_that_was_too_old_until_it_is_upgraded() {
    use super::{Position, TaskState, one, spec};
    use swarm_domain::Format;
    let ack = |format| ToAgent::Ack(swarm_wire::node::ReportAck { reports: 1, format });
    let world = TestNode::new();
    let mut life = world.start().await;
    let first = life.manager().await;
    first.send(ack(0)).await;
    first.left(&world.env).await;
    let (id, set) = one(1, TaskState::Running, &spec(&["sleep"]));
    for format in [0, Format::OLDEST.0 - 1, Format::OLDEST.0] {
        let mut manager = life.manager().await;
        manager.assign(set.clone()).await;
        manager.send(ack(format)).await;
        manager.left(&world.env).await;
        assert_eq!(life.agent.assignments().borrow().position, Position::default(), "{format}");
    }
    let mut upgraded = life.manager().await;
    upgraded.assign(set).await;
    upgraded.until(&world.env, id, TaskState::Running).await;
    life.kill().await;
}
