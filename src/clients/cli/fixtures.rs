//! Parses commands for tests, and runs them in the process and on the clock of a test.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::Path;

use clap::CommandFactory as _;
use clap::parser::ValueSource;
pub use swarm_console::advice::CommandAccess;

use crate::{Cli, OutputStreams, ParsedCommand, exit_status};

/// Runs a command as [`crate::run`] does, with all its output in a file. `socket` takes the place of the default daemon.
pub async fn run(command: ParsedCommand, socket: &Path, output: &File) -> io::Result<u8> {
    let ParsedCommand(mut cli) = command;
    if cli.reader.daemon_flags.is_none() {
        (cli.endpoint, cli.places.socket) = (None, Some(socket.to_owned()));
    }
    let streams = || -> io::Result<_> {
        let streams =
            OutputStreams::to(Box::new(output.try_clone()?), Box::new(output.try_clone()?));
        Ok(streams.with_reader(cli.reader.clone()))
    };
    let (out, errors) = (streams()?, streams()?);
    Ok(exit_status::of_command(Box::pin(cli.run(out)).await, errors))
}

/// What the parser has read from a command line.
#[derive(Clone, Debug, Default)]
pub struct CommandParts {
    /// The subcommand, such as `volume move`.
    pub name: String,
    /// The long name and the value of each option that was given.
    pub options: Vec<(String, String)>,
    pub operands: Vec<String>,
}

impl CommandParts {
    /// Returns `None` if the parser refuses the arguments.
    pub fn parse(arguments: &[OsString]) -> Option<Self> {
        let (program, all) = (Cli::command(), crate::matches(arguments).ok()?);
        let (mut command, mut matches, mut names) = (&program, &all, Vec::new());
        while let Some((name, inner)) = matches.subcommand() {
            (command, matches) = (command.find_subcommand(name)?, inner);
            names.push(name);
        }
        let mut parts = Self { name: names.join(" "), ..Self::default() };
        for argument in command.get_arguments() {
            let id = argument.get_id().as_str();
            if matches.value_source(id) != Some(ValueSource::CommandLine) {
                continue;
            }
            let values = matches.get_raw(id)?.map(|it| it.to_string_lossy().into_owned());
            match argument.get_long() {
                Some(long) => parts.options.extend(values.map(|it| (long.to_owned(), it))),
                None => parts.operands.extend(values),
            }
        }
        Some(parts)
    }
}
