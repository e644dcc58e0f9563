//! Operating system access that only the CLI needs: files, the terminal, signals and the browser. What differs between
//! systems is in `unix.rs` and `windows.rs`.

#[cfg(any(windows, test))]
mod lossy_utf8;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::fmt::Debug;
use std::io::{self, Write as _};
use std::process::Stdio;

use tokio::process::Command;

pub use self::platform::{
    ResizeListener, TerminalModeGuard, TerminationListener, create_private_directory,
    create_symlink, open_directory, output_stream, set_mode,
};
#[cfg(unix)]
use self::unix as platform;
#[cfg(windows)]
use self::windows as platform;
pub use swarm_client::os::{
    MonotonicInstant, create_private_file, now, read_input, sleep, spawn, timeout,
};

#[derive(Clone, Copy, Debug)]
pub struct ReceivedSignal {
    /// The signal's name, such as `SIGINT`, which is the same on all systems.
    pub name: &'static str,
    pub number: i32,
}

#[derive(Clone, Copy, Debug)]
pub enum TerminalMode {
    /// Typed characters are not shown.
    NoEcho,
    /// Every key, including Ctrl-C, is passed on at once and is not shown.
    Raw,
}

/// Returns 24 cryptographically random bytes in hexadecimal.
pub fn random_token() -> anyhow::Result<String> {
    random_hex::<24>()
}

/// Returns `BYTES` cryptographically random bytes in hexadecimal.
pub fn random_hex<const BYTES: usize>() -> anyhow::Result<String> {
    let mut bytes = [0; BYTES];
    getrandom::fill(&mut bytes)
        .map_err(|error| anyhow::anyhow!("cannot generate random bytes: {error}"))?;
    Ok(swarm_domain::text::hex::encode(&bytes))
}

/// Reads the reply to a confirmation prompt from standard input, and returns whether it is `y` or `yes`.
pub fn read_confirmation() -> bool {
    let mut answer = String::new();
    let read = io::stdin().read_line(&mut answer);
    read.is_ok() && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}

/// Whether standard input is a terminal, so that the user can be prompted.
pub fn is_interactive() -> bool {
    io::IsTerminal::is_terminal(&io::stdin())
}

/// Prints a non-fatal error from a background task to standard error.
pub fn print_error(text: &str) {
    // Standard error may already be closed.
    writeln!(io::stderr(), "{text}").ok();
}

/// Completes when the user presses Ctrl-C.
pub async fn interrupted() {
    if tokio::signal::ctrl_c().await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Reads a line from standard input with terminal echo disabled.
pub async fn secret_line() -> io::Result<String> {
    // Standard input may be a file or a pipe.
    let _hidden = TerminalModeGuard::enter(TerminalMode::NoEcho).ok();
    line().await
}

/// Reads a line of standard input.
pub async fn line() -> io::Result<String> {
    let (sender, line) = tokio::sync::oneshot::channel();
    // Reading blocks and cannot be interrupted, so it runs on a detached thread that does not delay the program's exit.
    std::thread::spawn(move || {
        let mut text = String::new();
        let read = io::stdin().read_line(&mut text);
        sender.send(read.map(|_| text)).ok();
    });
    tokio::select! {
        line = line => line.map_err(io::Error::other)?,
        () = interrupted() => Err(io::Error::other("interrupted")),
    }
}

/// Returns a channel that yields standard input in chunks of at most `max_chunk_bytes` bytes as soon as they arrive.
pub fn input(max_chunk_bytes: usize) -> tokio::sync::mpsc::Receiver<Vec<u8>> {
    // One chunk is buffered while another is forwarded; a longer queue would only cost memory.
    let (sender, pieces) = tokio::sync::mpsc::channel(1);
    // Reading blocks and cannot be interrupted, so it runs on a detached thread that does not delay the program's exit.
    std::thread::spawn(move || {
        let mut piece = vec![0; max_chunk_bytes];
        while let Ok(length @ 1..) = platform::read_stdin(&mut piece) {
            if sender.blocking_send(piece[..length].to_vec()).is_err() {
                return;
            }
        }
    });
    pieces
}

/// Opens a URL in the program that `BROWSER` names, or else in the default browser. Returns whether a program was started.
/// A session over SSH has no default browser, because the user sits at another machine.
pub fn open_in_browser(url: &str) -> bool {
    let chosen = std::env::var_os("BROWSER").filter(|it| !it.is_empty()).map(Command::new);
    let default = || platform::default_browser().filter(|_| !is_variable_set("SSH_CONNECTION"));
    let Some(mut command) = chosen.or_else(default) else { return false };
    command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    platform::detach_from_terminal(&mut command);
    command.spawn().is_ok()
}

fn is_variable_set(name: &str) -> bool {
    std::env::var_os(name).is_some_and(|it| !it.is_empty())
}

/// Creates a file that only its owner can read, and syncs it to disk. Fails if the file already exists.
pub fn write_private(path: &std::path::Path, content: &[u8]) -> io::Result<()> {
    let mut file = create_private_file(path)?;
    let written = file.write_all(content).and_then(|()| file.sync_all());
    if written.is_err() {
        // A truncated file could later be mistaken for a complete one. The write error is the one to report.
        std::fs::remove_file(path).ok();
    }
    written
}

/// Writes a file as [`write_private`] does, but replaces an existing one. That one stays intact if the write fails.
pub fn replace_private(path: &std::path::Path, content: &[u8]) -> io::Result<()> {
    let temporary = path.with_added_extension(std::process::id().to_string());
    write_private(&temporary, content)?;
    std::fs::rename(&temporary, path).inspect_err(|_| drop(std::fs::remove_file(&temporary)))
}

/// The kind of standard output, which decides whether printed lines may be overwritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StdoutKind {
    /// A terminal with this number of columns.
    Terminal(usize),
    /// A file or pipe, to which lines are only appended.
    Plain,
}
