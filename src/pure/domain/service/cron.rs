//! Cron expressions, evaluated in time zones.
//!
//! At a daylight saving transition, an expression for specific hours still fires once: a repeated local time fires on its
//! first occurrence, and a skipped one is delayed by the size of the jump. An expression that matches every hour keeps
//! its regular interval instead.

use std::str::FromStr;

use chrono::{
    DateTime, Datelike, Days, NaiveDate, NaiveDateTime, TimeDelta, Timelike, Utc, Weekday,
};

use super::time_zone::{LocalTimeMapping, TimeZoneDatabase, TimeZoneName, TimeZoneRules};
use crate::Timestamp;

/// How many days back the previous occurrence is searched: one leap year.
const DAYS_BACK: u64 = 366;
/// How many days ahead the next occurrence is searched: the longest gap between leap days.
const DAYS_AHEAD: u64 = 8 * 366;
/// An upper bound for the size of a daylight saving transition.
const MAX_CLOCK_SHIFT: TimeDelta = TimeDelta::hours(3);
const MINUTE: TimeDelta = TimeDelta::minutes(1);
const MONTHS: [&str; 12] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];
/// Names for common expressions.
const ALIASES: [(&str, &str); 7] = [
    ("@hourly", "0 * * * *"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@weekly", "0 0 * * 0"),
    ("@monthly", "0 0 1 * *"),
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
];

/// A recurring schedule: a cron expression in a time zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CronSchedule {
    cron: Cron,
    zone: TimeZoneName,
}

impl CronSchedule {
    /// Parses a cron expression and an IANA time zone name.
    pub fn new(cron: &str, zone: &str) -> Result<Self, String> {
        Ok(Self { zone: zone.parse()?, cron: cron.parse()? })
    }

    pub fn zone(&self) -> &str {
        self.zone.as_str()
    }

    /// Whether the expression matches any date, unlike one for February 30.
    pub fn has_occurrences(&self) -> bool {
        self.cron.next(DateTime::UNIX_EPOCH.naive_utc()).is_some()
    }

    /// The shortest time that `count` consecutive intervals take, in local time. It is estimated from the first occurrences.
    pub(crate) fn shortest_span(&self, count: usize) -> TimeDelta {
        const MAX_COUNT: usize = 10_000;
        const SAMPLES: usize = 500;
        const HORIZON: TimeDelta = TimeDelta::days(50 * 366);
        let (start, count) = (DateTime::UNIX_EPOCH.naive_utc(), count.min(MAX_COUNT));
        let times = std::iter::successors(self.cron.next(start), |it| self.cron.next(*it));
        let times: Vec<_> =
            times.take(count + SAMPLES).take_while(|it| *it - start < HORIZON).collect();
        let spans = times.iter().zip(times.iter().skip(count)).map(|(first, last)| *last - *first);
        spans.min().unwrap_or(HORIZON)
    }

    /// The latest occurrence at or before `now`; `None` if there was none within a year, or `zones` lacks the time zone.
    pub fn last(&self, now: Timestamp, zones: &TimeZoneDatabase) -> Option<Timestamp> {
        let (now, zone) = (utc(now), zones.rules(self.zone())?);
        let here = zone.local(now);
        // If the clocks were just set back, later local times have already occurred.
        let mut from = here.max(zone.local(now - MAX_CLOCK_SHIFT) + MAX_CLOCK_SHIFT);
        let mut found = None;
        while let Some(time) = self.cron.last(from) {
            let moments = self.moments(time, zone).into_iter().flatten();
            found = moments.filter(|it| *it <= now).max().max(found);
            if found.is_some() && time <= here {
                break;
            }
            from = time - MINUTE;
        }
        timestamp(found?)
    }

    /// The first occurrence after `now`; `None` if there is none, or `zones` lacks the time zone.
    pub fn next(&self, now: Timestamp, zones: &TimeZoneDatabase) -> Option<Timestamp> {
        let (now, zone) = (utc(now), zones.rules(self.zone())?);
        let here = zone.local(now);
        // Around a clock change, earlier local times may still be ahead.
        let ways = [
            zone.local(now - MAX_CLOCK_SHIFT) + MAX_CLOCK_SHIFT,
            zone.local(now + MAX_CLOCK_SHIFT) - MAX_CLOCK_SHIFT,
        ];
        let mut after = ways.into_iter().fold(here, NaiveDateTime::min);
        let mut found: Option<DateTime<Utc>> = None;
        while let Some(time) = self.cron.next(after) {
            let moments = self.moments(time, zone).into_iter().flatten();
            found = moments.filter(|it| *it > now).chain(found).min();
            if found.is_some() && time > here {
                break;
            }
            after = time;
        }
        timestamp(found?)
    }

    /// The latest occurrence at or before `now`, in local time.
    pub(super) fn last_local(
        &self,
        now: Timestamp,
        zones: &TimeZoneDatabase,
    ) -> Option<NaiveDateTime> {
        self.cron.last(zones.rules(self.zone())?.local(utc(now)))
    }

    /// Converts a local time that matches the cron expression to the UTC times at which it fires. Around a daylight
    /// saving transition there may be none or two.
    fn moments(&self, local: NaiveDateTime, zone: TimeZoneRules<'_>) -> [Option<DateTime<Utc>>; 2] {
        match (zone.utc(local), self.cron.is_hourly()) {
            (LocalTimeMapping::Unique(it), _)
            | (LocalTimeMapping::Repeated(it, _) | LocalTimeMapping::Skipped(it), false) => {
                [Some(it), None]
            }
            (LocalTimeMapping::Repeated(first, second), true) => [Some(first), Some(second)],
            (LocalTimeMapping::Skipped(_), true) => [None, None],
        }
    }
}

fn utc(at: Timestamp) -> DateTime<Utc> {
    DateTime::from_timestamp_nanos(i64::try_from(at.0).unwrap_or(i64::MAX))
}

fn timestamp(at: DateTime<Utc>) -> Option<Timestamp> {
    at.timestamp_nanos_opt()?.try_into().ok().map(Timestamp)
}

/// A parsed cron expression: the five fields of crontab(5), each as a bit set of the matching numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cron {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    /// Whether a match of the day or of the weekday is enough, as crontab(5) demands if both are
    /// restricted.
    either_day: bool,
}

impl FromStr for Cron {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let named = ALIASES.iter().find(|(name, _)| text.trim().eq_ignore_ascii_case(name));
        let text = named.map_or(text, |(_, meaning)| meaning);
        let fields: Vec<&str> = text.split_whitespace().collect();
        let [minutes, hours, days, months, weekdays] = fields[..] else {
            let like = "minute hour day month weekday, such as \"0 8 * * 1-5\"";
            return Err(format!("{text:?} is not a cron expression: {like}"));
        };
        let weekdays_bits = field(weekdays, (0, 7), &WEEKDAYS)?;
        Ok(Self {
            minutes: field(minutes, (0, 59), &[])?,
            hours: field(hours, (0, 23), &[])?,
            days: field(days, (1, 31), &[])?,
            months: field(months, (1, 12), &MONTHS)?,
            // Sunday is both 0 and 7.
            weekdays: weekdays_bits | weekdays_bits >> 7 & 1,
            either_day: !days.starts_with('*') && !weekdays.starts_with('*'),
        })
    }
}

/// Parses one field of a cron expression: a list of numbers, ranges and steps. `names` holds the field's symbolic values,
/// such as month names, starting with that of the lowest number.
fn field(text: &str, (least, most): (u32, u32), names: &[&str]) -> Result<u64, String> {
    let wrong = || format!("{text:?} is not a list of values from {least} to {most}");
    let number = |text: &str| -> Option<u32> {
        let named = names.iter().zip(least..).find(|(name, _)| text.eq_ignore_ascii_case(name));
        let found = named.map(|(_, number)| number).or_else(|| text.parse().ok());
        found.filter(|number| (least..=most).contains(number))
    };
    let mut bits = 0;
    for part in text.split(',') {
        let (part, step) = part.split_once('/').unwrap_or((part, ""));
        let stepped: Option<usize> = match step {
            "" => Some(1),
            step => step.parse().ok().filter(|step| *step > 0),
        };
        let ends = match part.split_once('-') {
            Some((first, last)) => number(first).zip(number(last)),
            None if part == "*" => Some((least, most)),
            None if step.is_empty() => number(part).map(|only| (only, only)),
            None => number(part).map(|first| (first, most)),
        };
        let ((first, last), step) = ends.zip(stepped).ok_or_else(wrong)?;
        if first > last {
            return Err(wrong());
        }
        (first..=last).step_by(step).for_each(|number| bits |= 1 << number);
    }
    Ok(bits)
}

const fn has(bits: u64, number: u32) -> bool {
    bits >> number & 1 == 1
}

impl Cron {
    const fn is_hourly(&self) -> bool {
        self.hours == (1 << 24) - 1
    }

    fn matches_date(&self, date: NaiveDate) -> bool {
        let day = has(self.days, date.day());
        let weekday = has(self.weekdays, Weekday::num_days_from_sunday(&date.weekday()));
        let fits = if self.either_day { day || weekday } else { day && weekday };
        fits && has(self.months, date.month())
    }

    /// The last time up to `now` that the expression matches, in local time.
    fn last(&self, now: NaiveDateTime) -> Option<NaiveDateTime> {
        let of_day = |until: (u32, u32)| {
            let mut times = (0..=until.0).rev().filter(|hour| has(self.hours, *hour));
            let latest = |hour: u32| {
                let most = if hour == until.0 { until.1 } else { 59 };
                (0..=most).rev().find(|minute| has(self.minutes, *minute))
            };
            times.find_map(|hour| Some((hour, latest(hour)?)))
        };
        (0..=DAYS_BACK).find_map(|back| {
            let date = now.date().checked_sub_days(Days::new(back))?;
            let until = if back == 0 { (now.hour(), now.minute()) } else { (23, 59) };
            let (hour, minute) = self.matches_date(date).then(|| of_day(until))??;
            date.and_hms_opt(hour, minute, 0)
        })
    }

    /// The first time after the minute of `now` that the expression matches, in local time.
    fn next(&self, now: NaiveDateTime) -> Option<NaiveDateTime> {
        let start = now.checked_add_signed(MINUTE)?;
        let of_day = |from: (u32, u32)| {
            let mut times = (from.0..24).filter(|hour| has(self.hours, *hour));
            let first = |hour: u32| {
                let least = if hour == from.0 { from.1 } else { 0 };
                (least..60).find(|minute| has(self.minutes, *minute))
            };
            times.find_map(|hour| Some((hour, first(hour)?)))
        };
        (0..=DAYS_AHEAD).find_map(|ahead| {
            let date = start.date().checked_add_days(Days::new(ahead))?;
            let from = if ahead == 0 { (start.hour(), start.minute()) } else { (0, 0) };
            let (hour, minute) = self.matches_date(date).then(|| of_day(from))??;
            date.and_hms_opt(hour, minute, 0)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Timestamp {
        timestamp(text.parse().unwrap()).unwrap()
    }

    #[test]
    fn expressions_follow_crontab_semantics() {
        let last = |cron: &str, now: &str| {
            let found = cron.parse::<Cron>().unwrap().last(now.parse().unwrap());
            found.map(|it| it.to_string()).unwrap_or_default()
        };
        let now = "2026-03-01T10:07:30"; // a Sunday
        assert_eq!(last("*/5 * * * *", now), "2026-03-01 10:05:00");
        assert_eq!(last("30 22-23 * * *", now), "2026-02-28 23:30:00");
        assert_eq!(last("0 0 * * 7", now), "2026-03-01 00:00:00");
        assert_eq!(last("0 0 13 * fri", now), "2026-02-27 00:00:00", "one kind of day is enough");
        assert_eq!(last("0 12 24 dec *", now), "2025-12-24 12:00:00");
        assert_eq!(last("0 0 30 2 *", now), "", "never");
        assert_eq!(last("10/20 * * * *", now), "2026-03-01 09:50:00");
    }

    #[test]
    fn a_recurrence_uses_its_time_zone() {
        let nightly = CronSchedule::new("30 2 * * *", "Europe/Berlin").unwrap();
        let last = |now: &str| nightly.last(at(now), &TimeZoneDatabase::default());
        assert_eq!(last("2026-07-15T12:00:00Z"), Some(at("2026-07-15T00:30:00Z")));
        assert_eq!(last("2026-07-15T00:29:00Z"), Some(at("2026-07-14T00:30:00Z")));
        assert_eq!(last("2026-03-29T12:00:00Z"), Some(at("2026-03-29T01:30:00Z")), "left out");
        assert!(CronSchedule::new("30 2 * *", "UTC").is_err());
        assert!(CronSchedule::new("30 2 * * *", "Berlin").unwrap_err().contains("Europe/Berlin"));
    }

    /// All occurrences between two times according to `next`; also asserts that `last` agrees.
    fn all(cron: &str, zone: &str, (from, to): (&str, &str)) -> Vec<String> {
        let (times, zones) = (CronSchedule::new(cron, zone).unwrap(), TimeZoneDatabase::default());
        let (mut now, to, mut found) = (at(from), at(to), Vec::new());
        while let Some(next) = times.next(now, &zones).filter(|next| *next <= to) {
            assert_eq!(times.last(next, &zones), Some(next), "{cron}");
            let before = Timestamp(next.0 - 1);
            assert!(
                times.last(before, &zones) <= Some(now),
                "{cron}: {:?}",
                times.last(before, &zones)
            );
            found.push(next.to_string()[5..16].to_owned());
            now = next;
        }
        found
    }

    #[test]
    fn each_time_fires_once_across_daylight_saving_transitions() {
        let berlin = |cron, days| all(cron, "Europe/Berlin", days);
        let spring = ("2026-03-28T12:00:00Z", "2026-03-30T12:00:00Z");
        let autumn = ("2026-10-24T12:00:00Z", "2026-10-26T12:00:00Z");
        assert_eq!(berlin("30 2 * * *", spring), ["03-29T01:30", "03-30T00:30"]);
        assert_eq!(berlin("30 2 * * *", autumn), ["10-25T00:30", "10-26T01:30"]);
        assert_eq!(berlin("0 3 * * *", spring), ["03-29T01:00", "03-30T01:00"]);
        assert_eq!(berlin("0 2,3 * * *", spring), ["03-29T01:00", "03-30T00:00", "03-30T01:00"]);
        // An hourly expression follows UTC.
        assert_eq!(berlin("*/20 * * * *", spring).len(), 48 * 3);
        assert_eq!(berlin("*/20 * * * *", autumn).len(), 48 * 3);
        let howe = ("2026-04-04T00:00:00Z", "2026-04-06T00:00:00Z");
        assert_eq!(all("45 1 * * *", "Australia/Lord_Howe", howe), ["04-04T14:45", "04-05T15:15"]);
    }

    #[test]
    fn the_next_time_may_be_years_away_or_never_come() {
        let next = |cron| {
            CronSchedule::new(cron, "UTC")
                .unwrap()
                .next(at("2096-03-01T00:00:00Z"), &TimeZoneDatabase::default())
        };
        assert_eq!(next("0 0 29 2 *"), Some(at("2104-02-29T00:00:00Z")));
        assert_eq!(next("0 0 30 2 *"), None);
        assert_eq!(next("@monthly"), Some(at("2096-04-01T00:00:00Z")));
    }
}
