//! Exemptions from fencing, with assignments and reports that arrive late.

use std::collections::{BTreeSet, VecDeque};

use proptest::prelude::*;
use swarm_domain::volume::lease::FencingMode;
use swarm_domain::{Format, NodeId, TaskId};
use swarm_state::{Change, Object, Precondition};

use super::script;
use super::world::World;

/// The exemptions in a node's current assignments.
pub(crate) fn assigned(world: &World, node: NodeId) -> BTreeSet<TaskId> {
    world.state.tasks_on(node).filter(|it| it.is_fencing_exempt).map(|it| it.id).collect()
}

/// Lets a node report the exemptions that it follows, and returns whether they have changed.
pub(crate) fn report(world: &mut World, node: NodeId, exempt: BTreeSet<TaskId>) -> bool {
    let known = world.state.node(node).unwrap();
    if known.volume_leases().is_none_or(|it| it.exempt == exempt) {
        return false;
    }
    let mut description = Box::new(known.description.clone().unwrap());
    description.volume_leases.exempt = exempt;
    let addr = known.status.addr.unwrap();
    world.commit(vec![Change::ReportNode { node, description, addr }]).unwrap();
    true
}

fn run(world: &mut World, line: &str) {
    script::step(world, &line.split(' ').collect::<Vec<_>>());
}

#[test]
fn a_restored_state_relies_on_the_fencing_of_a_node_only_after_its_report() {
    let world = &mut World::new(5, 16, Format::NEWEST);
    let hosts_after = |world: &mut World, lines: &[&str]| {
        lines.iter().for_each(|line| run(world, line));
        Vec::from_iter(
            world.state.tasks.values().filter(|it| it.is_live()).filter_map(|it| it.node),
        )
    };
    let start = [
        "node add n1 n2 format=8",
        "service create db image=a once=true",
        "settle",
        "node silent n1",
    ];
    let original = hosts_after(world, &start);
    let node =
        world.state.with_presumed_exemptions(world.state.node(original[0]).unwrap()).unwrap();
    world
        .commit(vec![Change::Put { object: Object::Node(node.into()), expect: Precondition::Any }])
        .unwrap();
    assert_eq!(hosts_after(world, &["advance 300s"]), original);
    assert_eq!(hosts_after(world, &["node back n1", "settle"]), original);
    assert_eq!(hosts_after(world, &["node silent n1", "advance 42s"]), [world.node("n2").id]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn the_managers_never_rely_on_fencing_that_the_node_has_given_up(steps in prop::collection::vec(0..4u8, 40)) {
        let world = &mut World::new(5, 16, Format::NEWEST);
        for line in ["node add n1 n2 format=8", "service create db image=a once=true", "settle"] {
            run(world, line);
        }
        let (node, task) = (world.node("n1").id, world.state.tasks.values().next().unwrap().id);
        let fencing = |world: &World| world.state.fencing_of(world.state.task(task).unwrap());
        let (mut assignments, mut reports, mut followed) = (VecDeque::new(), VecDeque::new(), BTreeSet::new());
        for step in steps {
            match step {
                0 => run(world, "node set n2 availability=drain"),
                1 => run(world, "node set n2 availability=active"),
                2 => if let Some(next) = assignments.pop_front() {
                    followed = next;
                    reports.push_back(followed.clone());
                },
                _ => if let Some(next) = reports.pop_front() {
                    report(world, node, next);
                },
            }
            let before = assigned(world, node);
            world.pass();
            assignments.extend(Some(assigned(world, node)).filter(|it| *it != before));
            if assignments.iter().chain([&followed]).any(|it| it.contains(&task)) {
                prop_assert_eq!(fencing(world), Some(FencingMode::NoSuccessor));
            }
        }
        for (availability, expected) in [("drain", FencingMode::NoSuccessor), ("active", FencingMode::Leader)] {
            run(world, &format!("node set n2 availability={availability}"));
            world.settle();
            prop_assert_eq!(fencing(world), Some(expected));
        }
    }
}
