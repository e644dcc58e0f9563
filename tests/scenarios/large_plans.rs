//! Plans of many batches, which the leader may cut off after any of them.

use std::collections::BTreeSet;

use swarm_domain::Format;
use swarm_planner::ObjectsToReplan;

use crate::script::step;
use crate::world::World;

fn run(world: &mut World, line: &str) {
    step(world, &line.split(' ').collect::<Vec<_>>());
}

#[test]
fn no_prefix_of_a_plan_spends_addresses_on_nodes_without_tasks() {
    let mut world = World::new(5, 16, Format::NEWEST);
    (1..=60).for_each(|number| run(&mut world, &format!("node add n{number}")));
    run(&mut world, "settle");
    for number in 1..=30 {
        run(&mut world, &format!("network create net{number} subnet=10.9.{number}.0/24"));
        run(
            &mut world,
            &format!("service create web{number} image=a replicas=50 network=net{number}"),
        );
    }
    let plan = swarm_planner::plan(&world.view(), &world.observed(), &ObjectsToReplan::All);
    assert!(plan.changes.len() > 3, "the plan is too small to be cut off");
    for batch in plan.changes {
        world.commit(batch).unwrap();
        let view = world.view();
        let used: BTreeSet<_> =
            view.tasks.values().map(|it| (it.addresses[0].network, it.node.unwrap())).collect();
        assert!(used.iter().all(|key| view.network_nodes.get(key).is_some()));
        let unused = view.network_nodes.len() - view.nodes.len() - used.len();
        assert!(unused <= 1, "{unused} gateways have no task");
    }
    assert_eq!(world.view().tasks.len(), 1_500);
}
