//! Scheduled backups of the volumes that are in use on this node. A volume's labels give the schedule and the
//! destination, so the node needs no manager for backups; it only reports their state.
//!
//! A new volume, or a new data set of one, is backed up at once. A node runs one backup at a time, but starts the next beside one
//! that takes longer than a minute. A backup waits for a running backup or load of the same volume, and a load waits up to 10
//! minutes for a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use swarm_domain::admission::MountAccess;
use swarm_domain::backup::container::BackupServiceSelector;
use swarm_domain::backup::plan::{BackupPlan, is_bucket};
use swarm_domain::collections::{CollectMap as _, DynSort as _};
use swarm_domain::node::assignment::AssignmentItem;
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::volume::data_set::VolumeDataSetId;
use swarm_domain::volume::{BackupState, volume_name};
use swarm_domain::{TaskState, Timestamp};
use swarm_env::{Instant, files};
use swarm_wire::node::VolumeBackup;

use crate::VolumeManager;
use crate::error::VolumeError;
use crate::restore::restore_test::{PendingTest, SCHEDULE_QUEUE_TIMEOUT};

/// Interval between checks for backups that are due.
const POLL_INTERVAL: Duration = Duration::from_secs(20);
/// The delay before a failed backup is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5 * 60);
/// How long a scheduled backup waits for the previous one to finish. Running one backup at a time needs the least disk
/// space, but a backup that hangs must not block the others.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);
/// Name prefix of the state files that record the last backup of each volume.
const LAST_BACKUP_FILE_PREFIX: &str = "backed-up-";

#[derive(Clone, Debug, PartialEq, Eq)]
struct VolumeWithBackupSchedule {
    volume: String,
    data_set: Option<VolumeDataSetId>,
    plan: BackupPlan,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LastSuccessfulBackup {
    began: Timestamp,
    data_set: Option<VolumeDataSetId>,
}

/// Decides which backup starts next.
#[derive(Debug, Default)]
struct BackupQueue {
    last: BTreeMap<String, LastSuccessfulBackup>,
    failed: BTreeMap<String, (VolumeWithBackupSchedule, Instant)>,
    running: BTreeMap<String, Instant>,
    /// The volumes, ordered by when their last backup started. The order keeps a slow backup that is always due from
    /// starving the others.
    started: Vec<String>,
    /// The time zone rules with which the volumes' backup schedules are evaluated.
    time_zones: TimeZoneDatabase,
}

impl BackupQueue {
    /// Picks the next backup that is due and marks it as running; `None` if none is due, or if a running backup started
    /// less than `QUEUE_TIMEOUT` ago.
    fn start_next(
        &mut self,
        scheduled: Vec<VolumeWithBackupSchedule>,
        now: Timestamp,
        instant: Instant,
    ) -> Option<VolumeWithBackupSchedule> {
        if self.running.values().any(|began| instant.since(*began) < QUEUE_TIMEOUT) {
            return None;
        }
        let due = scheduled.into_iter().filter(|it| self.is_due(it, now, instant));
        let next = due.min_by_key(|it| self.started.iter().position(|name| *name == it.volume))?;
        self.started.retain(|name| *name != next.volume);
        self.started.push(next.volume.clone());
        self.running.insert(next.volume.clone(), instant);
        Some(next)
    }

    /// Whether a volume's backup is due, because its last backup is older than the latest scheduled time. If the volume's
    /// current data has never been backed up, a backup is due at once. A failed backup is retried after `RETRY_DELAY`, or
    /// at once if the backup labels have changed.
    fn is_due(&self, it: &VolumeWithBackupSchedule, now: Timestamp, instant: Instant) -> bool {
        let failure = self.failed.get(&it.volume).filter(|(failed, _)| failed == it);
        if self.running.contains_key(&it.volume)
            || failure.is_some_and(|(_, at)| instant.since(*at) < RETRY_DELAY)
        {
            return false;
        }
        let scheduled = it.plan.last_scheduled(now, &self.time_zones);
        let (Some(last), Ok(scheduled)) = (self.last_of(it), scheduled) else { return true };
        // The clock was wrong at the last backup, and the next one must not wait for that date.
        scheduled > Some(last) || last.since(now) > RETRY_DELAY
    }

    fn last_of(&self, it: &VolumeWithBackupSchedule) -> Option<Timestamp> {
        let last = self.last.get(&it.volume).filter(|last| last.data_set == it.data_set);
        last.map(|last| last.began)
    }

    /// Records the outcome of a volume's scheduled backup. Returns the volume's backup status, which this node reports to
    /// the managers.
    fn finish(
        &mut self,
        it: &VolumeWithBackupSchedule,
        outcome: Result<LastSuccessfulBackup, VolumeError>,
        instant: Instant,
    ) -> BackupState {
        self.running.remove(&it.volume);
        self.failed.remove(&it.volume);
        let error = match outcome {
            Ok(made) => {
                self.last.insert(it.volume.clone(), made);
                String::new()
            }
            Err(error) => {
                self.failed.insert(it.volume.clone(), (it.clone(), instant));
                error.to_string()
            }
        };
        BackupState { last: self.last_of(it).unwrap_or_default(), error }
    }
}

impl LastSuccessfulBackup {
    /// Parses the state file that records a volume's last backup. The file has the backup's time in nanoseconds,
    /// optionally followed by the ID that the volume's data had then (a restore changes that ID).
    fn parse(note: &str) -> Option<Self> {
        let mut words = note.split_whitespace();
        let began = Timestamp(words.next()?.parse().ok()?);
        Some(Self { began, data_set: words.next().map(str::parse).transpose().ok()? })
    }

    fn serialize(self) -> String {
        let data_set = self.data_set.map(String::from).unwrap_or_default();
        format!("{} {data_set}", self.began.0)
    }
}

impl VolumeManager {
    /// Runs backups when they are due.
    pub async fn run_scheduled_backups(self) {
        let clock = &self.env.clock;
        let mut queue = BackupQueue { last: self.load_last_backups(), ..BackupQueue::default() };
        for (volume, last) in &queue.last {
            self.report(volume, BackupState { last: last.began, error: String::new() });
        }
        self.load_test_history();
        while !self.remove_stale_scratch().await {
            clock.sleep(POLL_INTERVAL).await;
        }
        self.remove_interrupted_test().await;
        let (mut running, mut tests) = (FuturesUnordered::new(), FuturesUnordered::new());
        loop {
            queue.time_zones = self.env.time_zones.database();
            if let Some(next) = queue.start_next(self.scheduled(), clock.now(), clock.instant()) {
                running.push(async {
                    let outcome = self.back_up_as_scheduled(&next).await;
                    (next, outcome)
                });
            }
            tokio::select! {
                biased;
                Some((ended, outcome)) = running.next() => {
                    if let Err(error) = &outcome {
                        tracing::error!(volume = ended.volume, %error, "scheduled backup of a volume failed");
                    }
                    let outcome = outcome.map(|(made, test)| {
                        tests.extend(test.map(|it| self.run_test(it, SCHEDULE_QUEUE_TIMEOUT)));
                        made
                    });
                    self.report(&ended.volume, queue.finish(&ended, outcome, clock.instant()));
                }
                Some(_) = tests.next() => {}
                () = clock.sleep(POLL_INTERVAL) => {}
            }
        }
    }

    fn report(&self, volume: &str, state: BackupState) {
        self.state.backups.send_modify(|all| drop(all.insert(volume.to_owned(), state)));
    }

    /// Returns the volumes of running tasks that have a backup schedule. If several tasks use a volume, the labels of the
    /// newest task apply.
    fn scheduled(&self) -> Vec<VolumeWithBackupSchedule> {
        let set = self.inputs.assignments.borrow().clone();
        let running = self.inputs.host.running_tasks();
        let runs = |id| running.contains(&id);
        let mut tasks: Vec<_> =
            set.tasks().filter(|it| it.desired <= TaskState::Running && runs(it.id)).collect();
        tasks.dyn_sort_by_key(|task| std::cmp::Reverse(task.meta.created_at));
        // A read-only task with the schedule may lack the data set that a writing task is assigned.
        let data_set = |volume: &str| {
            let mut volumes = tasks.iter().flat_map(|task| &task.volumes);
            volumes.find(|it| it.name == volume).map(|it| it.data_set)
        };
        let (mut scheduled, mut seen) = (Vec::new(), BTreeSet::new());
        for task in &tasks {
            let Some(version) = set.spec(task.service, task.spec) else { continue };
            for (source, plan) in BackupPlan::all(&version.spec) {
                let volume = volume_name(source, &version.spec.name, task.slot);
                let Some(volume) = volume.filter(|it| seen.insert(it.clone())) else { continue };
                scheduled.push(VolumeWithBackupSchedule {
                    data_set: data_set(&volume),
                    volume,
                    plan,
                });
            }
        }
        scheduled
    }

    /// Reads the last backup of each volume from the state files in the data directory.
    fn load_last_backups(&self) -> BTreeMap<String, LastSuccessfulBackup> {
        let notes =
            files::list(&self.state_dir, LAST_BACKUP_FILE_PREFIX).unwrap_or_default().into_iter();
        let noted = notes.filter_map(|note| {
            let volume =
                note.file_name()?.to_str()?.strip_prefix(LAST_BACKUP_FILE_PREFIX)?.to_owned();
            Some((volume, LastSuccessfulBackup::parse(&std::fs::read_to_string(&note).ok()?)?))
        });
        noted.collect_map()
    }

    async fn back_up_as_scheduled(
        &self,
        it: &VolumeWithBackupSchedule,
    ) -> Result<(LastSuccessfulBackup, Option<PendingTest>), VolumeError> {
        let VolumeWithBackupSchedule { volume, data_set, plan } = it;
        plan.check()?;
        let made = LastSuccessfulBackup { began: self.env.clock.now(), data_set: *data_set };
        self.check_location(&plan.to, MountAccess::Write).await?;
        let passphrase = self.read_passphrase(&plan.passphrase_file).await?;
        let wanted = VolumeBackup {
            volume: volume.clone(),
            directory: plan.to.clone(),
            // A label comes with a spec, which must not run commands on hosts.
            command: String::new(),
            dump: plan.dump.clone(),
            before: plan.before.clone(),
            after: plan.after.clone(),
            // All backups of a schedule have one key, whichever release made them.
            passphrase: passphrase.slice_ref(passphrase.trim_ascii_end()),
            keep: plan.keep.clone(),
            credentials: self.credentials(plan)?,
            data_set: data_set.map(String::from).unwrap_or_default(),
            service: plan.service.clone(),
            timeout_seconds: plan.timeout_seconds()?,
            is_by_deployer: false,
        };
        let test = self.backup(&wanted, BackupServiceSelector::Scheduled).await?.test;
        let note = self.state_dir.join(format!("{LAST_BACKUP_FILE_PREFIX}{volume}"));
        files::replace(&note, made.serialize().as_bytes())
            .map_err(|it| VolumeError::io(note.display(), it))?;
        Ok((made, test))
    }

    /// Returns the content of the secret with object store credentials that a backup plan names; empty if the plan needs
    /// none.
    fn credentials(&self, plan: &BackupPlan) -> Result<Bytes, VolumeError> {
        let name = &plan.credentials;
        if name.is_empty() || !is_bucket(&plan.to) {
            return Ok(Bytes::new());
        }
        let set = self.inputs.assignments.borrow().clone();
        let mut secrets = set.items.values().filter_map(|item| match item {
            AssignmentItem::Secret(secret) => Some(secret),
            _ => None,
        });
        let secret = secrets.find(|it| it.spec.name.eq_ignore_ascii_case(name));
        let missing = || format!("there is no secret {name}, which swarm.backup.credentials names");
        Ok(Bytes::copy_from_slice(secret.ok_or_else(missing)?.data.expose()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Noon; the schedules are due at three in the morning.
    const NOW: Timestamp = Timestamp(1_797_854_400_000_000_000);

    fn volume(name: &str, data_set: &str) -> VolumeWithBackupSchedule {
        let plan = BackupPlan { schedule: "0 3 * * *".to_owned(), ..BackupPlan::default() };
        VolumeWithBackupSchedule { volume: name.to_owned(), data_set: data_set.parse().ok(), plan }
    }

    fn at(seconds: u64) -> Instant {
        Instant(Duration::from_secs(seconds))
    }

    #[test]
    fn a_hanging_backup_delays_the_others_for_a_minute_only() {
        let (all, mut queue) = (vec![volume("a", ""), volume("b", "")], BackupQueue::default());
        let started = [0, 59, 60, 999].map(|it| queue.start_next(all.clone(), NOW, at(it)));
        assert_eq!(started, [Some(all[0].clone()), None, Some(all[1].clone()), None]);
    }

    #[test]
    fn a_new_data_set_is_backed_up_at_once_and_a_failure_is_retried_later() {
        let (old, new) = (volume("db", "new-00000001"), volume("db", "restored-00000002"));
        let (mut queue, made) =
            (BackupQueue::default(), LastSuccessfulBackup { began: NOW, data_set: old.data_set });
        assert_eq!(queue.finish(&old, Ok(made), at(0)).last, NOW);
        assert!(!queue.is_due(&old, NOW, at(1)));
        assert!(queue.is_due(&new, NOW, at(1)));
        let state = queue.finish(&new, Err("full".to_owned().into()), at(1));
        assert_eq!(state, BackupState { last: Timestamp::default(), error: "full".to_owned() });
        assert_eq!([300, 301].map(|it| queue.is_due(&new, NOW, at(it))), [false, true]);
    }

    #[test]
    fn state_files_are_parsed_with_and_without_a_data_set() {
        let made = LastSuccessfulBackup { began: NOW, data_set: "new-00000001".parse().ok() };
        assert_eq!(LastSuccessfulBackup::parse(&made.serialize()), Some(made));
        let untracked = LastSuccessfulBackup { data_set: None, ..made };
        assert_eq!(LastSuccessfulBackup::parse(&NOW.0.to_string()), Some(untracked));
    }
}
