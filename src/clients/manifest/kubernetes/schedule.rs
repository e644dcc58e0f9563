//! Converts the schedule of a CronJob, which Kubernetes parses with robfig/cron, to one with the same times in crontab(5).
//!
//! In both, a date must match the day of the month *and* the weekday if either field is a wildcard, and otherwise only one
//! of them. crontab counts each field that begins with `*` as a wildcard, including `*/2`; robfig/cron does not count
//! steps. Its weekdays also end at 6, whereas crontab's end at 7, a second number for Sunday.

/// Converts a Kubernetes CronJob schedule to the equivalent schedule in standard crontab syntax. A schedule that means
/// the same in both dialects is returned unchanged.
pub(super) fn to_crontab(schedule: &str) -> String {
    let schedule = schedule.replace('?', "*");
    let fields: Vec<&str> = schedule.split_whitespace().collect();
    let [minute, hour, day, month, weekday] = fields[..] else { return schedule };
    let bounded: Vec<String> = weekday.split(',').map(end_step_on_saturday).collect();
    let (mut new_day, mut new_weekday) = (day.to_owned(), bounded.join(","));
    let has_wildcard = is_wildcard(day) || is_wildcard(weekday);
    for (field, range) in [(&mut new_day, "1-31"), (&mut new_weekday, "0-6")] {
        if !has_wildcard && field.starts_with('*') {
            field.replace_range(..1, range);
        } else if is_wildcard(field) && !field.starts_with('*') {
            "*".clone_into(field);
        }
    }
    if new_day == day && new_weekday == weekday {
        return schedule;
    }
    format!("{minute} {hour} {new_day} {month} {new_weekday}")
}

/// Whether robfig/cron, the cron library that Kubernetes uses, treats a schedule field as a wildcard.
fn is_wildcard(field: &str) -> bool {
    field.split(',').any(|part| matches!(part, "*" | "*/1"))
}

/// Makes the end of an open-ended weekday range in a cron schedule explicit: `1/2` becomes `1-6/2`, which ends on
/// Saturday.
fn end_step_on_saturday(part: &str) -> String {
    match part.split_once('/') {
        Some((first, step)) if !first.contains(['*', '-']) => format!("{first}-6/{step}"),
        Some(_) | None => part.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedule_is_rewritten_only_where_crontab_would_mean_other_days() {
        for (schedule, crontab) in [
            ("0 0 */2 * 1", "0 0 1-31/2 * 1"),
            ("0 0 1 * */2", "0 0 1 * 0-6/2"),
            ("0 0 1,* * 1", "0 0 * * 1"),
            ("0 0 ? * 1/2", "0 0 * * 1-6/2"),
        ] {
            assert_eq!(to_crontab(schedule), crontab);
        }
        for same in ["0  0 */2 * *", "*/5 * * * *", "0 0 13 * fri", "@every 1h", "@daily", "0 0"] {
            assert_eq!(to_crontab(same), same);
        }
    }
}
