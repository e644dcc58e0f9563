//! The fallback for managers of version 0.8 and for Docker Swarm, which send only a text where later managers have a field.
//!
//! These texts are fixed, since those programs are released.

use swarm_api_types::errors::ErrorCode;

pub(crate) fn error_code(status: u16, message: &str) -> ErrorCode {
    let known = [
        ("update out of sequence", ErrorCode::OutOfSequence),
        ("only updates to Labels are allowed", ErrorCode::ContentImmutable),
        ("must be demoted to worker before removal", ErrorCode::NodeIsManager),
    ];
    if message == "page not found" {
        return ErrorCode::UnknownRoute;
    }
    let found = known.into_iter().find(|(text, _)| message.contains(text));
    found.map_or_else(|| ErrorCode::of_status(status), |(_, code)| code)
}

/// Returns the countdown to the next attempt with which the error of a task begins.
pub(crate) fn countdown(error: &str) -> Option<&str> {
    error.split(": ").next().filter(|it| it.starts_with("next try in "))
}
