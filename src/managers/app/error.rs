//! The error type of all use cases. `api` converts it to the responses that Docker clients expect.

use swarm_dispatcher::TunnelError;
use swarm_raft::{ProposeError, ReadError};
use swarm_state::Rejection;

use super::node_control::NodeControlError;

/// Docker's error message for a cluster without a leader.
const NO_LEADER: &str = "The swarm does not have a leader. It's possible that too few managers are online. Make sure more than half of the managers are online.";

/// The gRPC status codes of SwarmKit's control API. Docker clients see these codes in error messages. The cases that our
/// own clients tell apart have their own variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrpcStatusCode {
    InvalidArgument,
    FailedPrecondition,
    PermissionDenied,
    AlreadyExists,
    Unimplemented,
    Unavailable,
    /// The update conflicts because another client has changed the object since it was read. Clients see this error with
    /// the gRPC status code `Unknown`.
    OutOfSequence,
    /// An `InvalidArgument`: the update of a secret or config has other content.
    ContentImmutable,
    /// A `FailedPrecondition`: the node to remove is a manager.
    NodeIsManager,
}

/// The category of an [`Error`], which determines the HTTP status code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request is malformed or invalid.
    Invalid,
    /// The credential or unlock key is not valid.
    Unauthorised,
    /// The caller lacks the required permission.
    Forbidden,
    /// There is no such object.
    NotFound,
    /// The request conflicts with the current state.
    Conflict,
    /// This node cannot handle the request at the moment.
    Unavailable,
    /// This release does not support the request.
    Unsupported,
    /// The request timed out: it is not known whether the change was made.
    Timeout,
    /// The disks of the managers are full.
    NoSpace,
    ConnectionLost,
    /// A Docker Engine rejected or failed the request with the given HTTP status code.
    Engine(u16),
    Internal,
    /// An error of the cluster's control API, with its gRPC status code.
    Control(GrpcStatusCode),
}

/// An error of the application layer: a category and a message for the user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
}

impl Error {
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    pub(crate) fn control(code: GrpcStatusCode, text: impl std::fmt::Display) -> Self {
        Self::new(ErrorKind::Control(code), text.to_string())
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    pub(crate) fn forbidden(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Forbidden, message)
    }

    pub(crate) fn missing(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::NotFound, message)
    }

    pub fn not_found(kind: &str, name: &str) -> Self {
        Self::missing(format!("{kind} {name} not found"))
    }

    pub fn conflict(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Conflict, message)
    }

    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unavailable, message)
    }

    pub fn no_leader() -> Self {
        Self::control(GrpcStatusCode::Unavailable, NO_LEADER)
    }

    pub fn no_dispatcher() -> Self {
        Self::unavailable("this manager is starting: try again in a moment")
    }

    /// Whether this error is a write conflict: another client has changed or created the object since it was read.
    pub(super) fn is_write_conflict(&self) -> bool {
        matches!(
            self.kind,
            ErrorKind::Conflict
                | ErrorKind::Control(GrpcStatusCode::AlreadyExists | GrpcStatusCode::OutOfSequence)
        )
    }
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Self {
        match &rejection {
            Rejection::NameInUse { kind: "service", .. } | Rejection::Exists { .. } => {
                Self::control(GrpcStatusCode::AlreadyExists, rejection)
            }
            Rejection::NameInUse { kind, name } => Self::control(
                GrpcStatusCode::AlreadyExists,
                format!("{kind} {name} already exists"),
            ),
            Rejection::Stale { .. } => Self::control(GrpcStatusCode::OutOfSequence, rejection),
            Rejection::NotFound { kind, id } => Self::not_found(kind, id),
            Rejection::Referenced { .. } => {
                Self::control(GrpcStatusCode::InvalidArgument, rejection)
            }
            Rejection::TooManyManagers { .. } | Rejection::Broken { .. } => {
                Self::control(GrpcStatusCode::FailedPrecondition, rejection)
            }
        }
    }
}

impl From<ProposeError> for Error {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Rejected(rejection) => rejection.into(),
            ProposeError::NoLeader | ProposeError::NotLeader => Self::no_leader(),
            ProposeError::Unknown => Self::new(ErrorKind::Timeout, error.to_string()),
            ProposeError::NoSpace(_) => Self::new(ErrorKind::NoSpace, error.to_string()),
            ProposeError::Unavailable(_) => Self::unavailable(error.to_string()),
        }
    }
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NoLeader | ReadError::Timeout => Self::no_leader(),
        }
    }
}

impl From<TunnelError> for Error {
    fn from(error: TunnelError) -> Self {
        let kind = match &error {
            TunnelError::Unavailable(_) => ErrorKind::Unavailable,
            TunnelError::Refused(_) => ErrorKind::Conflict,
            TunnelError::Broken(_) => ErrorKind::ConnectionLost,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<NodeControlError> for Error {
    fn from(error: NodeControlError) -> Self {
        let kind = match &error {
            NodeControlError::AlreadyInSwarm
            | NodeControlError::NotInSwarm
            | NodeControlError::JoinTimeout
            | NodeControlError::LastManager
            | NodeControlError::QuorumLoss { .. }
            | NodeControlError::ManagerLeave
            | NodeControlError::Locked
            | NodeControlError::Unavailable(_) => ErrorKind::Unavailable,
            NodeControlError::InvalidToken | NodeControlError::Internal(_) => ErrorKind::Internal,
            NodeControlError::NotLocked => ErrorKind::Conflict,
            NodeControlError::InvalidKey | NodeControlError::MalformedKey(_) => {
                ErrorKind::Unauthorised
            }
            NodeControlError::Invalid(_) => ErrorKind::Invalid,
            NodeControlError::Refused(_) => ErrorKind::Forbidden,
            NodeControlError::Unsupported(_) => ErrorKind::Unsupported,
        };
        Self::new(kind, error.to_string())
    }
}
