//! The identity of nodes: certificates, join tokens, TLS, and the roles that may call each RPC.
//!
//! The certificate defines a node: common name = node id, organizational unit = role, organization
//! = cluster id, signed by the cluster's own root. This crate opens no connection; `transport`
//! does.

mod any_certificate;
pub mod authority;
mod certificate;
mod clients;
mod credentials;
mod permit;
mod tls;
pub mod token;

#[cfg(test)]
mod rotation_tests;
#[cfg(test)]
mod tests;

pub use certificate::{Certificate, NodeKey, node_id_of, site_request, trust_digest};
pub use clients::{ClientCertificate, client_root, issue_client_certificate, remote_api_tls};
pub use credentials::{
    CertificateDir, Credentials, PrivateKeyEncryptionState, bootstrap_cluster,
    issue_manager_credentials,
};
pub use permit::{PERMITTED, RpcCallerRequirement, permitted};
pub use tls::{
    BootstrapClientTlsConfig, ClientTls, Identity, MANAGER_NAME, ServerTls, TlsIdentityHandle,
    explain_handshake_error, manager_name, pinned, unverified,
};
pub use token::{JoinTokenParts, TokenError};

use std::fmt;

use swarm_domain::node::Role;
use swarm_domain::node::advice::REPLACE_NODE;
use swarm_domain::{ClusterId, NodeId, Timestamp};

/// The cluster, node ID and role that a node certificate identifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeIdentity {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub role: Role,
}

impl fmt::Display for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} of cluster {}", self.role.as_str(), self.node, self.cluster)
    }
}

/// Returns the name of a node role as written in certificates, which is the same as in Docker Swarm.
pub const fn role_name(role: Role) -> &'static str {
    match role {
        Role::Worker => "swarm-worker",
        Role::Manager => MANAGER_NAME,
    }
}

/// An error with a node's certificate, private key or root CA certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// A certificate that cannot be read or does not name a node.
    #[error("the certificate is not a swarm node certificate: {0}")]
    Certificate(String),
    /// A certificate request that cannot be read or was not signed with its own key.
    #[error("the certificate request is not valid: {0}")]
    Request(String),
    /// The cluster's root certificate or key is damaged.
    #[error("the cluster's certificate authority is not usable: {0}")]
    Authority(String),
    /// A private key that cannot be read or generated.
    #[error("the node's private key is not usable: {0}")]
    Key(String),
    /// Certificate, key and root do not fit together.
    #[error("certificate, key and root certificate do not belong together: {0}")]
    Mismatch(String),
    #[error(
        "the certificate of this node expired at {}, and the clock of this machine says {}: is \
         that right? Compare `date` with another machine's; once a wrong clock is corrected, the \
         node recovers by itself. If the clock is right, this node was offline or could not \
         reach a manager for too long. It requests a new certificate from the managers (this one \
         is valid from {}); if they refuse (`certificate not renewed` in the daemon's log), {REPLACE_NODE}",
        until.brief(), now.brief(), from.brief()
    )]
    Expired { from: Timestamp, until: Timestamp, now: Timestamp },
    /// The certificate is not valid yet, by the clock of this machine.
    #[error(
        "the certificate of this node is not valid before {}, and the clock of this machine \
         says {}: is that right? Compare `date` with another machine's; once a wrong clock is \
         corrected, the node recovers by itself. If the clock is right, the certificate (valid \
         until {}) was signed by a clock that ran ahead: {REPLACE_NODE}",
        from.brief(), now.brief(), until.brief()
    )]
    NotYetValid { from: Timestamp, until: Timestamp, now: Timestamp },
    /// A new certificate is unusable because the clocks of the manager and of this machine differ.
    #[error(
        "a certificate that the manager signs now is valid from {} to {}, which is of no use to \
         this node, whose clock says {}: compare `date` on the two machines and set the clock \
         that is wrong",
        from.brief(), until.brief(), now.brief()
    )]
    ClockSkew { from: Timestamp, until: Timestamp, now: Timestamp },
    #[error("the node's certificate in {path} cannot be {action}: {reason}")]
    Files {
        path: String,
        /// The failed file operation, as the word for the error message: `read` or `written`.
        action: &'static str,
        reason: String,
    },
}
