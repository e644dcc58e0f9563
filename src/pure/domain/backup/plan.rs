//! A volume's backup schedule, parsed from its labels. The node that runs the service makes the backups; managers detect
//! overdue ones.

use std::time::Duration;

use super::preset::DatabasePreset;
use super::retention::RetentionPolicy;
use crate::container::{Mount, MountKind};
use crate::service::cron::CronSchedule;
use crate::service::time_zone::TimeZoneDatabase;
use crate::text::duration::DurationSyntax;
use crate::{ServiceSpec, Timestamp};

const LABEL: &str = crate::labels::BACKUP_PREFIX;
/// The label that names the secret with the object store's credentials.
pub(crate) const BACKUP_CREDENTIALS: &str = crate::labels::BACKUP_CREDENTIALS;
/// The URL prefix of backup destinations in an object store.
const S3_URL_PREFIX: &str = "s3://";
/// How late a backup may be before it counts as overdue. Large volumes take a long time.
const OVERDUE_GRACE_PERIOD: Duration = Duration::from_secs(3 * 3600);
const MAX_COMMAND_TIMEOUT: Duration = Duration::from_secs(720 * 3600);

/// When and how a volume is backed up. An empty string means that the setting is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupPlan {
    /// The backup schedule, as a cron expression.
    pub schedule: String,
    /// The time zone of the schedule.
    pub timezone: String,
    /// The destination: a directory on the node, or an `s3://` URL.
    pub to: String,
    /// The retention policy for older backups.
    pub keep: String,
    /// A command in the service's container whose output is the backup, or the name of a [`DatabasePreset`].
    pub dump: String,
    /// A command in the service's container that reads the output of the dump command during a restore.
    pub load: String,
    /// A hook command that runs in the service's container before the volume is read.
    pub before: String,
    /// A hook command that runs in the service's container after the volume is read.
    pub after: String,
    /// The path of the passphrase file on the node.
    pub passphrase_file: String,
    /// The name of the secret with the object store's credentials.
    pub credentials: String,
    /// The service in whose container the backup's dump and hook commands run.
    pub service: String,
    /// How long each command may run, such as `30m`.
    pub timeout: String,
    /// `false` if dumps are not tested automatically.
    pub verify: String,
}

impl BackupPlan {
    /// Parses the backup plan in the labels of a mounted volume, if the labels include a backup schedule.
    pub fn of(mount: &Mount) -> Option<Self> {
        Self::from_labels(mount).filter(|plan| !plan.schedule.is_empty())
    }

    /// Parses the backup labels of a mounted volume, whether or not they include a schedule.
    pub fn from_labels(mount: &Mount) -> Option<Self> {
        let labels = mount.extra.get("VolumeOptions")?.get("Labels")?.as_object()?;
        let text = |name: &str| {
            let value = labels.get(&format!("{LABEL}{name}")).and_then(|it| it.as_str());
            value.unwrap_or_default().to_owned()
        };
        let plan = Self {
            schedule: text("schedule"),
            timezone: text("timezone"),
            to: text("to"),
            keep: text("keep"),
            dump: text("dump"),
            load: text("load"),
            before: text("pre"),
            after: text("post"),
            passphrase_file: text("passphrase-file"),
            credentials: text("credentials"),
            service: text("service"),
            timeout: text("timeout"),
            verify: text("verify"),
        };
        (mount.kind == MountKind::Volume).then_some(plan)
    }

    /// The backup plans of a service's volumes, each with the volume name from the spec.
    pub fn all(spec: &ServiceSpec) -> impl Iterator<Item = (&str, Self)> {
        let mounts = spec.task_template.containers().flat_map(|it| &it.mounts);
        mounts.filter_map(|mount| Some((mount.source.as_str(), Self::of(mount)?)))
    }

    /// The preset that makes the dumps, if the labels name one.
    pub fn preset(&self) -> Option<DatabasePreset> {
        DatabasePreset::named(&self.dump)
    }

    /// Whether the volume's dumps get automatic [restore tests](super::restore_test).
    pub fn tests_restores(&self) -> bool {
        self.verify != "false"
    }

    /// Parses the schedule in its time zone.
    pub fn recurrence(&self) -> Result<CronSchedule, String> {
        let zone = if self.timezone.is_empty() { "UTC" } else { &self.timezone };
        let times = CronSchedule::new(&self.schedule, zone);
        times.map_err(|reason| format!("{LABEL}schedule or {LABEL}timezone: {reason}"))
    }

    /// The latest scheduled time at or before `now`. If `zones` lacks the plan's time zone, the schedule is read in UTC: a
    /// backup at another hour is better than none.
    pub fn last_scheduled(
        &self,
        now: Timestamp,
        zones: &TimeZoneDatabase,
    ) -> Result<Option<Timestamp>, String> {
        let mut times = self.recurrence()?;
        if !zones.contains(times.zone()) {
            times = CronSchedule::new(&self.schedule, "UTC")?;
        }
        Ok(times.last(now, zones))
    }

    /// The timeout of each command in seconds; 0 if the labels set none.
    pub fn timeout_seconds(&self) -> Result<u64, String> {
        if self.timeout.is_empty() {
            return Ok(0);
        }
        timeout_seconds(&self.timeout).map_err(|reason| format!("{LABEL}timeout: {reason}"))
    }

    /// Validates the settings that do not depend on the node. Most of them count only in a schedule.
    pub fn check(&self) -> Result<(), String> {
        if !["", "true", "false"].contains(&self.verify.as_str()) {
            return Err(format!("{LABEL}verify: {:?}: expected true or false", self.verify));
        }
        if self.schedule.is_empty() {
            return Ok(());
        }
        self.recurrence()?;
        self.timeout_seconds()?;
        self.keep.parse::<RetentionPolicy>().map_err(|reason| format!("{LABEL}keep: {reason}"))?;
        if let Some(preset) = self.preset().filter(|_| !self.load.is_empty()) {
            let name = preset.name();
            return Err(format!(
                "{LABEL}load: the preset {name} loads its own dumps: remove this label"
            ));
        }
        if !self.to.starts_with('/') && !is_bucket(&self.to) {
            return Err(format!(
                "{LABEL}to: expected a directory of the node, such as /mnt/backup, or s3://BUCKET/PREFIX"
            ));
        }
        Ok(())
    }

    /// Returns the scheduled time of a backup that is overdue, if any. `last` is the time of the last backup, and `used`
    /// is the time since which the volume has been in use.
    pub fn overdue(
        &self,
        last: Timestamp,
        used: Timestamp,
        now: Timestamp,
        zones: &TimeZoneDatabase,
    ) -> Option<Timestamp> {
        let cutoff = now.0.checked_sub(u64::try_from(OVERDUE_GRACE_PERIOD.as_nanos()).ok()?)?;
        let due = self.last_scheduled(Timestamp(cutoff), zones).ok()??;
        (due > last && due >= used).then_some(due)
    }
}

/// Parses the timeout of a dump or a hook.
pub fn timeout_seconds(text: &str) -> Result<u64, String> {
    let seconds = DurationSyntax::Extended.parse_millis(text).map(|millis| millis.div_ceil(1000));
    let seconds = seconds.filter(|seconds| (1..=MAX_COMMAND_TIMEOUT.as_secs()).contains(seconds));
    seconds.ok_or_else(|| format!("{text:?}: expected a duration from 1s to 720h, such as 30m"))
}

/// Whether a backup destination is in an object store instead of a directory on the node.
pub fn is_bucket(destination: &str) -> bool {
    destination.starts_with(S3_URL_PREFIX)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn plan(labels: &serde_json::Value) -> Option<BackupPlan> {
        let options = json!({ "Labels": labels });
        let mount = json!({
            "Type": "volume", "Source": "db", "Target": "/data", "VolumeOptions": options,
        });
        BackupPlan::of(&serde_json::from_value(mount).unwrap())
    }

    #[test]
    fn plan_is_parsed_from_volume_labels() {
        let labels = |schedule: &str, zone: &str, to: &str| {
            let (schedule, zone) = (schedule.to_owned(), zone.to_owned());
            plan(&json!({
                "swarm.backup.schedule": schedule, "swarm.backup.timezone": zone,
                "swarm.backup.to": to, "other": "x",
            }))
            .unwrap()
        };
        assert_eq!(plan(&json!({"swarm.backup.to": "/backup"})), None);
        assert_eq!(labels("0 3 * * *", "", "/backup").check(), Ok(()));
        assert_eq!(labels("0 3 * * *", "Europe/Berlin", "s3://b/x").check(), Ok(()));
        for (wrong, name) in [
            (labels("0 3 * *", "", "/backup"), "schedule"),
            (labels("0 3 * * *", "Berlin", "/backup"), "Europe/Berlin"),
            (labels("0 3 * * *", "", "backup"), "swarm.backup.to"),
        ] {
            assert!(wrong.check().unwrap_err().contains(name), "{wrong:?}");
        }
    }

    #[test]
    fn a_preset_is_no_command_and_takes_no_load_command() {
        let plan = |dump: &str, load: &str| {
            let labels = json!({
                "swarm.backup.schedule": "@daily", "swarm.backup.to": "/backup",
                "swarm.backup.dump": dump, "swarm.backup.load": load,
            });
            plan(&labels).unwrap()
        };
        for name in ["postgres", "mysql", "mariadb", "redis", "valkey"] {
            assert!(plan(name, "").preset().is_some());
            assert!(plan(&format!("{name}; id"), "").preset().is_none());
            assert!(plan(name, "cat").check().unwrap_err().contains("swarm.backup.load"));
        }
        assert_eq!(plan("pg_dump", "psql").check(), Ok(()));
    }

    #[test]
    fn restore_tests_are_turned_off_by_false_only() {
        let plan = |verify: &str| BackupPlan { verify: verify.to_owned(), ..BackupPlan::default() };
        assert_eq!(["", "true", "false"].map(|it| plan(it).tests_restores()), [true, true, false]);
        assert_eq!(plan("false").check(), Ok(()));
        assert!(plan("off").check().unwrap_err().contains("swarm.backup.verify"));
    }

    #[test]
    fn a_timeout_is_a_positive_duration() {
        assert_eq!(["90", "1h30m", "1500ms"].map(timeout_seconds), [90, 5400, 2].map(Ok));
        for wrong in ["0", "-1s", "soon", "721h"] {
            let labels =
                json!({"swarm.backup.schedule": "0 3 * * *", "swarm.backup.timeout": wrong});
            assert!(plan(&labels).unwrap().check().unwrap_err().contains("swarm.backup.timeout"));
        }
    }

    #[test]
    fn a_backup_is_overdue_hours_after_its_time() {
        let hour = |hours: u64| {
            Timestamp(1_797_811_200_000_000_000).after(Duration::from_secs(hours * 3600))
        };
        let plan = plan(&json!({"swarm.backup.schedule": "0 3 * * *"})).unwrap();
        let before = hour(0);
        let zones = TimeZoneDatabase::default();
        assert_eq!(plan.overdue(before, before, hour(5), &zones), None, "it may still be written");
        assert_eq!(plan.overdue(before, before, hour(7), &zones), Some(hour(3)));
        assert_eq!(plan.overdue(hour(3), before, hour(7), &zones), None, "it was made");
        assert_eq!(plan.overdue(before, hour(4), hour(7), &zones), None, "the service is newer");
        let unknown = BackupPlan { timezone: "Europe/Nowhere".to_owned(), ..plan };
        assert_eq!(unknown.last_scheduled(hour(7), &zones), Ok(Some(hour(3))), "as in UTC");
    }
}
