//! The roles that may call each RPC: one table, checked before any handler runs. An RPC that the
//! table lacks is refused; a test compares the table with the descriptors of `proto/`.

use swarm_domain::node::Role;

/// The kind of caller that is authorized to call an RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RpcCallerRequirement {
    /// Any client, even without a certificate. The handler must not trust its input.
    Anyone,
    /// Any node of the cluster may call the RPC.
    Member,
    /// Only a manager may call the RPC: both the caller's certificate and the cluster state must show the manager role.
    Manager,
    /// A caller with a manager's certificate, even if the local cluster state does not list the caller as a manager yet.
    /// Raft RPCs need this, because they are what brings the local state up to date. The leader, which has the latest
    /// state, may still refuse the caller.
    Peer,
}

impl RpcCallerRequirement {
    /// The lowest role that a caller's certificate must have; `None` if no certificate is needed.
    pub const fn role(self) -> Option<Role> {
        match self {
            Self::Anyone => None,
            Self::Member => Some(Role::Worker),
            Self::Manager | Self::Peer => Some(Role::Manager),
        }
    }
}

/// All RPCs by path, each with its accepted callers.
pub const PERMITTED: &[(&str, RpcCallerRequirement)] = &[
    ("/swarm.node.v1.CertificateAuthority/RootCertificate", RpcCallerRequirement::Anyone),
    ("/swarm.node.v1.CertificateAuthority/Issue", RpcCallerRequirement::Anyone),
    ("/swarm.node.v1.Dispatcher/Session", RpcCallerRequirement::Member),
    ("/swarm.node.v1.Attachments/Attach", RpcCallerRequirement::Member),
    ("/swarm.node.v1.Attachments/Detach", RpcCallerRequirement::Member),
    ("/swarm.node.v1.Logs/Publish", RpcCallerRequirement::Member),
    ("/swarm.node.v1.Logs/Subscribe", RpcCallerRequirement::Manager),
    ("/swarm.node.v1.Lines/Answer", RpcCallerRequirement::Member),
    ("/swarm.node.v1.Lines/Reach", RpcCallerRequirement::Manager),
    ("/swarm.node.v1.Lines/Ask", RpcCallerRequirement::Member),
    ("/swarm.node.v1.Lines/FetchImage", RpcCallerRequirement::Member),
    ("/swarm.manager.v1.Raft/Vote", RpcCallerRequirement::Peer),
    ("/swarm.manager.v1.Raft/Append", RpcCallerRequirement::Peer),
    ("/swarm.manager.v1.Raft/Snapshot", RpcCallerRequirement::Peer),
    ("/swarm.manager.v1.Raft/TransferLeader", RpcCallerRequirement::Peer),
    ("/swarm.manager.v1.Raft/Heartbeats", RpcCallerRequirement::Peer),
    ("/swarm.manager.v1.Proposals/Propose", RpcCallerRequirement::Manager),
    ("/swarm.manager.v1.Proposals/ReadIndex", RpcCallerRequirement::Manager),
    ("/swarm.manager.v1.Leases/Renew", RpcCallerRequirement::Manager),
    ("/swarm.manager.v1.Leases/Keep", RpcCallerRequirement::Manager),
    ("/swarm.manager.v1.Membership/Join", RpcCallerRequirement::Manager),
    ("/swarm.manager.v1.Membership/Leave", RpcCallerRequirement::Manager),
    ("/swarm.manager.v1.Usage/Collect", RpcCallerRequirement::Manager),
    ("/swarm.manager.v1.Audit/Read", RpcCallerRequirement::Manager),
    ("/swarm.manager.v1.Audit/Check", RpcCallerRequirement::Manager),
    ("/swarm.manager.v1.VolumeOperations/List", RpcCallerRequirement::Manager),
];

/// The callers that the RPC with a path accepts; `None` if no such RPC exists.
pub fn permitted(path: &str) -> Option<RpcCallerRequirement> {
    PERMITTED.iter().find(|(known, _)| *known == path).map(|(_, requirement)| *requirement)
}
