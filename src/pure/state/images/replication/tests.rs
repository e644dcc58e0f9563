//! Tests of the policy for the holders of cluster images.

use super::*;
use crate::fixtures::{cluster_image, image_nodes, node_id};

const NOW: Timestamp = Timestamp(1_000_000_000_000_000);

fn edit(state: &mut State, number: u8, change: impl FnOnce(&mut Node)) {
    let mut node = Node::clone(state.node(node_id(number)).unwrap());
    change(&mut node);
    state.nodes.insert(node.id, Arc::new(node));
}

fn set_down(state: &mut State, number: u8, since: Timestamp) {
    edit(state, number, |it| {
        (it.status.reachability, it.status.since) = (Reachability::Unreachable, since)
    });
}

/// Returns the next step for an image with these holders, of which the nodes `complete` have all blobs.
fn step(state: &State, holders: &[u8], complete: &[u8]) -> Option<ImageReplicationStep> {
    let image = cluster_image("shop/web", "1", holders);
    let policy = ImageHolderPolicy::new(state);
    let intended = policy.intended_holders(&image, &BTreeSet::new(), NOW);
    let inventory = |id| {
        let is_complete = complete.iter().any(|number| node_id(*number) == id);
        (id, if is_complete { image.content.blobs() } else { BTreeSet::new() })
    };
    let inventories =
        policy.nodes_to_inspect(&image, &intended).into_iter().map(inventory).collect();
    policy.next_step(&image, &intended, &inventories)
}

fn copy(targets: &[u8], sources: &[u8]) -> ImageReplicationStep {
    let targets = targets.iter().copied().map(node_id).collect();
    ImageReplicationStep::Copy { targets, sources: sources.iter().copied().map(node_id).collect() }
}

fn drop_holder(number: u8) -> ImageReplicationStep {
    ImageReplicationStep::DropHolders([node_id(number)].into())
}

#[test]
fn labelled_nodes_come_before_managers_and_managers_before_workers() {
    let mut state = image_nodes(5);
    edit(&mut state, 4, |it| it.spec.role = Role::Manager);
    edit(&mut state, 5, |it| it.spec.labels = [(IMAGE_STORE.to_owned(), "true".to_owned())].into());
    edit(&mut state, 1, |it| {
        it.spec.labels = [(IMAGE_STORE.to_owned(), "false".to_owned())].into()
    });
    assert_eq!(step(&state, &[1, 3], &[1, 3]), Some(copy(&[5, 4], &[1, 3])));
    assert_eq!(step(&state, &[1, 3, 4, 5], &[1, 3, 4, 5]), Some(drop_holder(1)));
    assert_eq!(step(&state, &[3, 4, 5], &[3, 4, 5]), None);
}

#[test]
fn a_holder_that_is_down_is_replaced_after_the_grace_period() {
    let mut state = image_nodes(4);
    set_down(&mut state, 1, NOW);
    assert_eq!(step(&state, &[1, 2, 3], &[2, 3]), None);
    set_down(&mut state, 1, Timestamp(0));
    assert_eq!(step(&state, &[1, 2, 3], &[2, 3]), Some(copy(&[4], &[2, 3])));
    assert_eq!(step(&state, &[1, 2, 3, 4], &[2, 3, 4]), Some(drop_holder(1)));
    set_down(&mut state, 4, Timestamp(0));
    assert_eq!(step(&state, &[1, 2, 3], &[2, 3]), None, "nothing replaces the holder");
}

#[test]
fn a_holder_that_was_removed_or_lacks_a_blob_is_dropped_at_once() {
    let state = image_nodes(3);
    assert_eq!(step(&state, &[1, 2, 9], &[1, 2]), Some(drop_holder(9)));
    assert_eq!(step(&state, &[1, 2, 3], &[1, 3]), Some(drop_holder(2)));
}

#[test]
fn an_image_without_holders_is_searched_on_all_nodes() {
    let state = image_nodes(5);
    assert_eq!(step(&state, &[], &[5]), Some(copy(&[1, 2, 3], &[5])));
    assert_eq!(step(&state, &[], &[]), None);
}
