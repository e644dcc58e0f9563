//! The decoding of requests and the encoding of responses.

pub(crate) mod extract;
pub(crate) mod filter;
pub(crate) mod json_response;
pub(crate) mod member_names;
pub(crate) mod raw_stream;
pub(crate) mod relay;
pub(crate) mod resumable_stream;
pub(crate) mod schemas;
pub(crate) mod stream_body;
pub(crate) mod version;
pub(crate) mod websocket;
