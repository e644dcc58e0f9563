//! Scheduled autoscaling: time windows in which a service has different replica bounds. Start and end are cron
//! expressions in a time zone, as in KEDA.
//!
//! Start and end are compared as local times, so a daylight saving transition between them does no harm.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::cron::CronSchedule;
use super::time_zone::TimeZoneDatabase;
use crate::Timestamp;

/// A recurring time window in which an autoscaled service has different replica bounds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct ScalingSchedule {
    /// The cron expression for the times at which the scheduled scaling window starts.
    pub start: String,
    /// The cron expression for the times at which the scheduled scaling window ends.
    pub end: String,
    /// The time zone of start and end, such as `Europe/Berlin`.
    #[serde(default = "ScalingSchedule::utc")]
    pub timezone: String,
    /// The autoscaler's minimum number of replicas during the scheduled window; the window leaves the minimum unchanged
    /// if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min: Option<u64>,
    /// The autoscaler's maximum number of replicas during the scheduled window; the window leaves the maximum unchanged
    /// if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<u64>,
}

impl ScalingSchedule {
    /// The default time zone.
    pub fn utc() -> String {
        "UTC".to_owned()
    }

    pub fn check(&self) -> Result<(), String> {
        let cron = |name, text: &str| {
            CronSchedule::new(text, "UTC").map_err(|wrong| format!("schedule: {name}: {wrong}"))
        };
        cron("start", &self.start)?;
        cron("end", &self.end)?;
        if self.start == self.end {
            return Err("schedule: start and end must differ".to_owned());
        }
        CronSchedule::new(&self.start, &self.timezone)
            .map_err(|wrong| format!("schedule: {wrong}"))?;
        if self.min.is_none() && self.max.is_none() {
            return Err("schedule: specify the number of tasks: min, max or both".into());
        }
        if self.min.zip(self.max).is_some_and(|(min, max)| min > max) || self.max == Some(0) {
            return Err("schedule: expected 1 <= min <= max".to_owned());
        }
        Ok(())
    }

    /// Whether the window is active at a time: its last start is later than its last end.
    pub fn is_active(&self, now: Timestamp, zones: &TimeZoneDatabase) -> bool {
        let times = |cron| CronSchedule::new(cron, &self.timezone);
        let (Ok(start), Ok(end)) = (times(&self.start), times(&self.end)) else { return false };
        start.last_local(now, zones) > end.last_local(now, zones)
    }
}

/// Parses the command-line syntax: `start=0 8 * * 1-5,end=0 18 * * 1-5,timezone=Europe/Berlin,min=10`.
impl FromStr for ScalingSchedule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut members: Vec<(&str, String)> = Vec::new();
        for part in text.split(',') {
            if let Some((name, value)) = part.split_once('=') {
                members.push((name.trim(), value.trim().to_owned()));
                continue;
            }
            // A part without an equals sign continues a cron expression, which may have commas.
            let Some((_, value)) = members.last_mut() else {
                let like = "start=0 8 * * 1-5,end=0 18 * * 1-5,timezone=Europe/Berlin,min=10";
                return Err(format!("expected something like {like:?}"));
            };
            *value = format!("{value},{part}");
        }
        let empty = String::new;
        let (start, end, timezone) = (empty(), empty(), Self::utc());
        let mut schedule = Self { start, end, timezone, min: None, max: None };
        for (name, value) in members {
            let count = || {
                let number = value.parse::<u64>();
                number.map(Some).map_err(|_| format!("{name}: {value:?} is not a number of tasks"))
            };
            match name {
                "start" => schedule.start.clone_from(&value),
                "end" => schedule.end.clone_from(&value),
                "timezone" | "tz" => schedule.timezone.clone_from(&value),
                "min" => schedule.min = count()?,
                "max" => schedule.max = count()?,
                _ => return Err(format!("{name}: expected start, end, timezone, min or max")),
            }
        }
        schedule.check().map(|()| schedule)
    }
}

impl fmt::Display for ScalingSchedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "start={},end={},timezone={}", self.start, self.end, self.timezone)?;
        self.min.map_or(Ok(()), |min| write!(f, ",min={min}"))?;
        self.max.map_or(Ok(()), |max| write!(f, ",max={max}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Timestamp {
        let time: chrono::DateTime<chrono::Utc> = text.parse().unwrap();
        Timestamp(time.timestamp_nanos_opt().unwrap().try_into().unwrap())
    }

    #[test]
    fn office_hours_follow_the_time_zone_in_summer_and_winter() {
        let text = "start=0 8 * * mon-fri,end=0 18 * * 1,2,3,4,5,timezone=Europe/Berlin,min=10";
        let office: ScalingSchedule = text.parse().unwrap();
        assert_eq!(office.to_string(), text);
        for (time, is_active) in [
            ("2026-07-15T05:59:59Z", false),
            ("2026-07-15T06:00:00Z", true),
            ("2026-07-15T15:59:59Z", true),
            ("2026-07-15T16:00:00Z", false),
            ("2026-01-15T06:30:00Z", false),
            ("2026-01-15T07:00:00Z", true),
            ("2026-01-17T09:00:00Z", false), // a Saturday
        ] {
            assert_eq!(
                office.is_active(at(time), &TimeZoneDatabase::default()),
                is_active,
                "{time}"
            );
        }
    }

    #[test]
    fn an_invalid_schedule_is_rejected_with_advice() {
        let wrong = |text: &str| text.parse::<ScalingSchedule>().unwrap_err();
        let good = "start=0 8 * * *,end=0 18 * * *,min=2";
        assert_eq!(good.parse::<ScalingSchedule>().unwrap().timezone, "UTC");
        for (text, part) in [
            ("0 8 * * *", "something like"),
            ("start=0 8 * *,end=0 18 * * *,min=2", "not a cron expression"),
            ("start=0 24 * * *,end=0 18 * * *,min=2", "not a list of values from 0 to 23"),
            ("start=0 8-5 * * *,end=0 18 * * *,min=2", "not a list of values from 0 to 23"),
            ("start=*/0 8 * * *,end=0 18 * * *,min=2", "not a list of values from 0 to 59"),
            ("start=0 8 * * *,end=0 8 * * *,min=2", "start and end must differ"),
            ("start=0 8 * * *,end=0 18 * * *", "the number of tasks"),
            ("start=0 8 * * *,end=0 18 * * *,min=3,max=2", "min <= max"),
            ("start=0 8 * * *,end=0 18 * * *,min=2,timezone=Berlin", "not a time zone"),
            ("start=0 8 * * *,end=0 18 * * *,mni=2", "expected start"),
        ] {
            assert!(wrong(text).contains(part), "{text}: {}", wrong(text));
        }
    }
}
