//! The user's terminal during a session in a container: raw mode, the window size, and signals.

use std::io::{self, IsTerminal as _};

use anyhow::{Context as _, bail};
use swarm_api_types::services::one_off::TerminalSize;

use super::RemoteExitStatus;
use crate::os::{ResizeListener, TerminalMode, TerminalModeGuard, TerminationListener};

/// Runs a session with the terminal in raw mode. The terminal is restored however the session ends, also by a signal.
pub(super) async fn in_raw_mode<T>(
    session: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let mut signals = TerminationListener::install().context("cannot handle signals")?;
    let _raw = TerminalModeGuard::enter(TerminalMode::Raw)
        .context("cannot put the terminal into raw mode")?;
    tokio::select! {
        outcome = session => outcome,
        signal = signals.next() => Err(RemoteExitStatus::of_signal(signal.number).into()),
    }
}

/// Checks that standard input is a terminal. If it is not, the error includes `remedy`, a hint on how to run the command
/// without a terminal.
pub(super) fn require_terminal(remedy: &str) -> anyhow::Result<()> {
    if !io::stdin().is_terminal() {
        bail!("the input device is not a TTY: {remedy}");
    }
    Ok(())
}

pub(super) fn size() -> Option<TerminalSize> {
    let (width, height) = terminal_size::terminal_size()?;
    Some(TerminalSize { height: height.0, width: width.0 })
}

/// Calls `resize` with the size of the user's terminal, at once and after each change.
pub(super) async fn follow_size<F: Future>(mut resize: impl FnMut(TerminalSize) -> F) -> ! {
    let Ok(mut changes) = ResizeListener::install() else {
        std::future::pending::<!>().await;
    };
    loop {
        if let Some(size) = size() {
            // A wrong size is no reason to end the session, and the command may have ended already.
            drop(resize(size).await);
        }
        changes.next().await;
    }
}
