//! A command in a running container whose input and output are streams.
//!
//! Both streams end with an item of their own, so that a dropped channel is never taken for their end.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;

/// A command to run.
#[derive(Debug)]
pub struct StreamedCommand {
    /// The program and its arguments.
    pub words: Vec<String>,
    /// Its standard input. If the channel closes before [`CommandInput::End`], the command is killed.
    pub input: Option<mpsc::Receiver<CommandInput>>,
    /// When the command is killed.
    pub timeout: CommandTimeout,
}

/// When a command is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandTimeout {
    /// After it has run for this time.
    Total(Duration),
    /// After it has written nothing for this time.
    Idle(Duration),
}

/// An item of a command's standard input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandInput {
    /// The next bytes.
    Data(Bytes),
    /// The input is complete.
    End,
}

/// What a command does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandEvent {
    /// It has written to standard output.
    Stdout(Bytes),
    /// It has written to standard error.
    Stderr(Bytes),
    /// The last event: it has exited with status 0, or why not.
    Ended(Result<(), String>),
}
