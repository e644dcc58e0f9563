//! Tests of when backups are tested, and of what follows from the results.

use proptest::prelude::*;

use super::RestoreTestOutcome::{Failed, Passed, Skipped};
use super::*;
use crate::backup::name::BackupKind;
use crate::backup::retention::expired_backups;

fn backup(hour: u64) -> BackupName {
    let time = Timestamp(1_797_811_200_000_000_000).after(Duration::from_secs(hour * 3600));
    BackupName::new("db", time, "a", "new-00000001".parse().ok(), BackupKind::Dump)
}

fn conditions(image: u8) -> RestoreTestConditions {
    let (image, location) = (image.to_string(), "/backup".to_owned());
    RestoreTestConditions { image, location, data_set: None, loader: DumpLoader::Preset }
}

fn result(outcome: RestoreTestOutcome, details: &str) -> RestoreTest {
    let time = "2027-01-05T03:00:40Z".to_owned();
    RestoreTest { outcome, time, seconds: 40, details: details.to_owned() }
}

fn plan(schedule: &str, dump: &str, load: &str, verify: &str) -> BackupPlan {
    let [schedule, dump, load, verify] = [schedule, dump, load, verify].map(str::to_owned);
    BackupPlan { schedule, dump, load, verify, ..BackupPlan::default() }
}

#[test]
fn only_a_passed_test_is_called_restored() {
    let text = |outcome, details| Verification(Some(&result(outcome, details))).to_string();
    assert_eq!(Verification(None).to_string(), "checksum only");
    assert_eq!(text(Passed, ""), "restored on 2027-01-05 in 40s");
    assert_eq!(text(Failed, "no role"), "restore failed on 2027-01-05: no role");
    assert_eq!(text(Skipped, "no room"), "checksum only; no restore was tested: no room");
}

#[test]
fn a_dump_is_tested_by_its_preset_or_by_the_command_that_its_labels_pair_it_with() {
    let own = [plan("", "", "", ""), plan("@daily", "dump", "load", "true")];
    assert_eq!(DumpLoader::for_test("postgres", &[]), Some(DumpLoader::Preset));
    assert_eq!(DumpLoader::for_test("dump", &own), Some(DumpLoader::Command("load".to_owned())));
    assert_eq!(DumpLoader::for_test("other", &own), None);
    assert_eq!(DumpLoader::for_test("", &[plan("@daily", "", "load", "")]), None);
    assert_eq!(DumpLoader::for_test("postgres", &[plan("", "", "", "false")]), None);
}

#[test]
fn another_kind_of_backup_by_hand_does_not_end_the_tests_of_a_schedule() {
    let scheduled = [plan("@daily", "postgres", "", "")];
    assert!(!ends_tests("", &scheduled) && !ends_tests("dump", &scheduled) && !ends_tests("", &[]));
    assert!(ends_tests("", &[plan("@daily", "", "", "")]) && ends_tests("dump", &[]));
}

#[test]
fn a_result_is_replaced_only_by_that_of_a_backup_that_is_not_older() {
    let (mut history, now) = (RestoreTestHistory::default(), backup(9).time);
    history.record(&backup(5), &conditions(0), &result(Failed, "why"), now);
    history.record(&backup(4), &conditions(0), &result(Passed, ""), now);
    history.record(&backup(6), &conditions(0), &result(Skipped, "no room"), now);
    assert_eq!((history.status.failure(), &*history.status.skipped), (Some("why"), "no room"));
    // The clock was wrong when the failed backup was made.
    history.record(&backup(2), &conditions(0), &result(Passed, ""), backup(2).time);
    assert_eq!((history.status.failure(), &*history.status.skipped), (None, ""));
    assert!(history.is_due(&backup(1), &conditions(0)));
}

proptest! {
    /// Each step is a backup: the hours since the last one, its image, and what a test of it would find.
    #[test]
    fn backups_are_tested_when_needed_and_the_last_that_passed_is_kept(
        steps in prop::collection::vec(
            (1..60_u64, 0..2_u8, prop::sample::select(vec![Passed, Passed, Passed, Failed, Skipped])),
            1..40,
        ),
        keep in prop::sample::select(vec!["1", "3", "daily=2", "weekly=1"]),
    ) {
        let (mut history, mut hour) = (RestoreTestHistory::default(), 0);
        let (mut stored, mut passed) = (Vec::new(), Vec::new());
        let mut last: Option<(u64, u8, RestoreTestOutcome)> = None;
        for (hours, image, outcome) in steps {
            hour += hours;
            let made = backup(hour);
            stored.push(made.clone());
            let is_covered = last.is_some_and(|it| it.2 == Passed && it.1 == image && hour - it.0 < 166);
            prop_assert_eq!(history.is_due(&made, &conditions(image)), !is_covered);
            if !is_covered {
                history.record(&made, &conditions(image), &result(outcome, "x"), made.time);
                last = (outcome != Skipped).then_some((hour, image, outcome)).or(last);
                passed.extend((outcome == Passed).then(|| made.clone()));
            }
            prop_assert_eq!(history.status.failure().is_some(), last.is_some_and(|it| it.2 == Failed));
            let expired = expired_backups(&made, &stored, &keep.parse().unwrap());
            let spared = last_passed(&made, &expired, &passed);
            stored.retain(|it| !expired.contains(it) || Some(it) == spared);
            prop_assert!(passed.last().is_none_or(|it| stored.contains(it)));
            prop_assert!(stored.len() <= 4);
        }
    }
}
