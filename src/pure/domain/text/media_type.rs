//! The content types of Docker's streams, which the API sends and the client reads.

/// An unframed byte stream.
pub const RAW_STREAM: &str = "application/vnd.docker.raw-stream";
/// A stream of frames: `[stream, 0, 0, 0][length, big-endian][payload]`.
pub const MULTIPLEXED_STREAM: &str = "application/vnd.docker.multiplexed-stream";
