//! Tests of whole clusters: members in one process, over an in-memory network.

/// Defines a test on each kind of log for every given function.
macro_rules! over_both {
    ($($name:ident,)*) => {
        mod on_sled {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $name() {
                    super::$name(swarm_env::disk::LogStorageFormat::Sled).await;
                }
            )*
        }
        mod on_segments {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $name() {
                    super::$name(swarm_env::disk::LogStorageFormat::Segments).await;
                }
            )*
        }
    };
}
pub(super) use over_both;

mod cluster;
mod net;

use std::sync::Arc;

use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use swarm_domain::node::Role;
use swarm_domain::secret::SecretOrConfigSpec;
use swarm_domain::{Config, ConfigId, Format, Meta, Node, NodeId};
use swarm_state::{Change, Command, Object, Precondition};

use super::codec::{self, RaftLogEntryId};
use super::types::{CommandBatch, Entry, LogId, TypeConfig, Vote};

/// The content of test configs. If these bytes are found on the disk, the data was not encrypted.
pub(super) const CONTENT: &[u8] = b"a content that must be sealed";

pub(super) fn node_change(number: u8) -> Change {
    let node = Node::new(NodeId::from_bytes([number; 16]), Role::Worker);
    Change::Put { object: Object::Node(Arc::new(node)), expect: Precondition::Any }
}

/// A change that creates a config with `size` bytes of content.
pub(super) fn config_change(number: u64, size: usize) -> Change {
    let mut id = [0; 16];
    id[8..].copy_from_slice(&number.to_be_bytes());
    let spec =
        SecretOrConfigSpec { name: format!("config-{number}"), ..SecretOrConfigSpec::default() };
    let data: Vec<u8> = CONTENT.iter().copied().cycle().take(size).collect();
    let config = Config {
        id: ConfigId::from_bytes(id),
        meta: Meta::default(),
        spec,
        data: data.into(),
        set_value: None,
        is_unconfirmed: false,
    };
    Change::Put { object: Object::Config(Arc::new(config)), expect: Precondition::Absent }
}

/// An AppendEntries request from the leader of a later term, with one entry in the given format.
pub(super) fn entry_of(format: Format) -> bytes::Bytes {
    let batch = CommandBatch { format, commands: vec![Command::default()].into() };
    let id = LogId::from(RaftLogEntryId { term: 99, leader: 2, index: 9_000 });
    let entry = Entry::new(id, EntryPayload::Normal(batch));
    let request = AppendEntriesRequest::<TypeConfig> {
        vote: Vote::new_committed(99, 2),
        prev_log_id: None,
        entries: vec![entry],
        leader_commit: None,
    };
    codec::encode_append(&request).unwrap()
}
