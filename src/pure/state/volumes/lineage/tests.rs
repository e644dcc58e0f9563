//! Tests of the claims of a restored cluster. The model-based test plays restores with the planner and the use cases.

use swarm_domain::volume::copy::NonCurrentCopyMarker;
use swarm_domain::{ClaimId, Cluster, Format};

use super::*;
use crate::fixtures::{cluster, commit, node, node_id, put, small};
use crate::{Change, Object, ObjectKey, Precondition};

const RESTORED_AT: Timestamp = Timestamp(1_000_000_000);

/// A restored cluster, in which `db.1` has had its data on n1 since time 10. The restore has removed the manager n9.
fn restored() -> State {
    let mut state = small();
    let cluster = Cluster { format: Format::NEWEST, ..cluster() };
    commit(&mut state, vec![put(cluster.clone(), Precondition::Any)]).0.unwrap();
    set_claim(&mut state, Timestamp(10));
    let mut cluster = cluster;
    cluster.spec.last_restore = Some(state.restore_record(RESTORED_AT, [Arc::new(node(9))].iter()));
    commit(&mut state, vec![put(cluster, Precondition::Any)]).0.unwrap();
    state
}

fn set_claim(state: &mut State, since: Timestamp) {
    let slot = ("db", Slot::Number(1));
    let claim = VolumeClaim::new(ClaimId::from_bytes([1; 16]), slot, "data", &node(1));
    let object = Object::Claim(Arc::new(VolumeClaim { since, ..claim }));
    commit(state, vec![Change::Put { object, expect: Precondition::Any }]).0.unwrap();
}

fn copy(slot: &str, since: u64, kind: Option<InactiveVolumeCopyKind>) -> ReportedVolume {
    ReportedVolume {
        name: "data".to_owned(),
        lineage: [(slot.to_owned(), Timestamp(since))].into_iter().collect(),
        marker: kind.map(|kind| NonCurrentCopyMarker {
            kind,
            as_of: Timestamp(99),
            data_set: None,
        }),
        ..ReportedVolume::default()
    }
}

fn report(state: &mut State, number: u8, volume: Option<ReportedVolume>) {
    let mut node = node(number);
    let description = node.description.as_mut().unwrap();
    description.volumes.extend(volume);
    description.volumes_after_restore = Some(RESTORED_AT);
    commit(state, vec![put(node, Precondition::Any)]).0.unwrap();
}

fn text(state: &State) -> Option<String> {
    state.data().uncertainties("data").first().map(|it| it.text(state))
}

#[test]
fn a_claim_is_uncertain_until_every_host_has_reported_or_is_removed() {
    let mut state = restored();
    assert_eq!(text(&state).unwrap(), "newer data may be on n1, n2, n3 and 1 more");
    report(&mut state, 1, Some(copy("db.1", 10, None)));
    report(&mut state, 2, Some(copy("db.1", 10, Some(InactiveVolumeCopyKind::Standby))));
    assert_eq!(text(&state).unwrap(), "newer data may be on n3, n9");
    report(&mut state, 9, None);
    assert_eq!(text(&state).unwrap(), "newer data may be on n3");
    let keys = state.network_nodes.values().filter(|it| it.node == node_id(3));
    let keys = keys.map(|it| ObjectKey::NetworkNode(it.network, it.node));
    let keys = keys.chain([ObjectKey::Node(node_id(3))]);
    let removals = keys.map(|key| Change::Delete { key, expect: Precondition::Any }).collect();
    commit(&mut state, removals).0.unwrap();
    assert_eq!(text(&state), None);
}

#[test]
fn the_original_of_the_latest_lineage_is_the_newest_copy() {
    let mut state = restored();
    report(&mut state, 2, Some(copy("db.1", 20, Some(InactiveVolumeCopyKind::Standby))));
    assert_eq!(text(&state).unwrap(), "newer data on n2");
    report(&mut state, 3, Some(copy("db.1", 20, None)));
    assert_eq!(text(&state).unwrap(), "newer data on n3");
    report(&mut state, 9, Some(copy("db.1", 30, Some(InactiveVolumeCopyKind::Incomplete))));
    assert_eq!(text(&state).unwrap(), "newer data on n3");
    // The data has come back to the node of the claim.
    report(&mut state, 1, Some(copy("db.1", 40, None)));
    assert_eq!(text(&state), None);
}

#[test]
fn the_data_of_a_slot_without_a_claim_is_neither_newer_nor_superseded() {
    let mut state = restored();
    report(&mut state, 2, Some(copy("db.2", 20, None)));
    let data = state.data();
    assert!(data.has_lost_claims(node_id(2), "data") && !data.is_newer(node_id(2), "data"));
    assert_eq!(data.other_copy(node_id(2), "data"), None);
}

#[test]
fn a_choice_ends_the_uncertainty_even_if_the_clock_is_behind() {
    let mut state = restored();
    report(&mut state, 2, Some(copy("db.1", RESTORED_AT.0 * 2, None)));
    assert!(state.data().is_newer(node_id(2), "data"));
    let chosen_at = state.time_of_choice("data");
    set_claim(&mut state, chosen_at);
    assert_eq!(text(&state), None);
}
