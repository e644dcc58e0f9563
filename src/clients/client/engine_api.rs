//! The methods of [`Client`](super::Client) for the routes of the Docker Engine API, and for the routes below `/api`.
//!
//! A method whose name ends in `_raw` returns the JSON text, for output that must show every field.

pub mod containers;
pub mod logs;
mod networks;
mod nodes;
pub mod objects;
pub mod secrets_and_configs;
pub mod services;
mod swarm;
mod system;
mod tasks;
