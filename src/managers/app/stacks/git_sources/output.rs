//! The output of a running deployment from git, to which its process and its builds write.
//!
//! The leader copies it into the git source's status every few seconds, so that any manager can show it.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

/// The size of the lines that are kept, in bytes. They are replicated every few seconds.
const MAX_BYTES: usize = 16 << 10;
/// The number of characters that are kept of each line.
const MAX_LINE_CHARS: usize = 300;
/// The number of services whose progress is shown.
const MAX_PROGRESS_LINES: usize = 20;

/// The last lines that a deployment has printed. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct GitDeployOutput(Arc<Mutex<OutputTail>>);

#[derive(Debug, Default)]
struct OutputTail {
    lines: VecDeque<String>,
    bytes: usize,
    progress: String,
}

fn bounded(line: &str) -> String {
    line.chars().take(MAX_LINE_CHARS).chain(['\n']).collect()
}

impl GitDeployOutput {
    fn lock(&self) -> MutexGuard<'_, OutputTail> {
        self.0.lock()
    }

    /// Appends the lines of a text.
    pub fn push(&self, text: &str) {
        let mut tail = self.lock();
        for line in text.lines().map(bounded) {
            tail.bytes += line.len();
            tail.lines.push_back(line);
            while tail.bytes > MAX_BYTES
                && let Some(oldest) = tail.lines.pop_front()
            {
                tail.bytes -= oldest.len();
            }
        }
    }

    /// Replaces the status texts of the services for which the deployment waits.
    pub fn set_progress(&self, statuses: &[String]) {
        self.lock().progress =
            statuses.iter().take(MAX_PROGRESS_LINES).map(|it| bounded(it)).collect();
    }

    /// Returns the printed lines.
    pub fn text(&self) -> String {
        self.lock().lines.iter().map(String::as_str).collect()
    }

    /// Returns the printed lines, followed by the progress of the services.
    pub fn text_with_progress(&self) -> String {
        let tail = self.lock();
        tail.lines.iter().chain([&tail.progress]).map(String::as_str).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_whole_lines_are_kept_and_progress_is_replaced() {
        let output = GitDeployOutput::default();
        for number in 0..1000 {
            output.push(&format!("line {}\nline {number}", "é".repeat(number)));
            output.set_progress(&[format!("web {number}")]);
        }
        let text = output.text();
        assert!(
            text.len() <= MAX_BYTES && text.starts_with("line ") && text.ends_with("line 999\n")
        );
        assert_eq!(output.text_with_progress(), text + "web 999\n");
    }
}
