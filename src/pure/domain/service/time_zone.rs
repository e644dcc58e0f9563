//! Time zones and their rules.
//!
//! Governments change the rules several times a year, so the host's time zone database takes precedence over the one that is
//! compiled into the program. Specs store only a zone's name, and parsing a spec never depends on the host: a zone that one
//! host lacks only keeps that host from evaluating the schedule.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use chrono::{DateTime, NaiveDateTime, Offset as _, TimeDelta, TimeZone as _, Utc};
use chrono_tz::Tz;

/// The prefixes, such as `Europe`, with which the names of new zones in the IANA time zone database begin.
const AREAS: [&str; 10] = [
    "Africa",
    "America",
    "Antarctica",
    "Arctic",
    "Asia",
    "Atlantic",
    "Australia",
    "Europe",
    "Indian",
    "Pacific",
];
/// The maximum length of the part of a zone's name after its area.
const MAX_LOCATION_LENGTH: usize = 64;

/// The name of a time zone, such as `Europe/Berlin`. The name is well-formed, but a host may have no rules for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeZoneName(String);

impl FromStr for TimeZoneName {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let is_location = |location: &str| {
            (1..=MAX_LOCATION_LENGTH).contains(&location.len())
                && location.bytes().all(|it| it.is_ascii_alphanumeric() || b"/_-+".contains(&it))
        };
        let is_well_formed = name
            .split_once('/')
            .is_some_and(|(area, location)| AREAS.contains(&area) && is_location(location));
        if is_well_formed || is_built_in(name) {
            return Ok(Self(name.to_owned()));
        }
        Err(format!("{name:?} is not a time zone, such as Europe/Berlin or UTC"))
    }
}

impl TimeZoneName {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Whether the rules of a zone are compiled into the program, so that every host knows the zone.
pub fn is_built_in(name: &str) -> bool {
    name.parse::<Tz>().is_ok()
}

/// The offsets of one time zone from UTC, in seconds, over a period around the present.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UtcOffsets {
    /// The offset before the first transition.
    pub initial: i32,
    /// The transitions in ascending order: the Unix time in seconds, and the offset from then on.
    pub transitions: Vec<(i64, i32)>,
}

/// The rules of all time zones that a host knows. The default has only the built-in rules. Cheap to clone.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TimeZoneDatabase {
    of_host: Arc<BTreeMap<String, Arc<UtcOffsets>>>,
}

impl fmt::Debug for TimeZoneDatabase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TimeZoneDatabase").field("zones_of_host", &self.of_host.len()).finish()
    }
}

impl TimeZoneDatabase {
    /// Creates a database in which a host's rules, by zone name, take precedence over the built-in ones.
    pub fn new(of_host: BTreeMap<String, Arc<UtcOffsets>>) -> Self {
        Self { of_host: Arc::new(of_host) }
    }

    /// Whether the database has rules for a zone.
    pub fn contains(&self, name: &str) -> bool {
        self.rules(name).is_some()
    }

    /// The rules of a zone; `None` if neither the host nor the program has any.
    pub(super) fn rules(&self, name: &str) -> Option<TimeZoneRules<'_>> {
        let of_host = self.of_host.get(name).map(|offsets| TimeZoneRules::Host(offsets));
        of_host.or_else(|| name.parse().ok().map(TimeZoneRules::BuiltIn))
    }
}

/// The rules that convert between UTC and the local time of one time zone.
#[derive(Clone, Copy, Debug)]
pub(super) enum TimeZoneRules<'a> {
    Host(&'a UtcOffsets),
    BuiltIn(Tz),
}

/// The UTC times at which the clocks of a time zone show a given local time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LocalTimeMapping {
    /// The local time occurs once.
    Unique(DateTime<Utc>),
    /// The local time occurs twice, because the clocks are set back.
    Repeated(DateTime<Utc>, DateTime<Utc>),
    /// The local time does not occur, because the clocks are set forward. The value is the UTC time at which it would
    /// have occurred without that transition.
    Skipped(DateTime<Utc>),
}

impl TimeZoneRules<'_> {
    fn offset(self, at: DateTime<Utc>) -> TimeDelta {
        let seconds = match self {
            Self::Host(UtcOffsets { initial, transitions }) => {
                let last = transitions.iter().rfind(|(since, _)| *since <= at.timestamp());
                last.map_or(*initial, |(_, offset)| *offset)
            }
            Self::BuiltIn(zone) => {
                zone.offset_from_utc_datetime(&at.naive_utc()).fix().local_minus_utc()
            }
        };
        TimeDelta::seconds(seconds.into())
    }

    pub(super) fn local(self, at: DateTime<Utc>) -> NaiveDateTime {
        (at + self.offset(at)).naive_utc()
    }

    pub(super) fn utc(self, local: NaiveDateTime) -> LocalTimeMapping {
        // No offset is a whole day, and transitions are weeks apart: one of these two offsets applies.
        let [before, after] = [-1, 1].map(|days| {
            let offset = self.offset(local.and_utc() + TimeDelta::days(days));
            local.and_utc() - offset
        });
        match (self.local(before) == local, self.local(after) == local) {
            (true, true) if before != after => LocalTimeMapping::Repeated(before, after),
            (true, _) => LocalTimeMapping::Unique(before),
            (false, true) => LocalTimeMapping::Unique(after),
            (false, false) => LocalTimeMapping::Skipped(before),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Timestamp;
    use crate::service::cron::CronSchedule;

    const DECEMBER_2026: Timestamp = Timestamp(1_796_083_200_000_000_000);

    fn next_noon(zone: &str, zones: &TimeZoneDatabase) -> Option<String> {
        let noon = CronSchedule::new("0 12 * * *", zone).unwrap();
        noon.next(DECEMBER_2026, zones).map(|it| it.to_string()[..16].to_owned())
    }

    #[test]
    fn rules_of_the_host_take_precedence_and_built_in_rules_are_the_fallback() {
        let fixed =
            |hours: i32| Arc::new(UtcOffsets { initial: hours * 3600, transitions: vec![] });
        let of_host = [("America/Vancouver", fixed(-7)), ("America/Nowhere", fixed(-3))];
        let host = TimeZoneDatabase::new(of_host.map(|(name, it)| (name.to_owned(), it)).into());
        assert_eq!(next_noon("America/Vancouver", &host).unwrap(), "2026-12-01T19:00");
        assert_eq!(next_noon("America/Nowhere", &host).unwrap(), "2026-12-01T15:00");
        assert_eq!(next_noon("Europe/Berlin", &host).unwrap(), "2026-12-01T11:00");
        assert_eq!(next_noon("America/Nowhere", &TimeZoneDatabase::default()), None);
    }

    #[test]
    fn zone_names_are_parsed_without_a_host() {
        for name in ["UTC", "Etc/GMT+5", "America/Argentina/Ushuaia", "America/Nowhere"] {
            assert_eq!(name.parse::<TimeZoneName>().unwrap().as_str(), name);
        }
        for name in ["", "Berlin", "Mars/Olympus", "Europe/", "Europe/../x", "Europe/New York"] {
            assert!(name.parse::<TimeZoneName>().is_err(), "{name}");
        }
    }
}
