//! The C library `libcontainerv`, which exposes `client` through a C ABI.
//!
//! ```text
//! the caller's thread ── call: catches panics ─▶ runtime: one thread for all requests ─▶ client
//! watch ◀─ a thread for each watched application ◀─ monitor
//! ```
//!
//! Calls block until their result is ready, and may come from any thread. Every object that a function returns stays in
//! `allocations`, keyed by its address, until the caller frees it. `scripts/fix.sh` generates the header from the
//! types and functions here.
#![cfg(unix)]
#![warn(missing_docs, reason = "the comments are those of `containerv.h`")]
#![expect(unsafe_code, reason = "C callers pass raw pointers, which the compiler cannot check")]
#![expect(unreachable_pub, reason = "the linker and cbindgen see what is public")]
#![expect(non_camel_case_types, reason = "the names that C programs use")]

mod allocations;
mod application;
mod changes;
mod convert;
mod endpoints;
mod health;
mod monitor;
mod runtime;
mod types;
