//! The progress display of a transfer: its bytes, its rate and the time left.
//!
//! On a terminal one line is redrawn and finally erased. Elsewhere a line is appended every few seconds, unless it
//! would repeat the last one.

use std::collections::VecDeque;
use std::time::Duration;

use swarm_client::observer::ByteProgress;
use swarm_values::units::{ellipsis, human_size};

use crate::os::StdoutKind;

/// The period over which the rate of a transfer is averaged.
const RATE_WINDOW: Duration = Duration::from_secs(5);
/// The minimum interval between two redraws on a terminal.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between two lines that are not written to a terminal.
const PLAIN_INTERVAL: Duration = Duration::from_secs(2);
/// Returns the cursor to the start of its line, and erases the line.
pub const ERASE_LINE: &str = "\r\x1b[2K";

/// Produces the text that shows the progress of one transfer.
#[derive(Debug, Default)]
pub struct TransferProgressDisplay {
    /// The recent reports, oldest first: the time since the transfer began, and the bytes that were done then.
    samples: VecDeque<(Duration, u64)>,
    /// The time since the transfer began at which text was last returned.
    shown_at: Duration,
    /// Whether a line is on the terminal that must be erased.
    is_drawn: bool,
    /// The line that was last appended to a file or pipe.
    last_line: String,
}

impl TransferProgressDisplay {
    /// Records the progress at a time since the transfer began. Returns the text to write, if any is due.
    pub fn update(
        &mut self,
        progress: ByteProgress<'_>,
        elapsed: Duration,
        screen: StdoutKind,
    ) -> Option<String> {
        while self.samples.get(1).is_some_and(|(at, _)| *at + RATE_WINDOW <= elapsed) {
            self.samples.pop_front();
        }
        if self.samples.back().is_none_or(|(at, _)| *at + REDRAW_INTERVAL <= elapsed) {
            self.samples.push_back((elapsed, progress.done));
        }
        let interval = if screen == StdoutKind::Plain { PLAIN_INTERVAL } else { REDRAW_INTERVAL };
        if elapsed < self.shown_at + interval {
            return None;
        }
        self.shown_at = elapsed;
        let line = self.line(progress, elapsed);
        match screen {
            StdoutKind::Plain if line == self.last_line => None,
            StdoutKind::Plain => {
                self.last_line = line;
                Some(format!("{}\n", self.last_line))
            }
            StdoutKind::Terminal(columns) => {
                self.is_drawn = true;
                Some(format!("{ERASE_LINE}{}", ellipsis(&line, columns.saturating_sub(1))))
            }
        }
    }

    /// Returns the text that removes the display from the terminal.
    pub fn finish(self) -> &'static str {
        if self.is_drawn { ERASE_LINE } else { "" }
    }

    fn line(&self, progress: ByteProgress<'_>, elapsed: Duration) -> String {
        let ByteProgress { label, done, total } = progress;
        let amount = format!("{label}: {} of {}", human_size(done), human_size(total));
        let (since, before) = self.samples.front().copied().unwrap_or_default();
        let millis = u64::try_from(elapsed.saturating_sub(since).as_millis()).unwrap_or(u64::MAX);
        let rate = done.saturating_sub(before).saturating_mul(1_000).checked_div(millis);
        let Some(rate) = rate.filter(|rate| *rate > 0 && done < total) else { return amount };
        let left = match (total - done).div_ceil(rate) {
            seconds @ ..120 => format!("{seconds} s"),
            seconds => format!("{} min", seconds.div_ceil(60)),
        };
        format!("{amount}, {}/s, {left} left", human_size(rate))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(
        display: &mut TransferProgressDisplay,
        second: u64,
        megabytes: u64,
    ) -> Option<String> {
        let done = megabytes * 1_000_000;
        let progress = ByteProgress { label: "Uploading", done, total: 900_000_000 };
        display.update(progress, Duration::from_secs(second), StdoutKind::Plain)
    }

    #[test]
    fn the_rate_follows_the_recent_seconds_and_ignores_a_resumed_part() {
        let mut display = TransferProgressDisplay::default();
        assert_eq!(report(&mut display, 0, 500), None);
        assert_eq!(report(&mut display, 1, 510), None);
        let line = report(&mut display, 2, 520).unwrap();
        assert_eq!(line, "Uploading: 520MB of 900MB, 10MB/s, 38 s left\n");
        let line = report(&mut display, 12, 530).unwrap();
        assert_eq!(line, "Uploading: 530MB of 900MB, 1MB/s, 7 min left\n");
        assert_eq!(report(&mut display, 30, 530).unwrap(), "Uploading: 530MB of 900MB\n");
        assert_eq!(report(&mut display, 40, 530), None);
        assert_eq!(display.finish(), "");
    }
}
