//! The settings that a node's components use. `daemon` reads and validates them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use swarm_agent::NodeAdmissionPolicyEnforcer;
use swarm_domain::SpecPolicy;
use swarm_domain::cluster_volume::csi::CsiSockets;
use swarm_domain::network::rule::ProtectedDestinations;
use swarm_runtime::spec::csi_directory;

/// The TCP port between nodes (IANA: "docker swarm").
pub const NODE_PORT: u16 = 2377;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSchedule {
    /// The interval between two backups.
    pub every: Duration,
    pub directory: PathBuf,
    pub passphrase_file: PathBuf,
    /// How many backups are kept.
    pub keep: usize,
}

#[derive(Clone, Debug)]
pub struct NodeSettings {
    /// The directory of the node's identity, Raft log and assignment journal.
    pub state_dir: PathBuf,
    /// The directory of sockets and of running tasks' files.
    pub run_dir: PathBuf,
    pub socket: PathBuf,
    pub engine: PathBuf,
    pub dns_port: u16,
    /// The name servers for names outside the cluster; those of the host's resolv.conf if absent.
    pub upstream_dns: Option<Vec<SocketAddr>>,
    /// The destinations that tasks can reach only if a network policy rule allows them explicitly.
    pub guarded: ProtectedDestinations,
    /// The port of the remote API; 0 if it is disabled.
    pub api_port: u16,
    /// The privileged options that this node permits services to use.
    pub policy: SpecPolicy,
    /// The delay before this node, as the leader, upgrades the cluster to a newer version of the replicated data format.
    /// The delay starts once all managers support that version.
    pub format_hold: Duration,
    /// The schedule of the backups that this node writes while it is a manager.
    pub backup: Option<BackupSchedule>,
    /// The sockets of the CSI plugins on this node, by the plugins' names.
    pub csi_plugins: BTreeMap<String, CsiSockets>,
}

impl NodeSettings {
    /// Returns the validator for this node's policy, which also refuses mounts of the daemon's own directories.
    pub(super) fn guard(&self) -> NodeAdmissionPolicyEnforcer {
        let private = [self.state_dir.clone(), self.run_dir.clone(), csi_directory(&self.run_dir)];
        NodeAdmissionPolicyEnforcer::new(self.policy.clone(), &private, &self.socket)
            .with_engine(self.engine.clone())
    }
}
