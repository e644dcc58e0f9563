//! Backup retention: keeps the newest backup of each of the last hours, days, weeks, months and years.
//!
//! Only backups of one data set and one kind, files or dump, are counted together. A cache has no data set, so its backups are
//! counted for each node.

use std::collections::BTreeSet;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::name::BackupName;
use super::plan::BackupPlan;
use crate::collections::DynSort as _;
use crate::service::cron::CronSchedule;

/// A function that maps a timestamp to the name of the retention period that contains it, such as its day or month.
type PeriodName = fn(&str) -> String;

/// The number of backups to keep for each kind of period. If all numbers are zero, every backup is kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionPolicy {
    last: usize,
    hourly: usize,
    daily: usize,
    weekly: usize,
    monthly: usize,
    yearly: usize,
}

/// Reads `daily=7,weekly=4`, or a number of backups.
impl FromStr for RetentionPolicy {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut keep = Self::default();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let (name, count) = part.split_once('=').unwrap_or(("last", part));
            let field = match name.trim() {
                "last" => &mut keep.last,
                "hourly" => &mut keep.hourly,
                "daily" => &mut keep.daily,
                "weekly" => &mut keep.weekly,
                "monthly" => &mut keep.monthly,
                "yearly" => &mut keep.yearly,
                _ => {
                    return Err(format!(
                        "keep: {name:?}: expected last, hourly, daily, weekly, monthly or yearly, such as daily=7,weekly=4"
                    ));
                }
            };
            *field = count.trim().parse().ok().filter(|count| *count > 0).ok_or_else(|| {
                format!("keep: {count:?} is not a number of backups, as in daily=7,weekly=4")
            })?;
        }
        Ok(keep)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionOwner {
    /// Others may only lengthen this retention.
    Admin(ScheduledRetention),
    Deployer,
}

/// A retention policy, with the schedule that says how much time a number of backups covers. Both are as in their labels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ScheduledRetention {
    pub keep: String,
    /// Empty for backups by hand.
    pub schedule: String,
}

impl ScheduledRetention {
    /// Returns the retention in a volume's labels. A schedule without a policy keeps all backups.
    pub fn of(plan: BackupPlan) -> Option<Self> {
        let BackupPlan { keep, schedule, .. } = plan;
        (!keep.is_empty() || !schedule.is_empty()).then_some(Self { keep, schedule })
    }

    /// Checks that `other` keeps backups at least as long as this retention.
    pub fn check_not_shortened_by(&self, other: &Self) -> Result<(), String> {
        let (own, new): (RetentionPolicy, RetentionPolicy) =
            (self.keep.parse().unwrap_or_default(), other.keep.parse()?);
        let counts =
            |it: RetentionPolicy| [it.last, it.hourly, it.daily, it.weekly, it.monthly, it.yearly];
        let Self { keep, schedule } = self;
        if new == RetentionPolicy::default() {
            return Ok(());
        }
        if own == RetentionPolicy::default() {
            return Err("an admin keeps all of them, so set no retention".to_owned());
        }
        if counts(own).into_iter().zip(counts(new)).any(|(own, new)| new < own) {
            return Err(format!("an admin keeps {keep}, so keep at least that"));
        }
        if own.last == 0 || other.schedule.is_empty() || other.schedule == *schedule {
            return Ok(());
        }
        let span = |schedule: &str, count| {
            CronSchedule::new(schedule, "UTC").map(|it| it.shortest_span(count))
        };
        let covered = span(&other.schedule, new.last)?;
        if span(schedule, own.last).is_ok_and(|it| it <= covered) {
            return Ok(());
        }
        Err(format!(
            "an admin keeps {keep}, which the schedule {:?} would replace sooner, so keep more backups or make them less often",
            other.schedule
        ))
    }
}

/// Lists the backups that expire now that the new backup `made` is stored. The retention policy counts file backups and
/// dumps separately, and also the backups of unrelated volumes that share a name. The new backup never expires. Those with
/// a later date, from a wrong clock, neither expire nor count.
pub fn expired_backups(
    made: &BackupName,
    stored: &[BackupName],
    keep: &RetentionPolicy,
) -> Vec<BackupName> {
    if *keep == RetentionPolicy::default() {
        return Vec::new();
    }
    let mut group: Vec<_> =
        stored.iter().filter(|it| may_displace(made, it) && it.time <= made.time).collect();
    group.dyn_sort_by(|a, b| b.cmp(a));
    let periods: [(usize, PeriodName); 6] = [
        (keep.last, str::to_owned),
        (keep.hourly, |stamp| stamp[..13].to_owned()),
        (keep.daily, |stamp| stamp[..10].to_owned()),
        (keep.weekly, week),
        (keep.monthly, |stamp| stamp[..7].to_owned()),
        (keep.yearly, |stamp| stamp[..4].to_owned()),
    ];
    let mut kept = BTreeSet::from([made]);
    for (count, period) in periods {
        let mut seen = BTreeSet::new();
        for backup in &group {
            if seen.len() < count && seen.insert(period(&backup.time_text())) {
                kept.insert(backup);
            }
        }
    }
    group.into_iter().filter(|it| !kept.contains(it)).cloned().collect()
}

/// Like [`expired_backups`], but the `extras` among the stored backups displace only each other. Otherwise a deployer could
/// remove the backups that an admin keeps by making enough new ones.
pub fn expired_beside_extras(
    made: &BackupName,
    stored: &[BackupName],
    extras: &[BackupName],
    keep: &RetentionPolicy,
) -> Vec<BackupName> {
    let regular: Vec<_> = stored.iter().filter(|it| !extras.contains(it)).cloned().collect();
    let mut expired = expired_backups(made, stored, keep);
    expired.retain(|it| extras.contains(it));
    expired.extend(expired_backups(made, &regular, keep));
    expired
}

/// Whether the retention policy counts the new backup `made` in the same group as the backup `other`, so that `other` may
/// expire.
///
/// Backups of earlier releases name no node, and are grouped with all backups that have no data set ID (which identifies
/// a volume's write history).
fn may_displace(made: &BackupName, other: &BackupName) -> bool {
    let are_untracked =
        made.volume == other.volume && made.data_set.is_none() && other.node.is_none();
    made.kind == other.kind && (made.has_same_data(other) || are_untracked)
}

/// The number of the week that contains a time; weeks begin on Monday.
fn week(stamp: &str) -> String {
    let number = |range: std::ops::Range<usize>| stamp[range].parse::<i64>().unwrap_or_default();
    let (year, month, day) = (number(0..4), number(5..7), number(8..10));
    // Count the days since 1 March of the year 0. January and February are treated as months of the previous year.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 1;
    // The first of March of the year 0 was a Wednesday.
    ((days + 2) / 7).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Timestamp;
    use crate::backup::name::BackupKind;

    const DAY: u64 = 86_400 * 1_000_000_000;
    /// Monday, 2026-12-21, at midnight.
    const MONDAY: u64 = 1_797_811_200 * 1_000_000_000;

    fn backup(days_ago: u64, node: &str, data_set: &str) -> BackupName {
        let time = Timestamp(MONDAY - days_ago * DAY);
        BackupName::new("db", time, node, data_set.parse().ok(), BackupKind::Files)
    }

    #[test]
    fn the_newest_of_each_period_stays() {
        let at = |days| backup(days, "a", "new-00000001");
        let all: Vec<_> = (0..40).map(at).collect();
        let left = |keep: &str| {
            let gone = expired_backups(&at(0), &all, &keep.parse().unwrap());
            all.iter().filter(|it| !gone.contains(it)).cloned().collect::<Vec<_>>()
        };
        assert_eq!(left("2"), [at(0), at(1)]);
        assert_eq!(left("daily=2,weekly=3"), [at(0), at(1), at(8)]);
        assert_eq!(left("monthly=2"), [at(0), at(21)]);
        assert_eq!(left("").len(), 40);
    }

    #[test]
    fn a_backup_displaces_only_those_of_its_data_set_and_kind() {
        let before_a_move = backup(3, "a", "new-00000001");
        let of_an_earlier_release = BackupName { node: None, ..backup(9, "", "") };
        let stored = [
            backup(0, "b", "new-00000001"),
            backup(0, "c", ""),
            BackupName { kind: BackupKind::Dump, ..backup(1, "b", "new-00000001") },
            backup(1, "b", "new-00000002"),
            backup(2, "b", "new-00000002"),
            backup(2, "d", ""),
            before_a_move.clone(),
            of_an_earlier_release.clone(),
        ];
        let keep = "1".parse().unwrap();
        assert_eq!(expired_backups(&stored[0], &stored, &keep), [before_a_move]);
        assert_eq!(expired_backups(&stored[1], &stored, &keep), [of_an_earlier_release]);
    }

    #[test]
    fn a_backup_from_the_future_does_not_displace_the_new_one() {
        let stored = [backup(0, "a", "new-00000001"), backup(5, "b", "new-00000001")];
        assert_eq!(expired_backups(&stored[1], &stored, &"1".parse().unwrap()), []);
    }

    #[test]
    fn extra_backups_expire_but_displace_no_regular_one() {
        let all: Vec<_> = (0..7).map(|days| backup(days, "a", "new-00000001")).collect();
        for (mask, keep) in (0..1 << all.len()).flat_map(|it| [(it, "2"), (it, "daily=3")]) {
            let of_kind = |bit| {
                Vec::from_iter(
                    (0..).zip(&all).filter(|it| mask >> it.0 & 1 == bit).map(|it| it.1.clone()),
                )
            };
            let (regular, extras, keep) = (of_kind(0), of_kind(1), keep.parse().unwrap());
            let (gone, others): (Vec<_>, Vec<_>) =
                expired_beside_extras(&all[0], &all, &extras, &keep)
                    .into_iter()
                    .partition(|it| extras.contains(it));
            assert_eq!(others, expired_backups(&all[0], &regular, &keep));
            assert!(extras.len() - gone.len() <= 3 && !gone.contains(&all[0]));
        }
    }

    fn retention(keep: &str, schedule: &str) -> ScheduledRetention {
        ScheduledRetention { keep: keep.to_owned(), schedule: schedule.to_owned() }
    }

    #[test]
    fn a_policy_that_is_not_shorter_expires_no_other_backup() {
        let all: Vec<_> = (0..400).map(|days| backup(days, "a", "new-00000001")).collect();
        let expired = |keep: &str| {
            BTreeSet::from_iter(expired_backups(&all[0], &all, &keep.parse().unwrap()))
        };
        let policies = [
            "",
            "1",
            "30",
            "60",
            "daily=7",
            "daily=9",
            "daily=7,weekly=4",
            "30,monthly=6",
            "yearly=1",
        ];
        let mut accepted = 0;
        for (own, other) in policies.iter().flat_map(|own| policies.map(|other| (own, other))) {
            if retention(own, "@daily").check_not_shortened_by(&retention(other, "@daily")).is_ok()
            {
                assert!(expired(other).is_subset(&expired(own)), "{own} to {other}");
                accepted += 1;
            }
        }
        assert_eq!(accepted, 24);
    }

    #[test]
    fn a_number_of_backups_must_cover_as_much_time_with_another_schedule() {
        for (own, other, is_allowed) in [
            (("30", "@daily"), ("30", "0 4 * * *"), true),
            (("30", "@daily"), ("30", "@weekly"), true),
            (("30", "@daily"), ("30", ""), true),
            (("30", "@daily"), ("720", "@hourly"), true),
            (("30", "@daily"), ("719", "@hourly"), false),
            (("30", "@daily"), ("60", "* * 5 1 *"), false),
            (("30", "0 3,4 * * *"), ("30", "@hourly"), false),
            (("30", ""), ("30", "@daily"), false),
            (("daily=30", "@daily"), ("daily=30", "* * * * *"), true),
        ] {
            let result =
                retention(own.0, own.1).check_not_shortened_by(&retention(other.0, other.1));
            assert_eq!(result.is_ok(), is_allowed, "{own:?} to {other:?}");
        }
    }

    #[test]
    fn an_invalid_policy_reports_the_expected_syntax() {
        for wrong in ["dayly=7", "daily=0", "daily=x", "-1"] {
            assert!(
                wrong.parse::<RetentionPolicy>().unwrap_err().contains("daily=7,weekly=4"),
                "{wrong}"
            );
        }
    }
}
