//! Tests backups by restoring them: decides when, runs one test at a time, and records the results.
//!
//! A result is stored beside its backup, where it outlives this node, and in a state file, from which the node reports it. No
//! test holds a lock of its volume, so backups and restores never wait for one.
//!
//! A backup that is made during a test of its volume gets none. A wrong passphrase changes no result, and damage at the start of
//! an encrypted backup looks the same, unless that backup has passed before. A restore warns if it chooses a backup that has
//! failed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use swarm_domain::admission::MountAccess;
use swarm_domain::backup::container::BackupServiceSelector;
use swarm_domain::backup::name::{BackupKind, BackupName};
use swarm_domain::backup::plan::BackupPlan;
use swarm_domain::backup::restore_test::{
    DumpLoader, RestoreTest, RestoreTestConditions, RestoreTestHistory, RestoreTestOutcome,
    RestoreTestStatus, ends_tests,
};
use swarm_domain::backup::retention::RetentionPolicy;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::task::check_output::as_one_line;
use swarm_env::files;
use swarm_transport::{Tunnel, TunnelError, TunnelSender};
use swarm_wire::node::{DumpRestore, RestoreTestProgress, VolumeBackup};
use tokio::sync::{Mutex, watch};

use super::test_server::{TestFailure, TestRequest};
use crate::VolumeManager;
use crate::archive::verify_archive;
use crate::backup::lookup::StoredBackup;
use crate::backup::presets;
use crate::error::VolumeError;

const HISTORY_FILE_PREFIX: &str = "restore-test-";
/// How long a test for which a user waits may wait for the running one.
const USER_QUEUE_TIMEOUT: Duration = Duration::from_secs(10 * 60);
pub(crate) const SCHEDULE_QUEUE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Default)]
pub(crate) struct RestoreTests {
    running: Mutex<()>,
    /// The backups whose tests wait or run. The retention spares them.
    pending: watch::Sender<BTreeSet<BackupName>>,
    pub(crate) history: watch::Sender<BTreeMap<String, RestoreTestHistory>>,
}

impl RestoreTests {
    pub(crate) fn status(&self, volume: &str) -> RestoreTestStatus {
        self.history.borrow().get(volume).map(|it| it.status.clone()).unwrap_or_default()
    }

    pub(crate) fn pending(&self) -> BTreeSet<BackupName> {
        self.pending.borrow().clone()
    }
}

/// A restore test that has not ended. Its backup does not expire until this is dropped.
#[derive(Debug)]
pub(crate) struct PendingTest {
    tests: Arc<RestoreTests>,
    name: BackupName,
    conditions: RestoreTestConditions,
    /// The retention that is applied again once the backup has passed, when the last one that passed may expire.
    keep: RetentionPolicy,
    request: TestRequest,
}

impl Drop for PendingTest {
    fn drop(&mut self) {
        self.tests.pending.send_if_modified(|all| all.remove(&self.name));
    }
}

impl VolumeManager {
    /// Returns the test of a backup that was just stored, if one is due. `container` has made the dump.
    pub(crate) async fn due_test(
        &self,
        wanted: &VolumeBackup,
        name: &BackupName,
        container: Option<&str>,
    ) -> Result<Option<PendingTest>, VolumeError> {
        let mounts = self.mounts_of(&name.volume);
        let plans: Vec<_> =
            mounts.iter().filter_map(|(_, it)| BackupPlan::from_labels(it)).collect();
        let Some((loader, container)) = DumpLoader::for_test(&wanted.dump, &plans).zip(container)
        else {
            if ends_tests(&wanted.dump, &plans) {
                self.update_history(&name.volume, |it| *it = RestoreTestHistory::default());
            }
            return Ok(None);
        };
        let storage = self.storage(&wanted.directory, &wanted.credentials)?;
        let backup = StoredBackup::new(storage, name.to_string(), wanted.passphrase.clone());
        let request = TestRequest {
            backup,
            volume: name.volume.clone(),
            container: container.to_owned(),
            loader,
            timeout_seconds: wanted.timeout_seconds,
        };
        let conditions = self.conditions(name, &request).await?;
        let tests = &self.state.restore_tests;
        let history = tests.history.borrow().get(&name.volume).cloned().unwrap_or_default();
        // Backups may follow each other faster than their tests.
        let is_busy = tests.pending().iter().any(|it| it.volume == name.volume);
        if is_busy || !history.is_due(name, &conditions) {
            return Ok(None);
        }
        self.pending_test(name.clone(), conditions, wanted.keep.parse()?, request).map(Some)
    }

    async fn conditions(
        &self,
        name: &BackupName,
        request: &TestRequest,
    ) -> Result<RestoreTestConditions, VolumeError> {
        Ok(RestoreTestConditions {
            image: self.throwaways()?.process(&request.container).await?.image,
            location: request.backup.storage().display_path(""),
            data_set: name.data_set,
            loader: request.loader.clone(),
        })
    }

    fn pending_test(
        &self,
        name: BackupName,
        conditions: RestoreTestConditions,
        keep: RetentionPolicy,
        request: TestRequest,
    ) -> Result<PendingTest, VolumeError> {
        let tests = Arc::clone(&self.state.restore_tests);
        if !tests.pending.send_if_modified(|all| all.insert(name.clone())) {
            return Err(VolumeError::Refused(format!(
                "{name} is being tested already: wait for that result"
            )));
        }
        Ok(PendingTest { tests, name, conditions, keep, request })
    }

    /// Serves a request to verify a stored backup now.
    pub async fn verify_backup(
        &self,
        wanted: DumpRestore,
        tunnel: Tunnel,
    ) -> Result<(), TunnelError> {
        let source = wanted.backup.clone().unwrap_or_default();
        self.check_location(&source.file, MountAccess::Write).await?;
        tunnel.to.send(Bytes::new()).await?;
        let backup = self.find_backup(&source, BackupKind::Dump).await?;
        let name = backup.parsed_name(&source.volume)?;
        if name.kind == BackupKind::Files {
            backup.read(|mut content| verify_archive(&mut content)).await?;
            return tunnel.to.end().await;
        }
        match backup.beginning().await {
            Ok(beginning) if wanted.uses_preset && presets::of_dump(&beginning).is_none() => {
                backup.check_dump().await?.map_err(TunnelError::Refused)?;
                return tunnel.to.end().await;
            }
            Ok(_) => {}
            // A wrong passphrase is an error of the request. Damage is left for the test to record.
            Err(_) => drop(backup.check_dump().await?),
        }
        let loader = if wanted.uses_preset {
            DumpLoader::Preset
        } else {
            DumpLoader::Command(wanted.command)
        };
        let choice = BackupServiceSelector::Writer.or_named(&wanted.service);
        let container = self.command_container(&source.volume, choice).await?;
        let (volume, timeout_seconds) = (source.volume, wanted.timeout_seconds);
        let request = TestRequest { backup, volume, container, loader, timeout_seconds };
        let conditions = self.conditions(&name, &request).await?;
        let test = self.pending_test(name, conditions, RetentionPolicy::default(), request)?;
        self.test_for_user(test, &tunnel.to).await?;
        tunnel.to.end().await
    }

    /// Runs a test, also if the manager has gone, and sends its beginning and its result.
    pub(crate) async fn test_for_user(
        &self,
        test: PendingTest,
        to: &TunnelSender,
    ) -> Result<(), TunnelError> {
        to.send(RestoreTestProgress::default().encode_to_vec().into()).await.ok();
        let result = self.run_test(test, USER_QUEUE_TIMEOUT).await;
        let result_json = serde_json::to_string(&result).unwrap_or_default();
        to.send(RestoreTestProgress { result_json }.encode_to_vec().into()).await
    }

    /// Runs a test when no other runs, and records its result.
    pub(crate) async fn run_test(&self, test: PendingTest, queue_timeout: Duration) -> RestoreTest {
        let (clock, volume) = (&self.env.clock, &test.name.volume);
        let stopped = TestFailure::skipped("the daemon stopped during the test");
        let mut interrupted = test.tests.history.borrow().get(volume).cloned().unwrap_or_default();
        interrupted.record(
            &test.name,
            &test.conditions,
            &self.result(Err(stopped), Duration::ZERO),
            clock.now(),
        );
        self.store_history(volume, &interrupted);
        let result = match clock.timeout(queue_timeout, test.tests.running.lock()).await {
            Ok(_running) => {
                let began = clock.instant();
                let found = Box::pin(self.restore_into_throwaway(&test.request)).await;
                let result = self.result(found, clock.instant().since(began));
                self.remove_test_servers().await;
                result
            }
            Err(_) => {
                let busy = TestFailure::skipped("the node is still testing another backup");
                self.result(Err(busy), Duration::ZERO)
            }
        };
        self.record(&test, result).await
    }

    fn result(&self, found: Result<String, TestFailure>, duration: Duration) -> RestoreTest {
        let (outcome, details) = match found {
            Ok(summary) => (RestoreTestOutcome::Passed, summary),
            Err(TestFailure::Failed(error)) => (RestoreTestOutcome::Failed, error),
            Err(TestFailure::Skipped(reason)) => (RestoreTestOutcome::Skipped, reason),
        };
        let details = as_one_line(&details).chars().filter(|it| !it.is_control()).collect();
        let seconds = duration.as_secs() + u64::from(duration.subsec_nanos() > 0);
        RestoreTest { outcome, time: self.env.clock.now().brief(), seconds, details }
    }

    async fn record(&self, test: &PendingTest, mut result: RestoreTest) -> RestoreTest {
        let PendingTest { name, conditions, keep, request, tests } = test;
        let storage = request.backup.storage();
        // Without the record, the retention would not spare the backup, so it must be tested again.
        if let Err(error) = storage.record_test(name, &result).await
            && result.outcome == RestoreTestOutcome::Passed
        {
            let reason = format!("it has passed, but the result cannot be stored: {error}");
            result = self.result(Err(TestFailure::Skipped(reason)), Duration::ZERO);
        }
        let (file, outcome, details) =
            (request.backup.display_path(), result.outcome, &result.details);
        match outcome {
            RestoreTestOutcome::Passed => {
                tracing::info!(file, details, "a backup passed its restore test")
            }
            RestoreTestOutcome::Failed => {
                tracing::error!(file, details, "a backup failed its restore test")
            }
            RestoreTestOutcome::Skipped => {
                tracing::warn!(file, details, "a restore test could not run")
            }
        }
        if outcome == RestoreTestOutcome::Passed
            && let Err(error) = storage.remove_expired(name, keep, &tests.pending()).await
        {
            tracing::warn!(%error, "cannot remove expired backups");
        }
        self.update_history(&name.volume, |it| {
            it.record(name, conditions, &result, self.env.clock.now())
        });
        result
    }

    fn update_history(&self, volume: &str, change: impl FnOnce(&mut RestoreTestHistory)) {
        let all = &self.state.restore_tests.history;
        let mut history = all.borrow().get(volume).cloned().unwrap_or_default();
        change(&mut history);
        self.store_history(volume, &history);
        all.send_if_modified(|all| match history == RestoreTestHistory::default() {
            true => all.remove(volume).is_some(),
            false => all.insert(volume.to_owned(), history.clone()) != Some(history),
        });
    }

    fn store_history(&self, volume: &str, history: &RestoreTestHistory) {
        let path = self.state_dir.join(format!("{HISTORY_FILE_PREFIX}{volume}"));
        let stored = match *history == RestoreTestHistory::default() {
            true => files::remove(&path),
            false => files::replace(&path, &serde_json::to_vec(history).unwrap_or_default()),
        };
        if let Err(error) = stored {
            tracing::warn!(volume, %error, "cannot store the result of a restore test");
        }
    }

    /// Reads the results of earlier tests from the state files.
    pub(crate) fn load_test_history(&self) {
        let paths = files::list(&self.state_dir, HISTORY_FILE_PREFIX).unwrap_or_default();
        let stored = paths.into_iter().filter_map(|path| {
            let volume = path.file_name()?.to_str()?.strip_prefix(HISTORY_FILE_PREFIX)?.to_owned();
            Some((volume, serde_json::from_slice(&std::fs::read(&path).ok()?).ok()?))
        });
        self.state.restore_tests.history.send_replace(stored.collect_map());
    }

    /// Removes the throwaway server of a test that a crash has interrupted.
    pub(crate) async fn remove_interrupted_test(&self) {
        // A running test has removed it already.
        if let Ok(_running) = self.state.restore_tests.running.try_lock() {
            self.remove_test_servers().await;
        }
    }
}
