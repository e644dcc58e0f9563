//! Tests the texts of volume alarms. The model-based test checks that the commands in them work.

use serde_json::json;
use swarm_domain::node::Reachability;
use swarm_domain::volume::ReportedVolume;
use swarm_domain::volume::copy::NonCurrentCopyMarker;
use swarm_domain::{ClaimId, VolumeClaim};
use swarm_state::fixtures::{commit, create, node, placed, put, service_id, small, version};
use swarm_state::{Change, Object, Precondition};

use super::*;

/// `web1` runs on n1 with the volume `db`, as a cluster of format 4 has recorded it.
fn database(constraints: &[&str]) -> State {
    let mut state = small();
    let backup = json!({"swarm.backup.schedule": "0 3 * * *", "swarm.backup.to": "/backup"});
    let mount = json!({"Type": "volume", "Source": "db", "Target": "/data", "VolumeOptions": {"Labels": backup}});
    let template =
        json!({"ContainerSpec": {"Mounts": [mount]}, "Placement": {"Constraints": constraints}});
    let spec = serde_json::from_value(json!({"Name": "web1", "TaskTemplate": template})).unwrap();
    let mut service = state.service(service_id(1)).unwrap().as_ref().clone();
    service.current = 2;
    let claim =
        VolumeClaim::new(ClaimId::from_bytes([1; 16]), ("web1", Slot::Number(1)), "db", &node(1));
    let claim =
        Change::Put { object: Object::Claim(Arc::new(claim)), expect: Precondition::Absent };
    let task = Task { spec: 2, ..placed(1, 1, 1, TaskState::Running) };
    let changes =
        vec![create(version(1, 2, spec)), put(service, Precondition::Any), create(task), claim];
    commit(&mut state, changes).0.unwrap();
    state
}

fn lose_first_node_beside_a_standby(state: &mut State) {
    let (mut lost, mut second) = (node(1), node(2));
    lost.status.reachability = Reachability::Unreachable;
    let as_of = Timestamp(1_800_000_000_000_000_000);
    let marker =
        Some(NonCurrentCopyMarker { kind: InactiveVolumeCopyKind::Standby, as_of, data_set: None });
    let standby = ReportedVolume { name: "db".to_owned(), marker, ..ReportedVolume::default() };
    second.description.as_mut().unwrap().volumes.push(standby);
    commit(state, vec![put(lost, Precondition::Any), put(second, Precondition::Any)]).0.unwrap();
}

#[test]
fn a_lost_host_is_an_alarm_that_names_the_safest_way_first() {
    let mut state = database(&[]);
    assert_eq!(alarms(&state), []);
    lose_first_node_beside_a_standby(&mut state);
    let [alarm] = &alarms(&state)[..] else { panic!("one alarm") };
    assert_eq!((alarm.name, alarm.subject.as_str()), (AlarmName::DataAway, "web1"));
    let commands: Vec<_> = alarm.text.split('`').skip(1).step_by(2).collect();
    let expected = [
        "swarm volume use n2/db",
        "swarm volume restore NODE/db --from /backup",
        "swarm volume detach n1/db",
    ];
    assert_eq!(commands, expected);
    assert!(
        alarm.text.starts_with("its volume db is on n1, which is down: start n1; "),
        "{}",
        alarm.text
    );
    assert!(alarm.text.contains("standby copy of 2027-01-15"), "{}", alarm.text);
}

#[test]
fn a_constraint_that_an_earlier_move_has_written_is_named_before_the_copy() {
    let mut state = database(&["node.hostname==n1"]);
    lose_first_node_beside_a_standby(&mut state);
    let [alarm] = &alarms(&state)[..] else { panic!("one alarm") };
    let commands: Vec<_> = alarm.text.split('`').skip(1).step_by(2).take(2).collect();
    let first = "swarm service update --constraint-rm node.hostname==n1 web1";
    assert_eq!(commands, [first, "swarm volume use n2/db"]);
}
