//! The terminal, signals and file modes of Linux and macOS. `windows.rs` has the same items.

use std::fs::{DirBuilder, File, Permissions};
use std::io::{self, Read as _, Write};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;

use futures::future::select_all;
use nix::sys::signal::Signal;
use nix::sys::termios::{LocalFlags, SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};
use tokio::process::Command;
use tokio::signal::unix::{self, SignalKind};

use super::{ReceivedSignal, TerminalMode};

/// The signals that end a program by default and that users and terminals commonly send.
const TERMINATING_SIGNALS: [Signal; 6] = [
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTERM,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
];

/// Handlers for the signals that end a program, which replace their default actions for the rest of the program.
#[derive(Debug)]
pub struct TerminationListener(Vec<(Signal, unix::Signal)>);

impl TerminationListener {
    pub fn install() -> io::Result<Self> {
        let listen = |it: Signal| Ok((it, unix::signal(SignalKind::from_raw(it as i32))?));
        TERMINATING_SIGNALS.into_iter().map(listen).collect::<io::Result<_>>().map(Self)
    }

    pub async fn next(&mut self) -> ReceivedSignal {
        let all = self.0.iter_mut().map(|(signal, stream)| {
            Box::pin(async move {
                stream.recv().await;
                ReceivedSignal { name: signal.as_str(), number: *signal as i32 }
            })
        });
        select_all(all).await.0
    }
}

/// A listener for changes to the size of the terminal's window.
#[derive(Debug)]
pub struct ResizeListener(unix::Signal);

impl ResizeListener {
    /// Starts to listen.
    pub fn install() -> io::Result<Self> {
        unix::signal(SignalKind::window_change()).map(Self)
    }

    pub async fn next(&mut self) {
        self.0.recv().await;
    }
}

/// A guard that keeps the terminal in a mode, and restores the previous settings on drop.
#[derive(Debug)]
pub struct TerminalModeGuard(Termios);

impl TerminalModeGuard {
    /// Changes the mode of the terminal on standard input.
    pub fn enter(mode: TerminalMode) -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut changed = before.clone();
        match mode {
            TerminalMode::NoEcho => changed.local_flags.remove(LocalFlags::ECHO),
            TerminalMode::Raw => cfmakeraw(&mut changed),
        }
        tcsetattr(io::stdin(), SetArg::TCSANOW, &changed)?;
        Ok(Self(before))
    }
}

impl Drop for TerminalModeGuard {
    fn drop(&mut self) {
        // The terminal may have been closed.
        tcsetattr(io::stdin(), SetArg::TCSANOW, &self.0).ok();
    }
}

/// Reads the next bytes of standard input.
pub(super) fn read_stdin(buffer: &mut [u8]) -> io::Result<usize> {
    io::stdin().read(buffer)
}

/// Returns a writer for standard output or standard error that accepts any bytes and ANSI escape sequences.
pub fn output_stream(stream: impl Write + Send + 'static) -> Box<dyn Write + Send> {
    Box::new(stream)
}

/// Creates a directory that only its owner can read, with its missing parents.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Opens a directory so that its modification time and its mode can be set.
pub fn open_directory(path: &Path) -> io::Result<File> {
    File::open(path)
}

/// Sets the permission bits of a file or directory.
pub fn set_mode(file: &File, mode: u32) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(mode))
}

/// Creates a symbolic link at `path`.
pub fn create_symlink(target: &Path, path: &Path) -> io::Result<()> {
    std::os::unix::fs::symlink(target, path)
}

/// Returns the command that opens a URL, given as a further argument, in the default browser; `None` without a desktop.
pub(super) fn default_browser() -> Option<Command> {
    if cfg!(target_os = "macos") {
        return Some(Command::new("open"));
    }
    let has_desktop = ["DISPLAY", "WAYLAND_DISPLAY"].into_iter().any(super::is_variable_set);
    has_desktop.then(|| Command::new("xdg-open"))
}

/// Keeps a Ctrl-C in this terminal from ending the process that a command starts.
pub(super) fn detach_from_terminal(command: &mut Command) {
    command.process_group(0);
}
