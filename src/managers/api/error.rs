//! The API's errors in the form that Docker's clients expect: a status and `{"message": …}`, with our `code` beside it.
//!
//! Texts and codes are those of the Docker Engine where it has them (clients compare texts, such as
//! "update out of sequence"); errors that come from swarmkit's gRPC in Docker keep their `rpc
//! error: code = …` prefix.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use swarm_api_types::errors::{ErrorCode, ErrorResponse};
use swarm_app::ErrorKind;
use swarm_app::node_control::NodeControlError;
use swarm_dispatcher::TunnelError;

use crate::logs::source::LogError;

pub(super) use swarm_app::GrpcStatusCode;

/// Returns the gRPC name of a status code, and the HTTP status to which Docker maps it.
const fn name_and_status(code: GrpcStatusCode) -> (&'static str, StatusCode) {
    match code {
        GrpcStatusCode::InvalidArgument | GrpcStatusCode::ContentImmutable => {
            ("InvalidArgument", StatusCode::BAD_REQUEST)
        }
        GrpcStatusCode::FailedPrecondition | GrpcStatusCode::NodeIsManager => {
            ("FailedPrecondition", StatusCode::BAD_REQUEST)
        }
        GrpcStatusCode::PermissionDenied => ("PermissionDenied", StatusCode::FORBIDDEN),
        GrpcStatusCode::AlreadyExists => ("AlreadyExists", StatusCode::CONFLICT),
        GrpcStatusCode::Unimplemented => ("Unimplemented", StatusCode::NOT_IMPLEMENTED),
        GrpcStatusCode::Unavailable => ("Unavailable", StatusCode::SERVICE_UNAVAILABLE),
        GrpcStatusCode::OutOfSequence => ("Unknown", StatusCode::INTERNAL_SERVER_ERROR),
    }
}

/// An API error: the HTTP status and message of a failed request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(super) struct Error {
    pub(super) status: StatusCode,
    pub(super) message: String,
    code: ErrorCode,
}

impl Error {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), code: ErrorCode::of_status(status.as_u16()) }
    }

    /// Creates an error in the format in which Docker reports SwarmKit's gRPC errors.
    pub(super) fn rpc(code: GrpcStatusCode, text: impl std::fmt::Display) -> Self {
        let (name, status) = name_and_status(code);
        let error = Self::new(status, format!("rpc error: code = {name} desc = {text}"));
        let code = match code {
            GrpcStatusCode::AlreadyExists => ErrorCode::AlreadyExists,
            GrpcStatusCode::OutOfSequence => ErrorCode::OutOfSequence,
            GrpcStatusCode::ContentImmutable => ErrorCode::ContentImmutable,
            GrpcStatusCode::NodeIsManager => ErrorCode::NodeIsManager,
            GrpcStatusCode::InvalidArgument
            | GrpcStatusCode::FailedPrecondition
            | GrpcStatusCode::PermissionDenied
            | GrpcStatusCode::Unimplemented
            | GrpcStatusCode::Unavailable => error.code,
        };
        Self { code, ..error }
    }

    pub(super) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(super) fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    pub(super) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    /// Creates the error for an engine that closed the connection before the end of its response.
    pub(super) fn bad_gateway(error: &dyn std::fmt::Display) -> Self {
        Self::new(StatusCode::BAD_GATEWAY, format!("the Docker Engine hung up: {error}"))
    }

    pub(super) fn not_found(kind: &str, name: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, format!("{kind} {name} not found"))
    }

    pub(super) fn no_route() -> Self {
        Self { code: ErrorCode::UnknownRoute, ..Self::new(StatusCode::NOT_FOUND, "page not found") }
    }

    pub(super) fn no_leader() -> Self {
        swarm_app::Error::no_leader().into()
    }

    pub(super) fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        tracing::debug!(status = self.status.as_u16(), message = %self.message, "request failed");
        let body = ErrorResponse { message: self.message, code: Some(self.code) };
        let body = format!("{}\n", serde_json::json!(body));
        (self.status, [(http::header::CONTENT_TYPE, "application/json")], body).into_response()
    }
}

impl From<swarm_app::Error> for Error {
    fn from(error: swarm_app::Error) -> Self {
        let status = match error.kind {
            ErrorKind::Control(code) => return Self::rpc(code, error.message),
            ErrorKind::Invalid => StatusCode::BAD_REQUEST,
            ErrorKind::Unauthorised => StatusCode::UNAUTHORIZED,
            ErrorKind::Forbidden => StatusCode::FORBIDDEN,
            ErrorKind::NotFound => StatusCode::NOT_FOUND,
            ErrorKind::Conflict => StatusCode::CONFLICT,
            ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            ErrorKind::Unsupported => StatusCode::NOT_IMPLEMENTED,
            ErrorKind::Timeout => StatusCode::GATEWAY_TIMEOUT,
            ErrorKind::NoSpace => StatusCode::INSUFFICIENT_STORAGE,
            ErrorKind::ConnectionLost => StatusCode::BAD_GATEWAY,
            ErrorKind::Engine(code) => {
                StatusCode::from_u16(code).unwrap_or(StatusCode::BAD_GATEWAY)
            }
            ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.message)
    }
}

impl From<NodeControlError> for Error {
    fn from(error: NodeControlError) -> Self {
        swarm_app::Error::from(error).into()
    }
}

impl From<TunnelError> for Error {
    fn from(error: TunnelError) -> Self {
        swarm_app::Error::from(error).into()
    }
}

impl From<LogError> for Error {
    fn from(error: LogError) -> Self {
        Self::unavailable(error.0)
    }
}
