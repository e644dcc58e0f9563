//! The body of an error response, and the codes by which programs tell errors apart. Messages are for people.

use serde::{Deserialize, Serialize};

/// The body of an error response. Docker's clients read only the message.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ErrorResponse {
    pub message: String,
    /// Absent if an engine or a manager of version 0.8 has responded.
    #[serde(default)]
    pub code: Option<ErrorCode>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorCode {
    Invalid,
    /// The request would change more of a secret or config than its labels.
    ContentImmutable,
    /// The node cannot be removed, because it is a manager, or its demotion has not finished.
    NodeIsManager,
    Unauthenticated,
    Forbidden,
    /// There is no such object.
    NotFound,
    /// The daemon has no such method and path.
    UnknownRoute,
    AlreadyExists,
    /// The request conflicts with the present state.
    Conflict,
    /// The object has changed since the version that the request names.
    OutOfSequence,
    TooManyRequests,
    Unsupported,
    /// The node cannot handle the request at the moment.
    Unavailable,
    /// It is not known whether the change was made.
    Timeout,
    NoSpace,
    /// The connection to another node or to an engine was lost.
    ConnectionLost,
    Internal,
    /// A code of a later release.
    #[serde(other)]
    Unknown,
}

impl ErrorCode {
    /// Returns the code of an error about which no more is known than its HTTP status.
    pub const fn of_status(status: u16) -> Self {
        match status {
            401 => Self::Unauthenticated,
            403 => Self::Forbidden,
            404 => Self::NotFound,
            409 => Self::Conflict,
            429 => Self::TooManyRequests,
            501 => Self::Unsupported,
            502 => Self::ConnectionLost,
            503 => Self::Unavailable,
            504 => Self::Timeout,
            507 => Self::NoSpace,
            _ if status < 500 => Self::Invalid,
            _ => Self::Internal,
        }
    }
}
