//! The headers with which the daemon and the relay process (`crate::relay`) work together. They may be of different releases.

use http::HeaderName;

/// In a request: the relay can send it to the engine itself. In a response: it must do so. The value is then a JSON array
/// of the engine's socket and the request's new path and query.
pub(crate) const ENGINE_REDIRECT: HeaderName = HeaderName::from_static("swarm-engine-redirect");
/// In a response: the daemon is stopping and has not looked at the request, so the relay may send it again.
pub(crate) const NOT_HANDLED: HeaderName = HeaderName::from_static("swarm-not-handled");
/// In a request: the relay accepts a resumable stream, and has read it up to these positions. In a response: the body is such a
/// stream, and starts at these positions.
pub(crate) const STREAM_POSITIONS: HeaderName = HeaderName::from_static("swarm-stream-positions");
