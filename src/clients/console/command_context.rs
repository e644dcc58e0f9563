//! The environment of every command: the connection to the daemon and the output streams.
//!
//! All output of the command line passes through [`OutputStreams`], so that tests can read it and a closed pipe
//! ends the program quietly. Data goes to standard output; notes and progress go to standard error
//! where Docker does the same.

use std::collections::BTreeSet;
use std::fmt::{self, Arguments, Debug};
use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;

use clap::Args;
use swarm_client::Client;
use swarm_client::observer::{ByteProgress, ClientWithOutputObserver, Observer};

use super::os::StdoutKind;
use crate::advice::{self, MessageReader};
use crate::os::{self, MonotonicInstant};
use crate::transfer_progress::TransferProgressDisplay;

/// The help heading of the options that every command accepts.
const GLOBAL_OPTIONS_HEADING: &str = "Global options";

/// The daemon's socket and state directory, if set by a flag or an environment variable.
#[derive(Args, Debug, Default)]
pub struct DaemonPaths {
    /// Path of the daemon's socket [default: /run/swarm/swarm.sock]
    #[arg(long, value_name = "PATH", env = "SWARM_SOCKET", global = true,
          help_heading = GLOBAL_OPTIONS_HEADING)]
    pub socket: Option<PathBuf>,
    /// State directory of the daemon, if this command starts one [default: /var/lib/swarm]
    #[arg(long, value_name = "DIR", env = "SWARM_STATE_DIR", global = true,
          help_heading = GLOBAL_OPTIONS_HEADING)]
    pub state_dir: Option<PathBuf>,
}

/// The context that every CLI command runs with: the client of the daemon's API, the output streams and the daemon's
/// paths.
#[derive(Debug)]
pub struct CommandContext {
    /// The client of the daemon's API.
    pub client: Client,
    pub out: OutputStreams,
    /// The socket path and state directory that the user has given for the daemon that `swarm init` or `swarm join`
    /// starts.
    pub paths: DaemonPaths,
}

impl CommandContext {
    /// Returns a [`ClientWithOutputObserver`], which combines the API client with the output streams, for client
    /// operations that make several requests and print their progress.
    pub fn session(&mut self) -> ClientWithOutputObserver<'_> {
        ClientWithOutputObserver { client: &self.client, out: &mut self.out }
    }
}

impl Observer for OutputStreams {
    fn line(&mut self, what: Arguments<'_>) -> io::Result<()> {
        Self::line(self, what)
    }

    fn note(&mut self, text: Arguments<'_>) -> io::Result<()> {
        Self::note(self, text)
    }

    fn transfer(&mut self, progress: ByteProgress<'_>) -> io::Result<()> {
        let begin = || (MonotonicInstant::now(), TransferProgressDisplay::default());
        let (begun, display) = self.transfer.get_or_insert_with(begin);
        let text = display.update(progress, begun.elapsed(), self.screen);
        text.map_or(Ok(()), |text| self.error_bytes(text.as_bytes()))
    }

    fn transfer_finished(&mut self) -> io::Result<()> {
        let text = self.transfer.take().map(|(_, display)| display.finish());
        text.map_or(Ok(()), |text| self.error_bytes(text.as_bytes()))
    }
}

/// Standard output and standard error.
#[derive(derive_more::Debug)]
#[debug("OutputStreams({screen:?})")]
pub struct OutputStreams {
    stdout: Box<dyn Write + Send>,
    stderr: Box<dyn Write + Send>,
    screen: StdoutKind,
    /// The daemon's warnings that this command has already printed, so that each is printed only once.
    warned: BTreeSet<String>,
    /// The start and the display of the transfer whose progress is being shown on standard error.
    transfer: Option<(MonotonicInstant, TransferProgressDisplay)>,
    reader: MessageReader,
}

impl OutputStreams {
    /// Returns the standard streams of the process.
    pub fn system() -> Self {
        let terminal =
            io::stdout().is_terminal() && std::env::var("TERM").map_or(true, |term| term != "dumb");
        let screen = if terminal {
            StdoutKind::Terminal(usize::from(console_width()))
        } else {
            StdoutKind::Plain
        };
        Self {
            stdout: os::output_stream(io::stdout()),
            stderr: os::output_stream(io::stderr()),
            screen,
            warned: BTreeSet::new(),
            transfer: None,
            reader: MessageReader::default(),
        }
    }

    /// Returns an `OutputStreams` that writes to the given streams, for tests.
    #[cfg(any(test, feature = "test-util"))]
    pub fn to(stdout: Box<dyn Write + Send>, stderr: Box<dyn Write + Send>) -> Self {
        Self {
            stdout,
            stderr,
            screen: StdoutKind::Plain,
            warned: BTreeSet::new(),
            transfer: None,
            reader: MessageReader::default(),
        }
    }

    /// Sets the user to whom the commands in messages are adapted.
    #[must_use]
    pub fn with_reader(self, reader: MessageReader) -> Self {
        Self { reader, ..self }
    }

    /// Returns a message whose commands are [adapted](advice) to its reader.
    pub fn advice(&self, message: &str) -> String {
        advice::adapt(message, self.reader.daemon_flags.as_deref(), self.reader.role.get())
    }

    /// Returns whether standard output is a terminal, and its width.
    pub const fn screen(&self) -> StdoutKind {
        self.screen
    }

    /// Writes a line to standard output.
    pub fn line(&mut self, line: impl fmt::Display) -> io::Result<()> {
        writeln!(self.stdout, "{line}")
    }

    /// Reports a change: a sentence on standard error, and the object's name on standard output unless that is a terminal.
    pub fn changed(&mut self, name: &str, sentence: impl fmt::Display) -> io::Result<()> {
        if self.screen == StdoutKind::Plain {
            self.line(name)?;
        }
        self.note(sentence)
    }

    /// Writes a text to standard output, without a trailing newline.
    pub fn text(&mut self, text: impl fmt::Display) -> io::Result<()> {
        write!(self.stdout, "{text}")?;
        self.stdout.flush()
    }

    /// Writes bytes to standard output unchanged.
    pub fn bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stdout.write_all(bytes)?;
        self.stdout.flush()
    }

    /// Writes bytes to standard error.
    pub fn error_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stderr.write_all(bytes)?;
        self.stderr.flush()
    }

    /// Writes a warning from the daemon to standard error, unless this command has already printed it.
    pub fn warn(&mut self, warning: &str) -> io::Result<()> {
        if self.warned.insert(warning.to_owned()) { self.note(warning) } else { Ok(()) }
    }

    /// Writes an informational line to standard error.
    pub fn note(&mut self, line: impl fmt::Display) -> io::Result<()> {
        let line = self.advice(&line.to_string());
        writeln!(self.stderr, "{line}")
    }
}

/// Returns the terminal's width in columns, falling back to the variable `COLUMNS` and then to 80.
fn console_width() -> u16 {
    let reported =
        terminal_size::terminal_size().map(|(width, _)| width.0).filter(|width| *width > 0);
    let exported = || std::env::var("COLUMNS").ok()?.parse().ok();
    reported.or_else(exported).unwrap_or(80)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_reported_on_stderr_and_its_name_printed_only_for_scripts() {
        for (screen, name) in [(StdoutKind::Plain, "team\n"), (StdoutKind::Terminal(80), "")] {
            let (stdout, stdout_writer) = io::pipe().unwrap();
            let (stderr, stderr_writer) = io::pipe().unwrap();
            let mut out = OutputStreams::to(Box::new(stdout_writer), Box::new(stderr_writer));
            out.screen = screen;
            out.changed("team", "Saved alert team").unwrap();
            drop(out);
            assert_eq!(io::read_to_string(stdout).unwrap(), name);
            assert_eq!(io::read_to_string(stderr).unwrap(), "Saved alert team\n");
        }
    }
}
