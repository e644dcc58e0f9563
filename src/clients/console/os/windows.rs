//! The console, its control events and the files of Windows. `unix.rs` has the same items.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal, Read as _, Write};
use std::os::windows::fs::{OpenOptionsExt as _, symlink_dir, symlink_file};
use std::path::Path;
use std::time::Duration;

use crossterm_winapi::{ConsoleMode, Handle};
use terminal_size::{Height, Width, terminal_size};
use tokio::process::Command;
use tokio::signal::windows::{self, CtrlBreak, CtrlC, CtrlClose};

use super::lossy_utf8::LossyUtf8Writer;
use super::{ReceivedSignal, TerminalMode};

// The flags of `SetConsoleMode`, `CreateFile` and `CreateProcess`, and an error code, with the names of the Windows API.
const ENABLE_PROCESSED_INPUT: u32 = 0x1;
const ENABLE_LINE_INPUT: u32 = 0x2;
const ENABLE_ECHO_INPUT: u32 = 0x4;
const ENABLE_VIRTUAL_TERMINAL_INPUT: u32 = 0x200;
const ENABLE_VIRTUAL_TERMINAL_PROCESSING: u32 = 0x4;
const DISABLE_NEWLINE_AUTO_RETURN: u32 = 0x8;
const FILE_WRITE_ATTRIBUTES: u32 = 0x100;
const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
const CREATE_NEW_PROCESS_GROUP: u32 = 0x200;
const ERROR_PRIVILEGE_NOT_HELD: i32 = 1314;

/// The byte that Ctrl-Z produces.
const CTRL_Z: u8 = 0x1a;
/// How often the window's size is read. Windows has no signal for a change.
const RESIZE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Handlers for the console's control events, which replace their default actions for the rest of the program.
#[derive(Debug)]
pub struct TerminationListener(CtrlC, CtrlBreak, CtrlClose);

impl TerminationListener {
    pub fn install() -> io::Result<Self> {
        Ok(Self(windows::ctrl_c()?, windows::ctrl_break()?, windows::ctrl_close()?))
    }

    /// Waits for the next event, and returns the Linux signal with the same meaning.
    pub async fn next(&mut self) -> ReceivedSignal {
        tokio::select! {
            _ = self.0.recv() => ReceivedSignal { name: "SIGINT", number: 2 },
            _ = self.1.recv() => ReceivedSignal { name: "SIGQUIT", number: 3 },
            _ = self.2.recv() => ReceivedSignal { name: "SIGHUP", number: 1 },
        }
    }
}

#[derive(Debug)]
pub struct ResizeListener(Option<(Width, Height)>);

impl ResizeListener {
    /// Starts to listen.
    pub fn install() -> io::Result<Self> {
        Ok(Self(terminal_size()))
    }

    pub async fn next(&mut self) {
        while terminal_size() == self.0 {
            super::sleep(RESIZE_POLL_INTERVAL).await;
        }
        self.0 = terminal_size();
    }
}

/// A guard that keeps the console in a mode, and restores the previous modes of its input and output on drop.
#[derive(Debug)]
pub struct TerminalModeGuard(Vec<(ConsoleMode, u32)>);

impl TerminalModeGuard {
    /// Changes the mode of the console on standard input.
    pub fn enter(mode: TerminalMode) -> io::Result<Self> {
        let mut guard = Self(Vec::new());
        match mode {
            TerminalMode::NoEcho => {
                guard.change(Handle::input_handle()?, |it| it & !ENABLE_ECHO_INPUT)?;
            }
            TerminalMode::Raw => {
                let cooked = ENABLE_ECHO_INPUT | ENABLE_LINE_INPUT | ENABLE_PROCESSED_INPUT;
                let raw = |it: u32| (it & !cooked) | ENABLE_VIRTUAL_TERMINAL_INPUT;
                guard.change(Handle::input_handle()?, raw)?;
                // Standard output may be a file or a pipe.
                guard.change(Handle::output_handle()?, |it| it | DISABLE_NEWLINE_AUTO_RETURN).ok();
            }
        }
        Ok(guard)
    }

    fn change(&mut self, handle: Handle, changed: impl Fn(u32) -> u32) -> io::Result<()> {
        let console = ConsoleMode::from(handle);
        let before = console.mode()?;
        console.set_mode(changed(before))?;
        self.0.push((console, before));
        Ok(())
    }
}

impl Drop for TerminalModeGuard {
    fn drop(&mut self) {
        for (console, before) in &self.0 {
            // The console may have been closed.
            console.set_mode(*before).ok();
        }
    }
}

/// Reads the next bytes of standard input. The standard library takes Ctrl-Z on a console as the end of input, but in raw mode
/// that key belongs to the remote program.
pub(super) fn read_stdin(buffer: &mut [u8]) -> io::Result<usize> {
    let length = io::stdin().read(buffer)?;
    let mode = || ConsoleMode::from(Handle::input_handle()?).mode();
    if length == 0 && mode().is_ok_and(|it| it & ENABLE_LINE_INPUT == 0) {
        return [CTRL_Z].as_slice().read(buffer);
    }
    Ok(length)
}

/// Returns a writer for standard output or standard error that accepts any bytes and ANSI escape sequences. A console rejects
/// invalid UTF-8, and interprets escape sequences only on request.
pub fn output_stream(stream: impl Write + IsTerminal + Send + 'static) -> Box<dyn Write + Send> {
    if !stream.is_terminal() {
        return Box::new(stream);
    }
    if let Ok(console) = Handle::current_out_handle().map(ConsoleMode::from)
        && let Ok(mode) = console.mode()
    {
        // Consoles before Windows 10 lack this mode, and print the sequences.
        console.set_mode(mode | ENABLE_VIRTUAL_TERMINAL_PROCESSING).ok();
    }
    Box::new(LossyUtf8Writer::new(stream))
}

/// Creates a directory and its missing parents, with inherited access rights, which are private within the user's profile.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

/// Opens a directory so that its modification time and its mode can be set.
pub fn open_directory(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.access_mode(FILE_WRITE_ATTRIBUTES).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(path)
}

/// Leaves a file as it is. Windows has no permission bits, and its read-only attribute would keep the user from replacing the
/// file.
pub fn set_mode(_file: &File, _mode: u32) -> io::Result<()> {
    Ok(())
}

/// Creates a symbolic link at `path`, to a target in Unix syntax.
pub fn create_symlink(target: &Path, path: &Path) -> io::Result<()> {
    let target = target.to_string_lossy().replace('/', r"\");
    // Even a look at a network path would send the user's credentials to that server.
    if target.starts_with(r"\\") || target.contains([':', '?']) {
        return Err(io::Error::other("the symbolic link points to a drive or a network path"));
    }
    let is_directory = path.parent().is_some_and(|parent| parent.join(&target).is_dir());
    let created = if is_directory { symlink_dir(target, path) } else { symlink_file(target, path) };
    created.map_err(|error| match error.raw_os_error() {
        Some(ERROR_PRIVILEGE_NOT_HELD) => io::Error::other(
            "Windows creates symbolic links only in Developer Mode: turn it on, or use - as the destination for a tar archive",
        ),
        _ => error,
    })
}

/// Returns the command that opens a URL, given as a further argument, in the default browser.
pub(super) fn default_browser() -> Option<Command> {
    // Unlike `cmd /c start`, this program gives no meaning to the characters of a URL.
    let mut command = Command::new("rundll32");
    command.arg("url.dll,FileProtocolHandler");
    Some(command)
}

/// Keeps a Ctrl-C in this console from ending the process that a command starts.
pub(super) fn detach_from_terminal(command: &mut Command) {
    command.creation_flags(CREATE_NEW_PROCESS_GROUP);
}
