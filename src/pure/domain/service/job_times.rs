//! The times at which a cron job runs: a cron expression, or a fixed interval such as `@every 90m`.

use std::time::Duration;

use super::cron::CronSchedule;
use super::time_zone::TimeZoneDatabase;
use crate::Timestamp;
use crate::text::duration::DurationSyntax;

/// The prefix of a schedule with a fixed interval.
const INTERVAL_PREFIX: &str = "@every";
/// The shortest interval between two runs. Each run is a write to the replicated state and starts a container.
const MIN_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CronJobTimes {
    /// Runs are due at the times that a cron expression matches.
    Expression(CronSchedule),
    /// Runs are due at this interval, counted from the time at which the schedule was set or resumed.
    Interval(Duration),
}

impl CronJobTimes {
    /// Parses a schedule and an IANA time zone name. In a cron expression, `?` means the same as `*`.
    pub fn new(schedule: &str, zone: &str) -> Result<Self, String> {
        let Some(interval) = schedule.trim().strip_prefix(INTERVAL_PREFIX) else {
            return CronSchedule::new(&schedule.replace('?', "*"), zone).map(Self::Expression);
        };
        // The time zone does not affect an interval, but a misspelled one is still an error.
        CronSchedule::new("@daily", zone)?;
        let interval = DurationSyntax::Extended.parse_nanos(interval.trim()).ok();
        let interval = interval.map(|it| it.duration()).filter(|it| *it >= MIN_INTERVAL);
        interval.map(Self::Interval).ok_or_else(|| {
            let minimum = MIN_INTERVAL.as_secs();
            format!("{schedule:?} needs an interval of at least {minimum}s, such as \"@every 90m\"")
        })
    }

    /// Whether any run is ever due, unlike with an expression for February 30.
    pub fn has_occurrences(&self) -> bool {
        match self {
            Self::Expression(cron) => cron.has_occurrences(),
            Self::Interval(_) => true,
        }
    }

    /// The name of the time zone that the times depend on; `None` for an interval.
    pub fn zone(&self) -> Option<&str> {
        match self {
            Self::Expression(cron) => Some(cron.zone()),
            Self::Interval(_) => None,
        }
    }

    /// The first due time after `now`; `None` if there is none. `last_scheduled` is the latest time that was already
    /// handled.
    pub fn next(
        &self,
        last_scheduled: Timestamp,
        now: Timestamp,
        zones: &TimeZoneDatabase,
    ) -> Option<Timestamp> {
        match self {
            Self::Expression(cron) => cron.next(now, zones),
            Self::Interval(interval) => Some(
                self.due(last_scheduled, now, zones).unwrap_or(last_scheduled).after(*interval),
            ),
        }
    }

    /// The latest due time after `last_scheduled` and up to `now`; `None` if no run is due.
    pub fn due(
        &self,
        last_scheduled: Timestamp,
        now: Timestamp,
        zones: &TimeZoneDatabase,
    ) -> Option<Timestamp> {
        let latest = match self {
            Self::Expression(cron) => cron.last(now, zones)?,
            Self::Interval(interval) => {
                let late = now.since(last_scheduled).as_nanos().checked_rem(interval.as_nanos())?;
                Timestamp(now.0 - u64::try_from(late).ok()?)
            }
        };
        (latest > last_scheduled).then_some(latest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_counts_from_the_last_scheduled_time_and_missed_runs_become_one() {
        let minute = |count: u64| Timestamp(count * 60_000_000_000);
        let times = CronJobTimes::new("@every 1h30m", "UTC").unwrap();
        let zones = TimeZoneDatabase::default();
        let at = |now| {
            (times.due(minute(7), minute(now), &zones), times.next(minute(7), minute(now), &zones))
        };
        assert_eq!(at(96), (None, Some(minute(97))));
        assert_eq!(at(97), (Some(minute(97)), Some(minute(187))));
        assert_eq!(at(300), (Some(minute(277)), Some(minute(367))));
        assert_eq!(at(2), (None, Some(minute(97))), "the clock was set back");
    }

    #[test]
    fn question_mark_is_a_wildcard_and_bad_intervals_are_refused() {
        assert_eq!(CronJobTimes::new("0 3 ? * 1", "UTC"), CronJobTimes::new("0 3 * * 1", "UTC"));
        for schedule in ["@every", "@every 1s", "@every day"] {
            assert!(CronJobTimes::new(schedule, "UTC").unwrap_err().contains("at least 10s"));
        }
        assert!(CronJobTimes::new("@every 1h", "Berlin").is_err());
    }
}
