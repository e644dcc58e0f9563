//! Integration tests, one binary: generated code, storage, API, certificates.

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
