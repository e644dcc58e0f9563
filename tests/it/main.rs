//! Integration tests, one binary: generated code, storage, API, certificates.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod agent;
mod ci;
mod describe;
mod dns;
mod engine;
mod header;
mod library;
mod overlay;
mod proto;
mod raft;
mod released_client;
#[path = "../support/skip.rs"]
mod skip;
mod upgrade;
mod wire;
