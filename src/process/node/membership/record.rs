//! The node's own record of its membership (`node.json`): one small file that can be read before any manager is
//! reachable.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use swarm_domain::node::advice::REPLACE_NODE;
use swarm_domain::{ClusterId, NodeId, RaftId};
use swarm_env::files;

use crate::address::AdvertisedAddress;

/// The current format version of `node.json`. A file with a newer version is refused.
const FORMAT: u32 = 1;

/// This node's record of its cluster membership, stored in `node.json`. It does not contain the node's role, which is in
/// the node's certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct MembershipRecord {
    pub format: u32,
    pub cluster: ClusterId,
    pub node: NodeId,
    /// The address at which the other nodes reach this node.
    pub advertise: SocketAddr,
    /// The host's own address, if one-to-one NAT maps the advertised address to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local: Option<IpAddr>,
    /// The address where this node's VXLAN tunnels end, if not the advertised one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_path: Option<IpAddr>,
    /// Whether the user declared that this node is behind NAT and accepts no inbound connections.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub behind_nat: bool,
    /// The interface that last held the advertised address.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub interface: String,
    /// The address that this node listens on while it is a manager.
    pub listen: SocketAddr,
    /// The node's raft id while it is a manager.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raft: Option<RaftId>,
    /// The directory of the Raft log, relative to the state directory. Each recovery creates a new directory, so that one
    /// atomic write of `node.json` switches from the old log to the new one.
    #[serde(default = "MembershipRecord::first_folder", skip_serializing_if = "is_first_folder")]
    pub raft_folder: String,
    /// The addresses of managers that this node can contact; the agent's assignment journal has newer ones.
    pub managers: Vec<SocketAddr>,
    /// Whether the membership files in the state directory are leftovers, because the daemon died while the node was
    /// creating or leaving a swarm. The next start removes them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_remnant: bool,
}

fn is_first_folder(folder: &str) -> bool {
    folder == MembershipRecord::first_folder()
}

/// The reason why the membership record (`node.json`) cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MembershipRecordError {
    /// The membership record (`node.json`) cannot be read or written because of an I/O error.
    #[error("{}: {source}", path.display())]
    Io {
        path: PathBuf,
        /// The I/O error from reading or writing the membership record.
        #[source]
        source: std::io::Error,
    },
    /// The content of `node.json` is not a valid membership record.
    #[error(
        "{} is damaged: {reason}; restore it from a backup, or {REPLACE_NODE}",
        path.display()
    )]
    Damaged {
        path: PathBuf,
        /// Why the content of the membership record (`node.json`) is invalid.
        reason: String,
    },
    /// The membership record (`node.json`) was written by a newer release, in a format version that this release cannot
    /// read.
    #[error(
        "{} has format version {format}, but this release supports only version {FORMAT}: \
         install the newer release again",
        path.display()
    )]
    Newer {
        path: PathBuf,
        /// The format version that was found in the membership record (`node.json`).
        format: u32,
    },
}

impl MembershipRecord {
    /// Creates a membership record with the current format version.
    pub(crate) fn new(
        cluster: ClusterId,
        node: NodeId,
        advertise: AdvertisedAddress,
        listen: SocketAddr,
    ) -> Self {
        Self {
            format: FORMAT,
            cluster,
            node,
            advertise: advertise.addr,
            local: advertise.local,
            data_path: None,
            behind_nat: false,
            interface: String::new(),
            listen,
            raft: None,
            raft_folder: Self::first_folder(),
            managers: Vec::new(),
            is_remnant: false,
        }
    }

    /// Returns the advertised address together with the host's own.
    pub(crate) const fn advertised(&self) -> AdvertisedAddress {
        AdvertisedAddress { addr: self.advertise, local: self.local }
    }

    /// The default name of the Raft log's directory, which is used until a restore or a recovery from lost quorum creates
    /// a new one.
    pub(crate) fn first_folder() -> String {
        "raft".to_owned()
    }

    fn path(state_dir: &Path) -> PathBuf {
        state_dir.join("node.json")
    }

    /// Reads the membership record (`node.json`) in a state directory; `None` if the node is in no cluster.
    pub(crate) fn load(state_dir: &Path) -> Result<Option<Self>, MembershipRecordError> {
        let path = Self::path(state_dir);
        let content = match files::read(&path) {
            Ok(content) => content,
            Err(source) => return Err(MembershipRecordError::Io { path, source }),
        };
        let Some(content) = content else { return Ok(None) };
        let record: Self = match serde_json::from_slice(&content) {
            Ok(record) => record,
            Err(error) => {
                return Err(MembershipRecordError::Damaged { path, reason: error.to_string() });
            }
        };
        if record.format > FORMAT {
            return Err(MembershipRecordError::Newer { path, format: record.format });
        }
        Ok(Some(record))
    }

    /// Writes the membership record (`node.json`), and syncs it to the disk.
    pub(crate) fn save(&self, state_dir: &Path) -> Result<(), MembershipRecordError> {
        let path = Self::path(state_dir);
        let failed = |source| MembershipRecordError::Io { path: path.clone(), source };
        let content = serde_json::to_vec_pretty(self)
            .map_err(|error| failed(std::io::Error::other(error)))?;
        files::private_dir(state_dir).map_err(failed)?;
        files::replace(&path, &content).map_err(failed)
    }

    pub(crate) fn remove(state_dir: &Path) -> Result<(), MembershipRecordError> {
        let path = Self::path(state_dir);
        files::remove(&path).map_err(|source| MembershipRecordError::Io { path, source })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> MembershipRecord {
        let addr = SocketAddr::from(([10, 0, 0, 1], 2377));
        let mut record = MembershipRecord::new(
            ClusterId::from_bytes([1; 16]),
            NodeId::from_bytes([2; 16]),
            AdvertisedAddress { addr, local: None },
            SocketAddr::from(([0, 0, 0, 0], 2377)),
        );
        record.managers = vec![addr];
        record
    }

    #[test]
    fn record_round_trips() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(MembershipRecord::load(dir.path()).unwrap(), None);
        record().save(dir.path()).unwrap();
        assert_eq!(MembershipRecord::load(dir.path()).unwrap(), Some(record()));
        let old = std::fs::read_to_string(dir.path().join("node.json")).unwrap();
        assert!(
            !old.contains("raft-folder") && !old.contains("remnant"),
            "as it always was: {old}"
        );
        let recovered = MembershipRecord { raft_folder: "raft-7".to_owned(), ..record() };
        recovered.save(dir.path()).unwrap();
        assert_eq!(MembershipRecord::load(dir.path()).unwrap(), Some(recovered));
        MembershipRecord::remove(dir.path()).unwrap();
        assert_eq!(MembershipRecord::load(dir.path()).unwrap(), None);
    }

    #[test]
    fn damaged_file_and_newer_format_give_distinct_errors() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("node.json"), "{").unwrap();
        assert!(matches!(
            MembershipRecord::load(dir.path()),
            Err(MembershipRecordError::Damaged { .. })
        ));
        MembershipRecord { format: 9, ..record() }.save(dir.path()).unwrap();
        assert!(matches!(
            MembershipRecord::load(dir.path()),
            Err(MembershipRecordError::Newer { format: 9, .. })
        ));
    }
}
