//! Runs a command in the process and on the clock of a test.

use std::fs::File;
use std::io;
use std::path::Path;

use crate::{OutputStreams, ParsedCommand, exit_status};

/// Runs a command as [`crate::run`] does, with all its output in a file. `socket` takes the place of the default daemon.
pub async fn run(command: ParsedCommand, socket: &Path, output: &File) -> io::Result<u8> {
    let ParsedCommand(mut cli) = command;
    if cli.daemon_flags.is_none() {
        (cli.endpoint, cli.places.socket) = (None, Some(socket.to_owned()));
    }
    let streams = || -> io::Result<_> {
        let streams =
            OutputStreams::to(Box::new(output.try_clone()?), Box::new(output.try_clone()?));
        Ok(streams.with_daemon_flags(cli.daemon_flags.clone()))
    };
    let (out, errors) = (streams()?, streams()?);
    Ok(exit_status::of_command(Box::pin(cli.run(out)).await, errors))
}
