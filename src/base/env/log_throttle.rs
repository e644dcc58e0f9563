//! Rate-limits repeated log messages: an error is logged at once, and its repetitions at growing intervals, with their
//! count, so that they do not fill the log.

use std::time::Duration;

use super::Instant;

/// The interval between the first two log messages about a recurring error; the interval doubles with each message.
const INITIAL_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum interval between two log messages about a recurring error. An error that has not occurred for this long
/// counts as new.
const MAX_INTERVAL: Duration = Duration::from_secs(3600);

/// Counts the occurrences of an error and decides when to log them.
#[derive(Debug, Default)]
pub struct LogThrottle {
    last_occurred: Option<Instant>,
    last_logged: Option<Instant>,
    interval: Duration,
    suppressed: u64,
}

impl LogThrottle {
    /// Counts an occurrence of a recurring error. If a log message is due, returns the number of occurrences since the
    /// last message, this one included.
    pub fn record(&mut self, now: Instant) -> Option<u64> {
        if self.last_occurred.is_none_or(|last| now.since(last) >= MAX_INTERVAL) {
            *self = Self { interval: INITIAL_INTERVAL / 2, ..Self::default() };
        }
        self.last_occurred = Some(now);
        self.suppressed += 1;
        if self.last_logged.is_some_and(|last_logged| now.since(last_logged) < self.interval) {
            return None;
        }
        self.last_logged = Some(now);
        self.interval = (self.interval * 2).min(MAX_INTERVAL);
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_occurrence_is_logged_then_counts_at_growing_intervals() {
        let mut throttle = LogThrottle::default();
        let mut at = |millis| throttle.record(Instant(Duration::from_millis(millis)));
        assert_eq!(at(5_000), Some(1));
        let last_logged: Vec<_> = (1..=750).filter_map(|number| at(5_000 + number * 100)).collect();
        assert_eq!(last_logged, [100, 200, 400], "ten times a second for 75 s");
        let hour = 3_600_000;
        let last_logged = (0..24 * 60).filter_map(|minute| at(100_000 + minute * 60_000)).count();
        assert!(last_logged < 35, "once a minute for a day: {last_logged}");
        assert_eq!(at(100_000 + 26 * hour), Some(1), "it was over");
        assert_eq!(at(100_000 + 26 * hour + 10_000), Some(1));
    }
}
