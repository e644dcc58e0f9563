//! Tests that a stop-first update to a cluster image waits for the nodes to fetch the image.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::json;
use swarm_domain::cluster_image::prefetch::ImagePrefetch;
use swarm_domain::cluster_image::{ClusterImage, ContentDigest, ImageContent};
use swarm_domain::service::UpdateState;
use swarm_domain::{Format, Meta, TaskState};
use swarm_state::{Change, Object, Precondition};

use super::world::World;

fn step(world: &mut World, line: &str) {
    super::script::step(world, &line.split(' ').collect::<Vec<_>>());
}

/// Returns a cluster whose service `web` has one task, and was just updated to a cluster image.
fn updating() -> World {
    let mut world = World::new(5, 16, Format::NEWEST);
    step(&mut world, "node add n1 n2 n3");
    for name in ["n1", "n2", "n3"] {
        report(&mut world, name, None);
    }
    step(&mut world, "service create web image=a replicas=1");
    world.settle();
    // Without the prefetch, this service would make the scheduler prefer another node for the replacement.
    let constraint = format!("constraint=node.hostname=={}", running(&world).0);
    step(&mut world, &format!("service create other image=a replicas=1 {constraint}"));
    let config = json!({"Digest": ContentDigest::of(b"{}"), "Size": 2});
    let platform = json!({"OS": "linux", "Architecture": "amd64"});
    let content = json!({"Platforms": [{"Platform": platform, "Config": config, "Layers": []}]});
    let content: ImageContent = serde_json::from_value(content).unwrap();
    let digest = content.digest();
    let image = ClusterImage {
        meta: Meta::default(),
        repository: "web".parse().unwrap(),
        digest,
        tags: BTreeSet::new(),
        content,
        holders: BTreeSet::from([world.node("n1").id]),
        pushed_at: world.now,
    };
    let object = Object::ClusterImage(Arc::new(image));
    world.commit(vec![Change::Put { object, expect: Precondition::Absent }]).unwrap();
    world.settle();
    step(&mut world, &format!("service update web image=swarm.invalid/web@{digest}"));
    step(&mut world, "advance 30s");
    world
}

/// Makes a node report the outcome of its prefetch for `web`, or that it has none.
fn report(world: &mut World, name: &str, outcome: Option<Result<(), &str>>) {
    let node = world.node(name);
    let prefetch = outcome.zip(world.state.service_named("web")).map(|(outcome, web)| {
        (web.id, ImagePrefetch { version: web.current, error: outcome.err().map(str::to_owned) })
    });
    let mut description = Box::new(node.description.clone().unwrap());
    description.agent_format = Some(Format::NEWEST.0);
    description.image_prefetches = Some(prefetch.into_iter().collect());
    let addr = node.status.addr.unwrap();
    world.commit(vec![Change::ReportNode { node: node.id, description, addr }]).unwrap();
    world.settle();
}

/// Returns the node and the version of the only live task of `web`, which must run.
fn running(world: &World) -> (String, u64) {
    let web = world.state.service_named("web").unwrap();
    let live: Vec<_> = world.state.tasks_of(web.id).filter(|task| task.is_live()).collect();
    let [task] = live[..] else { panic!("{live:?}") };
    assert_eq!(task.status.state, TaskState::Running);
    (world.name_of(task.node.unwrap()), task.spec)
}

#[test]
fn the_old_task_runs_until_its_node_has_the_image_and_is_replaced_there() {
    let mut world = updating();
    let (node, version) = running(&world);
    assert_eq!(version, 1);
    report(&mut world, &node, Some(Ok(())));
    assert_eq!(running(&world), (node, 2));
}

#[test]
fn a_failed_fetch_pauses_the_update_and_stops_nothing() {
    let mut world = updating();
    let (node, _) = running(&world);
    report(&mut world, &node, Some(Err("the disk is full")));
    let update = world.state.service_named("web").unwrap().update.clone().unwrap();
    assert_eq!(update.state, UpdateState::Paused);
    assert!(update.message.ends_with(&format!("on node {node} (the disk is full)")), "{update:?}");
    assert_eq!(running(&world), (node, 1));
}

#[test]
fn an_update_does_not_wait_for_a_lost_node() {
    let mut world = updating();
    let (node, _) = running(&world);
    step(&mut world, &format!("node silent {node}"));
    step(&mut world, "advance 30s");
    assert_eq!(running(&world).1, 2);
}
