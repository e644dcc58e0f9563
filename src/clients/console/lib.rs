//! What every command of the command line runs with: its connection to the daemon, its output, and the user's terminal.
//!
//! All output passes through [`command_context::OutputStreams`]. What differs between operating systems is below [`os`].

pub mod advice;
pub mod command_context;
pub mod os;
pub mod transfer_progress;
pub mod unlock_key;
