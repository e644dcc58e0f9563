//! Tests which obstacles need an operator.

use serde_json::{Value, json};
use swarm_domain::node::Reachability;
use swarm_domain::node::outage::ReplacementHold;
use swarm_domain::{ClaimId, TaskState, VolumeClaim};
use swarm_state::fixtures::{commit, create, node, placed, put, service_id, small, version};
use swarm_state::{Change, Object, Precondition};

use super::*;

/// `web1` has this task template, and one task for which the scheduler has found no node.
fn unplaced(template: &Value) -> State {
    let mut state = small();
    let spec = serde_json::from_value(json!({"Name": "web1", "TaskTemplate": template})).unwrap();
    let mut service = state.service(service_id(1)).unwrap().as_ref().clone();
    service.current = 2;
    let mut task = Task { spec: 2, node: None, ..placed(1, 1, 1, TaskState::Pending) };
    task.status.error = "no suitable node".to_owned();
    let changes = vec![create(version(1, 2, spec)), put(service, Precondition::Any), create(task)];
    commit(&mut state, changes).0.unwrap();
    state
}

fn constrained(constraint: &str) -> State {
    unplaced(&json!({"Placement": {"Constraints": [constraint]}}))
}

fn after(state: &State, seconds: u64) -> Obstacle {
    let now = Timestamp(seconds * 1_000_000_000);
    obstacle(state, state.service(service_id(1)).unwrap(), now).unwrap()
}

fn lose_first_node(state: &mut State) {
    let mut lost = node(1);
    (lost.status.reachability, lost.status.since) =
        (Reachability::Unreachable, Timestamp::default());
    commit(state, vec![put(lost, Precondition::Any)]).0.unwrap();
}

#[test]
fn a_service_whose_tasks_have_nodes_has_no_obstacle() {
    let mut state = small();
    commit(&mut state, vec![create(placed(1, 1, 1, TaskState::Preparing))]).0.unwrap();
    assert_eq!(obstacle(&state, state.service(service_id(1)).unwrap(), Timestamp::default()), None);
}

#[test]
fn a_constraint_that_no_node_meets_needs_an_operator() {
    let message = "no suitable node: `swarm node update --label-add disk=ssd n1`, or see `swarm service explain web1`";
    let expected = Obstacle { message: message.to_owned(), outlook: Outlook::NeedsOperator };
    assert_eq!(after(&constrained("node.labels.disk==ssd"), 0), expected);
}

#[test]
fn a_node_that_is_down_gets_the_time_to_reboot() {
    let mut state = constrained("node.hostname==n1");
    assert_eq!(after(&state, 600).outlook, Outlook::Resolves);
    lose_first_node(&mut state);
    assert_eq!(after(&state, 60).outlook, Outlook::Resolves);
    assert_eq!(after(&state, 600).outlook, Outlook::NeedsOperator);
}

#[test]
fn resources_are_awaited_while_a_task_is_stopping() {
    let mut state = unplaced(&json!({"Resources": {"Reservations": {"MemoryBytes": 1_i64 << 50}}}));
    assert_eq!(after(&state, 0).outlook, Outlook::NeedsOperator);
    let stopping = Task { desired: TaskState::Shutdown, ..placed(2, 1, 2, TaskState::Running) };
    commit(&mut state, vec![create(stopping)]).0.unwrap();
    assert_eq!(after(&state, 0).outlook, Outlook::Resolves);
}

#[test]
fn a_volume_on_a_node_that_stays_down_needs_an_operator() {
    let mount = json!({"Type": "volume", "Source": "db", "Target": "/data"});
    let mut state = unplaced(&json!({"ContainerSpec": {"Mounts": [mount]}}));
    let claim =
        VolumeClaim::new(ClaimId::from_bytes([1; 16]), ("web1", Slot::Number(1)), "db", &node(1));
    let claim = Change::Put { object: Object::Claim(claim.into()), expect: Precondition::Absent };
    commit(&mut state, vec![claim]).0.unwrap();
    lose_first_node(&mut state);
    assert_eq!(after(&state, 60).outlook, Outlook::Resolves);
    let Obstacle { message, outlook } = after(&state, 600);
    assert_eq!(outlook, Outlook::NeedsOperator);
    assert!(message.starts_with("its volume db is on n1, which is down: start n1"), "{message}");
}

#[test]
fn a_degraded_node_and_a_missing_cluster_volume_may_recover() {
    let mut state = constrained("node.hostname==n1");
    let mut degraded = node(1);
    degraded.description.get_or_insert_default().degraded = "its disk is full".to_owned();
    commit(&mut state, vec![put(degraded, Precondition::Any)]).0.unwrap();
    assert_eq!(after(&state, 600).outlook, Outlook::MayRecover);

    let mount = json!({"Type": "cluster", "Source": "db", "Target": "/data"});
    let state = unplaced(&json!({"ContainerSpec": {"Mounts": [mount]}}));
    assert_eq!(after(&state, 600).outlook, Outlook::MayRecover);
}

#[test]
fn a_held_replacement_is_awaited_and_names_its_release() {
    let mut state = small();
    commit(&mut state, vec![create(placed(1, 1, 1, TaskState::Running))]).0.unwrap();
    let mut lost = node(1);
    lost.status.reachability = Reachability::Unreachable;
    lost.status.hold =
        Some(ReplacementHold { until: Timestamp(900_000_000_000), is_widespread: false });
    commit(&mut state, vec![put(lost, Precondition::Any)]).0.unwrap();
    let Obstacle { message, outlook } = after(&state, 600);
    assert_eq!(outlook, Outlook::Resolves);
    assert!(message.contains("`swarm node drain n1`"), "{message}");
}
