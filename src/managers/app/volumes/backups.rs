//! Backups and snapshots of volumes. Nodes perform them, at locations that the policy permits.
//!
//! A backup by hand without a destination takes the location, the keys, the dump command and the hooks from the volume's labels,
//! but not the retention. If the labels ask for encryption, it is refused unless the request has a passphrase.

use bytes::Bytes;
use swarm_dispatcher::BackupOptions;
use swarm_domain::NodeId;
use swarm_domain::admission::MountAccess;
use swarm_domain::backup::plan::is_bucket;
use swarm_domain::backup::retention::RetentionPolicy;
use swarm_domain::text::shell;
use swarm_domain::volume::data_set::VolumeDataSetId;
use swarm_domain::volume::is_valid_name;
use swarm_state::{View, VolumeOperation};

use super::permissions;
use super::steps::{self, ProgressEvent, ProgressReceiver};
use super::stored_backups::{backup_labels, labelled_location};
use super::users::node_with_volume;
use crate::cluster_volumes::refuse_local_operation;
use crate::services::admit::policy;
use crate::{App, Caller, Error, lookup};

/// Returns the node on which a volume operation runs: the node that the user named, or else the node that has the volume.
pub fn resolve_node(view: &View, volume: &str, node: Option<&str>) -> Result<NodeId, Error> {
    refuse_local_operation(view, volume)?;
    match node {
        Some(text) => Ok(lookup::node(view, text)?.id),
        None => node_with_volume(view, volume, None),
    }
}

/// Returns the content of the secret that holds the credentials of an object store. The result is empty if no secret is
/// named.
pub fn credentials(
    caller: &Caller,
    view: &View,
    volume: &str,
    secret: Option<&str>,
) -> Result<Bytes, Error> {
    let Some(name) = secret else { return Ok(Bytes::new()) };
    permissions::authorize_credentials(caller, view, volume, name)?;
    let secret = view.secrets_named(name).ok_or_else(|| Error::not_found("secret", name))?;
    Ok(Bytes::copy_from_slice(secret.data.expose()))
}

/// Returns the ID of the data set in a node's volume. A data set is one continuous history of writes, and its ID tells
/// copies of the same data from unrelated data. Returns `None` if the cluster does not track the volume, or if the node's
/// copy is not the current one.
pub(super) fn data_set_of(view: &View, node: NodeId, volume: &str) -> Option<VolumeDataSetId> {
    view.data().claimed_copy(node, volume)?.data_set()
}

/// Returns the service in whose container the backup or restore commands for a volume run: the service that the user
/// named, or else the one that the volume's backup labels name. If the result is empty, the node that runs the commands
/// chooses the service.
pub(super) fn command_service(view: &View, volume: &str, named: &str) -> String {
    let labelled = backup_labels(view, volume).into_iter().map(|plan| plan.service);
    std::iter::once(named.to_owned()).chain(labelled).find(|it| !it.is_empty()).unwrap_or_default()
}

/// If a manual backup request has no destination, fills in its settings from the volume's backup labels, so that the
/// backup is of the same kind as the scheduled ones. The retention policy is not copied, so that a manual backup does not
/// delete older backups unexpectedly.
fn apply_backup_labels(
    caller: &Caller,
    view: &View,
    request: &mut BackupOptions,
) -> Result<(), Error> {
    let volume = &request.volume;
    caller.authorize_volume(view, VolumeOperation::BackUp, volume)?;
    let plans = backup_labels(view, volume);
    let location = labelled_location(&plans, volume, "--to")?;
    let plan = plans.iter().find(|it| it.to == location).cloned().unwrap_or_default();
    if !plan.passphrase_file.is_empty() && request.passphrase.is_empty() {
        return Err(Error::invalid(format!(
            "the labels of volume {volume} ask for encrypted backups: add --passphrase-file FILE, \
             or write an unencrypted backup with --to {location}"
        )));
    }
    if request.credentials.is_empty() && is_bucket(location) {
        let secret = Some(plan.credentials.as_str()).filter(|it| !it.is_empty());
        request.credentials = credentials(caller, view, volume, secret)?;
    }
    let has_commands = |commands: [&String; 3]| commands.iter().any(|it| !it.is_empty());
    if !has_commands([&request.dump, &request.before, &request.after])
        && has_commands([&plan.dump, &plan.before, &plan.after])
    {
        if request.timeout_seconds == 0 {
            request.timeout_seconds = plan.timeout_seconds().map_err(Error::invalid)?;
        }
        (request.dump, request.before, request.after) = (plan.dump, plan.before, plan.after);
    }
    request.directory = plan.to;
    Ok(())
}

/// Starts a backup of a volume on a node, and returns the channel with its progress events.
pub fn back_up(
    app: &App,
    caller: &Caller,
    view: &View,
    node: NodeId,
    request: BackupOptions,
) -> Result<ProgressReceiver, Error> {
    let request = checked_backup(caller, view, node, request)?;
    let (tunnels, own) = (app.tunnels()?, app.clone());
    Ok(steps::begin(app, |steps| async move {
        steps.report(ProgressEvent::Reading);
        let (stored, test) = tunnels.back_up(node, request).await?;
        super::verification::report_backup(&own, stored.file, stored.bytes, test, &steps).await
    }))
}

/// Where a caller can back up a volume on demand.
#[derive(Debug)]
pub struct ManualBackupDestinations {
    /// The location in the volume's labels, which is used if the request names none.
    pub labelled: Option<String>,
    /// The backup locations that an admin has set for the volume's stack.
    pub of_stack: Vec<String>,
    /// The reason why a backup to the first of these locations would be refused.
    pub refusal: Option<String>,
    pub needs_passphrase: bool,
}

/// Returns the locations to which the caller can back up a node's volume.
pub fn manual_destinations(
    caller: &Caller,
    view: &View,
    node: NodeId,
    volume: &str,
) -> ManualBackupDestinations {
    let plans = backup_labels(view, volume);
    let labelled = labelled_location(&plans, volume, "--to").ok().map(str::to_owned);
    let of_stack = view.backup_locations(volume).to_vec();
    let directory =
        if labelled.is_some() { Some(String::new()) } else { of_stack.first().cloned() };
    let checked = match directory {
        Some(directory) => {
            // The user will be asked for the passphrase.
            let passphrase = Bytes::from_static(b"-");
            let request = BackupOptions {
                volume: volume.to_owned(),
                directory,
                passphrase,
                ..BackupOptions::default()
            };
            checked_backup(caller, view, node, request).map(drop)
        }
        None => caller.authorize_volume(view, VolumeOperation::BackUp, volume),
    };
    let plan = plans.iter().find(|it| Some(&it.to) == labelled.as_ref());
    let needs_passphrase = plan.is_some_and(|it| !it.passphrase_file.is_empty());
    let refusal = checked.err().map(|it| it.message);
    ManualBackupDestinations { labelled, of_stack, refusal, needs_passphrase }
}

/// Checks a request for a backup, and completes it from the volume's labels and claims.
fn checked_backup(
    caller: &Caller,
    view: &View,
    node: NodeId,
    mut request: BackupOptions,
) -> Result<BackupOptions, Error> {
    if request.directory.is_empty() && request.command.is_empty() {
        apply_backup_labels(caller, view, &mut request)?;
    }
    permissions::authorize_backup(caller, view, &request)?;
    request.keep.parse::<RetentionPolicy>().map_err(Error::invalid)?;
    if request.directory.is_empty() == request.command.is_empty() {
        return Err(Error::invalid(
            "the backup must have exactly one destination: a directory on the node, \
             s3://BUCKET/PREFIX, or a command that reads the backup",
        ));
    }
    if !request.directory.is_empty() && !is_bucket(&request.directory) {
        check_host_path(view, &request.directory, MountAccess::Write)?;
    }
    if !request.command.is_empty() && !policy(view).docker_socket {
        let text = "the policy of the swarm forbids running backup commands on its hosts; to permit \
             them: `swarm policy allow docker-socket`";
        return Err(Error::forbidden(text));
    }
    if [&request.dump, &request.before, &request.after].iter().any(|it| !it.is_empty()) {
        request.service = command_service(view, &request.volume, &request.service);
    } else if !request.service.is_empty() || request.timeout_seconds > 0 {
        return Err(Error::invalid(
            "--service and --timeout apply only to backup commands: add --dump, --pre or --post",
        ));
    }
    // The copy may not have its marker yet.
    if let Some(other) = view
        .data()
        .other_copy(node, &request.volume)
        .filter(|_| view.data().current_copy(node, &request.volume).is_none())
    {
        let (volume, kind) = (&request.volume, other.kind.as_str());
        return Err(Error::conflict(format!(
            "this copy of volume {volume} is {kind}: back up the current one, which `swarm volume ls` shows"
        )));
    }
    request.data_set = data_set_of(view, node, &request.volume);
    request.is_by_deployer = !caller.is_admin();
    Ok(request)
}

/// Starts to copy a volume into a new volume on the same node, and returns the channel with the progress events.
pub fn snapshot(
    app: &App,
    caller: &Caller,
    node: NodeId,
    volume: String,
    copy: String,
) -> Result<ProgressReceiver, Error> {
    let view = app.store()?.view();
    caller.authorize_volume(&view, VolumeOperation::Snapshot, &volume)?;
    if !is_valid_name(&copy) {
        let text = "as: expected a name for the new volume: letters, digits, dots, hyphens and underscores";
        return Err(Error::invalid(text));
    }
    caller.authorize_volume(&view, VolumeOperation::Snapshot, &copy)?;
    let tunnels = app.tunnels()?;
    Ok(steps::begin(app, |steps| async move {
        steps.report(ProgressEvent::Reading);
        tunnels.snapshot(node, &volume, &copy).await?;
        steps.report(ProgressEvent::Copied);
        Ok(())
    }))
}

/// Rejects a host path for a volume backup or restore if the cluster's security policy does not allow services to mount
/// that path.
pub(super) fn check_host_path(view: &View, path: &str, access: MountAccess) -> Result<(), Error> {
    policy(view).bind(path, access).map_err(|violation| {
        let way = violation.grant.as_ref().map(|it| {
            format!("; to permit it: `swarm policy allow {}`", shell::quote(&it.to_string()))
        });
        let text = format!("{violation} by the policy of this swarm{}", way.unwrap_or_default());
        Error::forbidden(text)
    })
}
