//! The checks of snapshots, backups and restores that accounts other than admins request. Such accounts may only use
//! their own volumes, and the locations and credentials that an admin has named.

use swarm_dispatcher::BackupOptions;
use swarm_domain::backup::name::BackupName;
use swarm_domain::backup::preset::is_own_command;
use swarm_domain::backup::retention::ScheduledRetention;
use swarm_domain::cluster::stack_limits::{flags_to_add, is_same_location};
use swarm_state::{State, View, VolumeOperation};

use super::stored_backups::backup_labels;
use crate::{Caller, Error};

impl Caller {
    /// Checks that the caller may perform an operation on a volume.
    pub(super) fn authorize_volume(
        &self,
        state: &State,
        operation: VolumeOperation,
        volume: &str,
    ) -> Result<(), Error> {
        self.authorize_account(|it| state.authorize_volume_operation(it, operation, volume))
    }

    /// Checks that the caller may run commands in the containers that mount a volume.
    pub(super) fn authorize_volume_commands(
        &self,
        state: &State,
        volume: &str,
    ) -> Result<(), Error> {
        self.authorize_account(|account| state.authorize_volume_commands(account, volume))
    }
}

/// Checks that the caller may write this backup.
pub(super) fn authorize_backup(
    caller: &Caller,
    view: &View,
    request: &BackupOptions,
) -> Result<(), Error> {
    let BackupOptions { volume, directory, .. } = request;
    caller.authorize_volume(view, VolumeOperation::BackUp, volume)?;
    if caller.is_admin() {
        return Ok(());
    }
    if !request.command.is_empty() {
        return Err(Error::forbidden(
            "--command: only an admin may run a command on a node; use --to with a backup location",
        ));
    }
    let locations = view.backup_locations(volume);
    if !locations.iter().any(|it| is_same_location(it, directory)) {
        return Err(unknown_location(directory, volume, locations));
    }
    let is_scheduled =
        backup_labels(view, volume).iter().any(|it| is_same_location(&it.to, directory));
    if is_scheduled && !request.keep.is_empty() {
        return Err(Error::forbidden(format!(
            "--keep: only an admin may remove backups from {directory}, where the scheduled backups \
             of volume {volume} are: omit --keep"
        )));
    }
    let retention = ScheduledRetention { keep: request.keep.clone(), schedule: String::new() };
    view.authorize_retention(volume, &retention)
        .map_err(|it| Error::forbidden(format!("--keep: {it}")))?;
    if is_own_command(&request.dump) || !request.before.is_empty() || !request.after.is_empty() {
        caller.authorize_volume_commands(view, volume)?;
    }
    Ok(())
}

/// Checks that the caller may read the source of a volume restore: a snapshot, a backup location, or one backup in such a
/// location. Several stacks may share a location, so a backup must be of a volume that the caller may restore.
pub(super) fn authorize_source(
    caller: &Caller,
    view: &View,
    volume: &str,
    source: &str,
) -> Result<(), Error> {
    if caller.is_admin() {
        return Ok(());
    }
    let Some((directory, file)) = source.rsplit_once('/') else {
        return caller.authorize_volume(view, VolumeOperation::Snapshot, source);
    };
    let scheduled = backup_labels(view, volume).into_iter().map(|plan| plan.to);
    let mut locations = view.backup_locations(volume).to_vec();
    locations.extend(scheduled.filter(|it| !it.is_empty()));
    let is_named = |location: &str| locations.iter().any(|it| is_same_location(it, location));
    if is_named(source) {
        return Ok(());
    }
    match BackupName::volume_of(file) {
        Some(original) if is_named(directory) => {
            caller.authorize_volume(view, VolumeOperation::Restore, original)
        }
        Some(_) | None => Err(unknown_location(source, volume, &locations)),
    }
}

/// Checks that the caller may use a secret as the credentials of an object store. For a non-admin, an admin must have
/// named the secret in the volume's backup labels, because the secret also determines the address that the node connects
/// to.
pub(super) fn authorize_credentials(
    caller: &Caller,
    view: &View,
    volume: &str,
    secret: &str,
) -> Result<(), Error> {
    if caller.is_admin() || backup_labels(view, volume).iter().any(|it| it.credentials == secret) {
        return Ok(());
    }
    Err(Error::forbidden(format!(
        "--credentials: only an admin may use the secret {secret}, because the backup labels of \
         volume {volume} do not name it: omit --credentials to use those of the node"
    )))
}

fn unknown_location(location: &str, volume: &str, locations: &[String]) -> Error {
    let choices = match locations {
        [] => String::new(),
        all => format!("use {}, or ", all.join(" or ")),
    };
    let flags = flags_to_add("--backup-location", locations, location);
    Error::forbidden(format!(
        "{location:?} is not a backup location of volume {volume}: {choices}ask an admin to add it \
         with `swarm stack limit STACK {flags}`"
    ))
}
