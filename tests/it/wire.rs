//! Every encoded value decodes to the same value, and no bytes make the decoder panic.

mod any;

use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message as _;
use swarm_domain::node::assignment::{AssignmentDiff, AssignmentItem, NetworkWideAssignmentDiff};
use swarm_raft::object::{
    decode_change, decode_object, decode_rejection, encode_change, encode_object, encode_rejection,
};
use swarm_wire::assignment::shards::EncodedShard;
use swarm_wire::assignment::slices::{DiffAssembler, DiffSlicer};
use swarm_wire::types;

use any::{change, diff, object, rejection};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn changes_round_trip(change in change()) {
        prop_assert_eq!(decode_change(&encode_change(&change)), Ok(change));
    }

    #[test]
    fn objects_round_trip(object in object()) {
        prop_assert_eq!(decode_object(&encode_object(&object)), Ok(object));
    }

    #[test]
    fn diffs_round_trip(diff in diff()) {
        let bytes = types::AssignmentDiff::from(&diff).encode_to_vec();
        let message = types::AssignmentDiff::decode(&*bytes).unwrap();
        prop_assert_eq!(AssignmentDiff::try_from(message), Ok(diff.clone()));
        // The encoding that many nodes share decodes to the same difference, whole and in slices.
        let AssignmentDiff { from, to, put, remove, endpoints } = diff.clone();
        let shards = EncodedShard::all_of(NetworkWideAssignmentDiff { put, remove, endpoints });
        let shards: Vec<_> = shards.iter().map(|it| it.bytes().clone()).collect();
        let (from, to) = (from.map(types::Position::from), Some(to.into()));
        let own = types::AssignmentDiff { from, to, ..types::AssignmentDiff::default() };
        let whole = types::AssignmentDiff { shared: shards.concat().into(), ..own.clone() };
        let (mut slicer, mut assembler) = (DiffSlicer::new(&own, shards), DiffAssembler::default());
        let sliced = std::iter::repeat_with(|| assembler.push(&slicer.take()).unwrap()).flatten().next();
        let sorted = |mut diff: AssignmentDiff| {
            diff.put.sort_by_key(|it| it.key());
            diff
        };
        // Only the times and revisions of gateways are left out.
        let mut diff = diff;
        for item in &mut diff.put {
            if let AssignmentItem::NetworkNode(gateway) = item {
                std::sync::Arc::make_mut(gateway).meta = swarm_domain::Meta::default();
            }
        }
        for message in [whole, sliced.unwrap()] {
            prop_assert_eq!(AssignmentDiff::try_from(message).map(sorted), Ok(sorted(diff.clone())));
        }
    }

    #[test]
    fn rejections_round_trip(rejection in rejection()) {
        let bytes = encode_rejection(&rejection).encode_to_vec();
        let message = types::Rejection::decode(&*bytes).unwrap();
        prop_assert_eq!(decode_rejection(message), rejection);
    }

    #[test]
    fn no_bytes_make_the_decoder_panic(bytes in any::<Vec<u8>>()) {
        if let Ok(change) = decode_change(&bytes) {
            prop_assert_eq!(decode_change(&encode_change(&change)), Ok(change));
        }
        if let Ok(object) = decode_object(&bytes) {
            prop_assert_eq!(decode_object(&encode_object(&object)), Ok(object));
        }
    }

    #[test]
    fn no_damage_makes_the_decoder_panic(
        change in change(),
        damage in vec((any::<proptest::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let mut bytes = encode_change(&change);
        for (place, value) in damage {
            let place = place.index(bytes.len());
            bytes[place] = value;
        }
        if let Ok(change) = decode_change(&bytes) {
            prop_assert_eq!(decode_change(&encode_change(&change)), Ok(change));
        }
    }
}

#[test]
fn decode_error_names_the_field() {
    let change = types::Change {
        kind: Some(types::change::Kind::JoinManager(types::JoinManager {
            node: vec![1, 2, 3].into(),
            addr: String::new(),
        })),
    };
    let text = decode_change(&change.encode_to_vec()).unwrap_err().to_string();
    assert_eq!(text, "field node of a message is invalid: an ID must have 16 bytes, not 3");
    assert!(decode_change(&[]).unwrap_err().to_string().contains("change.kind"));
}
