//! Verifies a stored backup on request, and reports the restore tests of nodes.

use swarm_dispatcher::{DatabaseRestoreCommand, RestoreTestStream};
use swarm_domain::Format;
use swarm_domain::admission::MountAccess;
use swarm_domain::backup::name::{BackupKind, BackupName};
use swarm_domain::backup::restore_test::{RestoreTest, RestoreTestOutcome};
use swarm_state::{View, VolumeOperation};

use super::backups::{check_host_path, command_service};
use super::restores::RestoreVolumeRequest;
use super::steps::{self, ProgressEvent, ProgressReceiver, ProgressSender};
use super::stored_backups::{self, backup_labels, node_name};
use crate::{App, Caller, Error};

/// Starts to verify the backup that a request names, or else the newest one of the volume's present data. A dump is restored
/// into a throwaway server; of other backups, the checksums are verified.
pub fn verify(
    app: &App,
    caller: &Caller,
    view: &View,
    request: RestoreVolumeRequest,
) -> Result<ProgressReceiver, Error> {
    let RestoreVolumeRequest { volume, node, source, passphrase } = request;
    caller.authorize_volume(view, VolumeOperation::Restore, &volume)?;
    if source.is_snapshot() {
        return Err(Error::invalid(
            "--from: expected a backup, or its directory or s3://BUCKET/PREFIX; a snapshot cannot be verified",
        ));
    }
    if view.node(node).is_some_and(|it| !it.agent_supports(Format::RESTORE_TESTS)) {
        let (version, host) = (Format::RESTORE_TESTS.version(), node_name(view, node));
        return Err(Error::conflict(format!(
            "verifying a backup needs version {version}: upgrade node {host}"
        )));
    }
    // The result is stored beside the backup.
    if source.location().starts_with('/') {
        check_host_path(view, source.location(), MountAccess::Write)?;
    }
    let command = load_command(caller, view, &volume)?;
    let (tunnels, own, view) = (app.tunnels()?, app.clone(), view.clone());
    Ok(steps::begin(app, |steps| async move {
        let mut file = source.location().to_owned();
        if source.named_kind().is_none() {
            let stored = stored_backups::list(&own, &view, node, &volume, &source).await?;
            let newest = stored.backups.into_iter().max_by_key(|it| (it.is_current, it.name.time));
            let missing = || {
                Error::invalid(format!(
                    "node {}: {file} has no backup of {volume}",
                    stored.listed_by
                ))
            };
            file = newest.ok_or_else(missing)?.path;
        }
        if BackupName::parse(&volume, file.rsplit('/').next().unwrap_or_default()).is_none() {
            return Err(Error::invalid(format!(
                "--from: {file} is not named like a backup of {volume}: name one of its backups, or their location"
            )));
        }
        steps.report(ProgressEvent::Verifying(file.clone()));
        let backup = source.into_restore_options(volume, file.clone(), passphrase);
        let restore_test =
            tunnels.verify_backup(node, backup, command).await?.result(|| {}).await?;
        match restore_test.as_ref().map(|it| (it.outcome, &it.details)) {
            Some((RestoreTestOutcome::Failed, error)) => return Err(not_restorable(&file, error)),
            Some((RestoreTestOutcome::Skipped, reason)) => {
                return Err(Error::unavailable(format!("the restore test could not run: {reason}")));
            }
            Some((RestoreTestOutcome::Passed, _)) => {}
            None if BackupKind::of_file(&file) == Some(BackupKind::Dump) => steps.report(ProgressEvent::Warning(
                "no preset made this dump: to test it by a restore, set the label swarm.backup.load".to_owned(),
            )),
            None => {}
        }
        steps.report(ProgressEvent::Verified { file, restore_test });
        Ok(())
    }))
}

/// Returns the command in the volume's labels that loads its dumps, or else the preset.
fn load_command(
    caller: &Caller,
    view: &View,
    volume: &str,
) -> Result<DatabaseRestoreCommand, Error> {
    let plans = backup_labels(view, volume);
    let command = plans.iter().map(|it| it.load.clone()).find(|it| !it.is_empty());
    if command.is_some() {
        caller.authorize_volume_commands(view, volume)?;
    }
    let timeout_seconds =
        plans.iter().filter_map(|it| it.timeout_seconds().ok()).max().unwrap_or_default();
    Ok(DatabaseRestoreCommand {
        command,
        service: command_service(view, volume, ""),
        timeout_seconds,
    })
}

/// Waits for the test that may follow a backup by hand, and reports the backup. Only a failed test fails it.
pub(super) async fn report_backup(
    app: &App,
    file: String,
    bytes: u64,
    test: RestoreTestStream,
    steps: &ProgressSender,
) -> Result<(), Error> {
    let result = test.result(|| steps.report(ProgressEvent::Verifying(file.clone()))).await;
    let restore_test = result.unwrap_or_else(|error| {
        let (time, details) = (app.env.clock.now().brief(), error.to_string());
        Some(RestoreTest { outcome: RestoreTestOutcome::Skipped, time, seconds: 0, details })
    });
    if let Some(failed) =
        restore_test.as_ref().filter(|it| it.outcome == RestoreTestOutcome::Failed)
    {
        return Err(not_restorable(&file, &failed.details));
    }
    steps.report(ProgressEvent::Stored { file, bytes, restore_test });
    Ok(())
}

fn not_restorable(file: &str, error: &str) -> Error {
    Error::conflict(format!(
        "{file} is stored, but a throwaway server could not restore it: {error}"
    ))
}
