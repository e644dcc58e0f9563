//! The operating system's functions that the command line uses, beyond those of every client: files, the terminal, signals.

use std::io::{self, Read, Write as _};

use nix::sys::termios::{LocalFlags, SetArg, Termios, tcgetattr, tcsetattr};

pub(crate) use crate::client::os::{Moment, drive, now, read_input, sleep, timeout};

/// A random word of 24 bytes, which nobody can guess.
pub(crate) fn random_word() -> anyhow::Result<String> {
    let mut bytes = [0; 24];
    getrandom::fill(&mut bytes).map_err(|error| anyhow::anyhow!("no random numbers: {error}"))?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Whether the user answers a question with yes; without a terminal nobody does.
pub(crate) fn said_yes() -> bool {
    let mut answer = String::new();
    let read = io::stdin().read_line(&mut answer);
    read.is_ok() && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}

/// Whether standard input is a terminal, so that a person can answer a question.
pub(crate) fn is_interactive() -> bool {
    io::IsTerminal::is_terminal(&io::stdin())
}

/// Tells the user of a fault that does not end the command, from a background task.
pub(crate) fn complain(text: &str) {
    // Nobody may read standard error any more.
    writeln!(io::stderr(), "{text}").ok();
}

/// Completes when the user presses Ctrl-C.
pub(crate) async fn interrupted() {
    if tokio::signal::ctrl_c().await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Reads a line of standard input. A terminal does not show the line while the user types.
pub(crate) async fn secret_line() -> io::Result<String> {
    let _hidden = Hidden::begin();
    line().await
}

/// Reads a line of standard input.
pub(crate) async fn line() -> io::Result<String> {
    let (sender, line) = tokio::sync::oneshot::channel();
    // Reading blocks and cannot be interrupted, so it has a thread that the program does not wait
    // for at its end.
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

/// Standard input in pieces of at most `most` bytes, sent as soon as they arrive.
pub(crate) fn input(most: usize) -> tokio::sync::mpsc::Receiver<Vec<u8>> {
    // One piece waits while another is passed on; a longer queue would only cost memory.
    let (sender, pieces) = tokio::sync::mpsc::channel(1);
    // Reading blocks and cannot be interrupted, so it has a thread that the program does not wait
    // for at its end.
    std::thread::spawn(move || {
        let mut piece = vec![0; most];
        while let Ok(length @ 1..) = io::stdin().read(&mut piece) {
            if sender.blocking_send(piece[..length].to_vec()).is_err() {
                return;
            }
        }
    });
    pieces
}

/// The terminal's earlier settings, restored on drop, while the terminal does not show what the user types.
struct Hidden(Option<Termios>);

impl Hidden {
    fn begin() -> Self {
        let before = tcgetattr(io::stdin()).ok();
        if let Some(mut silent) = before.clone() {
            silent.local_flags.remove(LocalFlags::ECHO);
            tcsetattr(io::stdin(), SetArg::TCSANOW, &silent).ok();
        }
        Self(before)
    }
}

impl Drop for Hidden {
    fn drop(&mut self) {
        if let Some(before) = &self.0 {
            tcsetattr(io::stdin(), SetArg::TCSANOW, before).ok();
        }
    }
}

/// Writes a file durably that only its owner may read. An existing file is not replaced.
pub(crate) fn write_private(path: &std::path::Path, content: &[u8]) -> io::Result<()> {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt as _;
    let mut file =
        std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    let written = file.write_all(content).and_then(|()| file.sync_all());
    if written.is_err() {
        // A truncated file could be taken for a whole one later; the first error is the one to report.
        std::fs::remove_file(path).ok();
    }
    written
}
