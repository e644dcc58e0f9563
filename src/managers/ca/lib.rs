//! The CA: issues and renews node certificates, records the membership of managers, and authorizes callers against the
//! state.
//!
//! Every manager can do all of this: the root's key is in the replicated state, and changes go
//! through the store to the leader. The role in a certificate comes from the join token or the node
//! object; there is no further policy.

mod directory;
mod expired;
mod issue;
mod limiter;
mod members;

#[cfg(test)]
mod tests;

pub use directory::StateBackedNodeDirectory;
pub use issue::CertificateIssuer;
pub use members::MembershipService;

use std::time::Duration;

use swarm_raft::{ProposeError, ReadError};
use swarm_state::Rejection;
use tonic::Status;

const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for committing one change of the cluster state through Raft.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

fn read_error_status(error: &ReadError) -> Status {
    Status::unavailable(error.to_string())
}

fn propose_error_status(error: &ProposeError) -> Status {
    match error {
        ProposeError::Rejected(Rejection::Stale { .. }) => Status::aborted(error.to_string()),
        ProposeError::Rejected(Rejection::NotFound { .. }) => Status::not_found(error.to_string()),
        ProposeError::Rejected(_) => Status::failed_precondition(error.to_string()),
        ProposeError::NoLeader
        | ProposeError::Unknown
        | ProposeError::NotLeader
        | ProposeError::NoSpace(_)
        | ProposeError::Unavailable(_) => Status::unavailable(error.to_string()),
    }
}
