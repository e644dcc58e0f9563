//! Tests of the advice beside a host that has joined again under its old name.

use swarm_state::ObjectKey;

use super::*;

/// The manager n2, which has the volume, is lost. Then a node with its name joins.
fn with_new_node(addr: [u8; 4]) -> Fixture {
    let mut fixture = Fixture::with_database(&json!({}));
    fixture.edit_node(2, |old| old.status.addr = Some([192, 0, 2, 2].into()));
    fixture.lose(2);
    let mut new = node(4);
    new.description.as_mut().unwrap().hostname = "n2".to_owned();
    new.status.addr = Some(addr.into());
    fixture.commit(vec![create(new)]);
    fixture
}

#[test]
fn the_old_node_of_a_reinstalled_host_is_to_be_removed_and_not_started() {
    let replace = format!("swarm node replace {}", node_id(2));
    let harmless = |addr| {
        let problem = with_new_node(addr).only_problem(&[]);
        let remedies = commands(&problem).into_iter().filter(|it| it.0 != Risk::AbandonsData);
        remedies.map(|(risk, command)| (risk, command.to_owned())).collect::<Vec<_>>()
    };
    let (start, replace) = ((Risk::Safe, "swarm status".to_owned()), (Risk::Safe, replace));
    assert_eq!(harmless([192, 0, 2, 9]), [start, replace.clone()], "it may be another host");
    assert_eq!(harmless([192, 0, 2, 2]), [replace]);
}

#[test]
fn a_host_that_has_joined_again_is_not_told_to_join_again() {
    let mut fixture = with_new_node([192, 0, 2, 2]);
    let key = ObjectKey::Node(node_id(2));
    fixture.replace_task(2);
    fixture.commit(vec![Change::Delete { key, expect: Precondition::Any }]);
    let problem = fixture.report(&[]).problems.remove(0);
    assert_eq!(problem.title, "n2 was removed from the swarm");
    assert!(problem.remedies.iter().all(|it| it.risk != Risk::Safe), "{problem:?}");
}
