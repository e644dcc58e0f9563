//! Access of the fuzz tests to the agent's encoders and decoders.

use swarm_domain::AssignmentSet;

use super::codec;

/// Decodes bytes as each type in the journal, and encodes the results again.
pub fn journal(bytes: &[u8]) {
    if let Some(diff) = codec::decode_diff(bytes) {
        let encoded = codec::encode_diff(&diff);
        assert_eq!(codec::decode_diff(&encoded), Some(diff.clone()));
        if let Ok(set) = AssignmentSet::default().after(diff.clone()) {
            drop(set.after(diff));
        }
    }
    if let Some((task, status)) = codec::decode_status(bytes) {
        let encoded = codec::encode_status(task, &status);
        assert_eq!(codec::decode_status(&encoded), Some((task, status)));
    }
    if let Some(managers) = codec::decode_managers(bytes) {
        let encoded = codec::encode_managers(&managers);
        assert_eq!(codec::decode_managers(&encoded), Some(managers));
    }
}
