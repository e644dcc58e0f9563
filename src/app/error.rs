//! Why a use case gives no result. `api` turns this into the answers that Docker's clients expect.

use super::node_control::ControlError;
use crate::dispatcher::LineError;
use crate::raft::{ProposeError, ReadError};
use crate::state::Rejection;

/// The text for a cluster without a leader, which is Docker's.
const NO_LEADER: &str = "The swarm does not have a leader. It's possible that too few managers are online. Make sure more than half of the managers are online.";

/// The codes that the control API of Docker's swarm mode gives its errors. Clients see them in the texts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    InvalidArgument,
    FailedPrecondition,
    PermissionDenied,
    AlreadyExists,
    Unimplemented,
    Unavailable,
    /// Another client has changed the object since it was read. gRPC calls this `Unknown`.
    Overtaken,
}

/// The kinds of errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The request is wrong in itself.
    Invalid,
    /// The key does not open anything.
    Unauthorised,
    /// The caller may not do this.
    Forbidden,
    /// There is no such object.
    Missing,
    /// The request does not fit what there is.
    Conflict,
    /// This node cannot do it now.
    Unavailable,
    /// This release cannot do it.
    Unsupported,
    /// No answer came in time: it is not known whether the change was made.
    Timeout,
    /// The disks of the managers are full.
    NoSpace,
    /// The connection to another node has broken off.
    Broken,
    /// An engine refuses or fails, with a code that its clients know.
    Engine(u16),
    /// An error of this program.
    Internal,
    /// An error of the cluster's control, by its code.
    Control(Code),
}

/// A request without a result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Error {
    pub(crate) fault: Fault,
    /// The text for the user.
    pub(crate) message: String,
}

impl Error {
    pub(crate) fn new(fault: Fault, message: impl Into<String>) -> Self {
        Self { fault, message: message.into() }
    }

    /// An error of the cluster's control.
    pub(crate) fn control(code: Code, text: impl std::fmt::Display) -> Self {
        Self::new(Fault::Control(code), text.to_string())
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(Fault::Invalid, message)
    }

    pub(crate) fn forbidden(message: impl Into<String>) -> Self {
        Self::new(Fault::Forbidden, message)
    }

    pub(crate) fn missing(message: impl Into<String>) -> Self {
        Self::new(Fault::Missing, message)
    }

    pub(crate) fn not_found(kind: &str, name: &str) -> Self {
        Self::missing(format!("{kind} {name} not found"))
    }

    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::new(Fault::Conflict, message)
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(Fault::Unavailable, message)
    }

    pub(crate) fn no_leader() -> Self {
        Self::control(Code::Unavailable, NO_LEADER)
    }

    pub(crate) fn no_dispatcher() -> Self {
        Self::unavailable("this manager is starting: try again in a moment")
    }

    /// Whether another client has changed or created the object since it was read.
    pub(super) fn is_overtaken(&self) -> bool {
        matches!(
            self.fault,
            Fault::Conflict | Fault::Control(Code::AlreadyExists | Code::Overtaken)
        )
    }
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Self {
        match &rejection {
            Rejection::NameInUse { kind: "service", .. } | Rejection::Exists { .. } => {
                Self::control(Code::AlreadyExists, rejection)
            }
            Rejection::NameInUse { kind, name } => {
                Self::control(Code::AlreadyExists, format!("{kind} {name} already exists"))
            }
            Rejection::Stale { .. } => Self::control(Code::Overtaken, rejection),
            Rejection::NotFound { kind, id } => Self::not_found(kind, id),
            Rejection::Referenced { .. } => Self::control(Code::InvalidArgument, rejection),
            Rejection::TooManyManagers { .. } | Rejection::Broken { .. } => {
                Self::control(Code::FailedPrecondition, rejection)
            }
        }
    }
}

impl From<ProposeError> for Error {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Rejected(rejection) => rejection.into(),
            ProposeError::NoLeader | ProposeError::NotLeader => Self::no_leader(),
            ProposeError::Unknown => Self::new(Fault::Timeout, error.to_string()),
            ProposeError::NoSpace(_) => Self::new(Fault::NoSpace, error.to_string()),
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

impl From<LineError> for Error {
    fn from(error: LineError) -> Self {
        let fault = match &error {
            LineError::Away(_) => Fault::Unavailable,
            LineError::Refused(_) => Fault::Conflict,
            LineError::Broken(_) => Fault::Broken,
        };
        Self::new(fault, error.to_string())
    }
}

impl From<ControlError> for Error {
    fn from(error: ControlError) -> Self {
        let fault = match &error {
            ControlError::AlreadyInSwarm
            | ControlError::NotInSwarm
            | ControlError::JoinTimeout
            | ControlError::LastManager
            | ControlError::QuorumLoss { .. }
            | ControlError::ManagerLeave
            | ControlError::Locked
            | ControlError::Unavailable(_) => Fault::Unavailable,
            ControlError::InvalidToken | ControlError::Internal(_) => Fault::Internal,
            ControlError::NotLocked => Fault::Conflict,
            ControlError::InvalidKey => Fault::Unauthorised,
            ControlError::Invalid(_) => Fault::Invalid,
            ControlError::Refused(_) => Fault::Forbidden,
            ControlError::Unsupported(_) => Fault::Unsupported,
        };
        Self::new(fault, error.to_string())
    }
}
