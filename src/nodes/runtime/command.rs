//! A command in a running container whose input and output are streams.
//!
//! Both streams end with an explicit item, so that a dropped channel is never mistaken for their end.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;

/// A command to run in a container, with streamed input and output.
#[derive(Debug)]
pub struct StreamedCommand {
    /// The program and its arguments.
    pub argv: Vec<String>,
    /// The command's standard input. If the channel closes before [`CommandInput::End`], the command is killed.
    pub input: Option<mpsc::Receiver<CommandInput>>,
    pub timeout: CommandTimeout,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandTimeout {
    /// The command is killed after it has run for this time.
    Total(Duration),
    /// The command is killed after it has written nothing for this time.
    Idle(Duration),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandInput {
    /// The next chunk of the command's standard input.
    Data(Bytes),
    /// The command's standard input is complete (end of file).
    End,
}

/// The output or the exit of a running command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandEvent {
    /// The command has written to standard output.
    Stdout(Bytes),
    /// The command has written to standard error.
    Stderr(Bytes),
    /// The last event: the command has exited with status 0, or has failed for the given reason.
    Ended(Result<(), String>),
}
