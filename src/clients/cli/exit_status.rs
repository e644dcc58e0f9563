//! Prints the outcome of a command, and decides the exit status of the program.

use std::io;

use super::command_context::OutputStreams;
use super::container::RemoteExitStatus;
use super::monitoring::status;
use super::parsing::usage_error::is_usage_error;
use super::stack;

/// Returns the exit status for the outcome of a client command, after printing its error if it has not done so itself.
pub(super) fn of_command(outcome: anyhow::Result<()>, out: OutputStreams) -> u8 {
    match outcome {
        Ok(()) => 0,
        Err(error) if is_closed_pipe(&error) => 0,
        Err(error) if error.is::<status::UnhealthyClusterError>() => 1,
        Err(error) if error.is::<stack::PlanHasChangesError>() => 3,
        Err(error) => error
            .downcast_ref()
            .map_or_else(|| print_error(&error, out), |RemoteExitStatus(it)| *it),
    }
}

/// Prints a command's output text, or its error if the command failed, and returns the exit code of the program.
pub fn report(outcome: anyhow::Result<String>) -> u8 {
    match outcome.and_then(|text| Ok(OutputStreams::system().line(text)?)) {
        Ok(()) => 0,
        Err(error) if is_closed_pipe(&error) => 0,
        Err(error) => report_error(&error),
    }
}

/// Prints an error that ends the program, and returns the exit code.
pub fn report_error(error: &anyhow::Error) -> u8 {
    print_error(error, OutputStreams::system())
}

fn print_error(error: &anyhow::Error, mut out: OutputStreams) -> u8 {
    // Standard error may be closed, too; then the error cannot be shown.
    drop(out.note(error_message(error)));
    if is_usage_error(error) { 2 } else { 1 }
}

/// Formats an error for the user: the daemon's errors as Docker prints them, others with the prefix `error:`.
pub(super) fn error_message(error: &anyhow::Error) -> String {
    let text = format!("{error:#}");
    if text.starts_with("Error") { text } else { format!("error: {text}") }
}

/// Whether an error means that the reader of standard output has closed the pipe, which is not a failure. Only the
/// outermost error of the chain counts, as [`OutputStreams`] returns it. A broken pipe deeper in the chain comes from a
/// network connection and is a failure.
pub(super) fn is_closed_pipe(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}
