//! The error type of the public client.

use swarm_values::UsageError;

use super::address::InvalidAddress;
use super::connection::ConnectError;
use super::{ApiError, RequestTimeout};

/// An error from a [`Client`](super::Client) request. Its message says what went wrong and what to do next.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The daemon is unreachable, or the user has no permission to connect to it.
    #[error("{0}")]
    Unreachable(String),
    /// The daemon rejected the request.
    #[error("{message}")]
    Refused {
        /// The HTTP status of the response: 404 if an object does not exist, 409 if it was changed concurrently.
        status: u16,
        /// The daemon's error message.
        message: String,
    },
    /// The request timed out. The daemon may still execute it.
    #[error("{0}")]
    Late(String),
    /// The request was not sent, because a file, an address or a value is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The request was sent, but the operation failed, such as a service that does not converge.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// Whether the daemon reported that the object does not exist.
    #[must_use]
    pub const fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. })
    }

    /// Wraps an error in the caller's input as [`Error::Invalid`].
    pub fn invalid(error: &anyhow::Error) -> Self {
        Self::Invalid(format!("{error:#}"))
    }
}

impl From<anyhow::Error> for Error {
    fn from(error: anyhow::Error) -> Self {
        if let Some(refusal) = error.downcast_ref::<ApiError>() {
            return Self::Refused { status: refusal.status, message: refusal.message.clone() };
        }
        let text = format!("{error:#}");
        if error.is::<ConnectError>() {
            Self::Unreachable(text)
        } else if error.is::<RequestTimeout>() {
            Self::Late(text)
        } else if error.is::<UsageError>() || error.is::<InvalidAddress>() {
            Self::Invalid(text)
        } else {
            Self::Failed(text)
        }
    }
}

#[cfg(test)]
mod tests {
    use anyhow::Context as _;

    use super::*;

    #[test]
    fn error_kind_is_preserved_under_added_context() {
        let code = swarm_api_types::errors::ErrorCode::NotFound;
        let refusal = ApiError { status: 404, message: "service web not found".to_owned(), code };
        let error = Error::from(Err::<(), _>(refusal).context("updating service web").unwrap_err());
        assert!(error.is_not_found());
        assert_eq!(error.to_string(), "service web not found");
        let late = RequestTimeout { path: "/services".to_owned(), seconds: 60 };
        assert!(matches!(Error::from(anyhow::Error::from(late)), Error::Late(_)));
        let wrong = "far".parse::<super::super::address::Address>().unwrap_err();
        assert!(matches!(Error::from(anyhow::Error::from(wrong)), Error::Invalid(_)));
        assert_eq!(Error::from(anyhow::anyhow!("x")), Error::Failed("x".to_owned()));
    }
}
