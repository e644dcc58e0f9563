//! Locates and lists the stored backups of a volume, and selects the one to restore.

use std::cmp::Reverse;
use std::time::Duration;

use bytes::Bytes;
use swarm_dispatcher::{BackupLocationListing, ListedBackupFile, RestoreOptions, TunnelError};
use swarm_domain::NodeId;
use swarm_domain::admission::MountAccess;
use swarm_domain::backup::choice::backup_to_restore;
use swarm_domain::backup::name::{BackupKind, BackupName};
use swarm_domain::backup::plan::{BackupPlan, is_bucket};
use swarm_domain::backup::restore_test::{RestoreTest, RestoreTestOutcome, RestoreTestStatus};
use swarm_domain::collections::DynSort as _;
use swarm_domain::node::Reachability;
use swarm_domain::volume::data_set::VolumeDataSetId;
use swarm_domain::volume::volume_name;
use swarm_health::name_of;
use swarm_health::volumes::backup_schedules;
use swarm_state::{View, VolumeOperation};

use super::backups::{check_host_path, credentials, data_set_of, resolve_node};
use super::permissions::authorize_source;
use super::restores::RestoreVolumeRequest;
use super::steps::{ProgressEvent, ProgressSender};
use crate::{App, Caller, Error};

/// How long a node may take to list backups; shorter than the command line's timeout.
const LIST_TIMEOUT: Duration = Duration::from_secs(50);
/// How long a move or copy waits for its destination to list the backup directory.
const DIRECTORY_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The source of a volume restore: a backup, a snapshot, or a location that contains backups. The cluster's security
/// policy must allow the node to read it. Settings that the user omits come from the volume's labels.
#[derive(Debug)]
pub struct BackupSource {
    /// The volume whose backups are read, which need not be the one that is restored.
    volume: String,
    location: String,
    /// Whether the user has named a volume whose labels ask for dumps.
    stands_for_dumps: bool,
    credentials: Bytes,
    /// The name of the secret with the credentials, from the user or the labels.
    secret: Option<String>,
    /// The name of the secret with the object store's credentials, if the user gave one. It is repeated in the commands
    /// that error messages suggest.
    named_secret: Option<String>,
    /// The path of the file on the node that holds the passphrase of the volume's scheduled backups; empty if there is
    /// none.
    passphrase_file: String,
}

impl BackupSource {
    /// Builds the source of a restore from the location and the secret name that a user has given. Omitted settings come
    /// from the volume's backup labels. The name of a volume whose labels ask for dumps stands for that volume's backups.
    pub fn new(
        caller: &Caller,
        view: &View,
        volume: &str,
        location: Option<&str>,
        secret: Option<&str>,
    ) -> Result<Self, Error> {
        caller.authorize_volume(view, VolumeOperation::ListBackups, volume)?;
        let has_dumps = |name: &&str| {
            backup_labels(view, name).iter().any(|it| !it.to.is_empty() && !it.dump.is_empty())
        };
        if let Some(other) = location.filter(has_dumps) {
            caller.authorize_volume(view, VolumeOperation::Restore, other)?;
            return Ok(Self {
                stands_for_dumps: true,
                ..Self::new(caller, view, other, None, secret)?
            });
        }
        let plans = backup_labels(view, volume);
        let location = location.map_or_else(|| labelled_location(&plans, volume, "--from"), Ok)?;
        authorize_source(caller, view, volume, location)?;
        if location.starts_with('/') {
            check_host_path(view, location, MountAccess::Read)?;
        } else if location.is_empty() || (location.contains('/') && !is_bucket(location)) {
            return Err(Error::invalid(format!(
                "{location:?}: expected the absolute path of a backup on the node or of its directory, s3://BUCKET/PREFIX, or a snapshot's name"
            )));
        }
        let same_bucket =
            plans.iter().find(|it| bucket(&it.to).is_some_and(|it| Some(it) == bucket(location)));
        let labelled = same_bucket.map(|it| it.credentials.as_str()).filter(|it| !it.is_empty());
        let mut files = plans.iter().map(|it| &it.passphrase_file);
        let passphrase_file =
            files.find(|it| !it.is_empty() && check_host_path(view, it, MountAccess::Read).is_ok());
        Ok(Self {
            volume: volume.to_owned(),
            location: location.to_owned(),
            credentials: credentials(caller, view, volume, secret.or(labelled))?,
            stands_for_dumps: false,
            secret: secret.or(labelled).map(str::to_owned),
            named_secret: secret.map(str::to_owned),
            passphrase_file: passphrase_file.cloned().unwrap_or_default(),
        })
    }

    /// Whether the source is a snapshot, that is, whether the location is the name of a volume rather than a path or URL.
    pub(super) fn is_snapshot(&self) -> bool {
        !self.location.contains('/')
    }

    /// The name of the volume whose files are copied, if the source is one.
    pub(super) fn snapshot_name(&self) -> Option<&str> {
        self.is_snapshot().then_some(&self.location)
    }

    pub(super) const fn stands_for_dumps(&self) -> bool {
        self.stands_for_dumps
    }

    pub(super) fn secret_name(&self) -> Option<String> {
        self.secret.clone()
    }

    /// The kind of the backup or snapshot that the source names; `None` if its name does not tell.
    pub(super) fn named_kind(&self) -> Option<BackupKind> {
        if self.is_snapshot() {
            Some(BackupKind::Files)
        } else {
            BackupKind::of_file(&self.location)
        }
    }

    pub(super) fn location(&self) -> &str {
        &self.location
    }

    /// Returns the request for one backup of this source.
    pub(super) fn into_restore_options(
        self,
        volume: String,
        file: String,
        passphrase: Bytes,
    ) -> RestoreOptions {
        let Self { credentials, passphrase_file, .. } = self;
        RestoreOptions { volume, file, passphrase, credentials, passphrase_file, id: String::new() }
    }

    fn path_of(&self, backup: &BackupName) -> String {
        format!("{}/{backup}", self.location.trim_end_matches('/'))
    }

    pub(super) async fn find(
        &self,
        app: &App,
        node: NodeId,
    ) -> Result<BackupLocationListing, Error> {
        let (tunnels, location) = (app.tunnels()?, &self.location);
        let listing = tunnels.list_backups(node, &self.volume, location, self.credentials.clone());
        let listed = app.env.clock.timeout(LIST_TIMEOUT, listing).await;
        let late = |_| {
            Error::unavailable(format!(
                "timed out listing the backups in {location}: check that the node can access \
                 this location"
            ))
        };
        Ok(listed.map_err(late)??)
    }
}

/// Warns if the node that gets a volume cannot read the directory of its scheduled backups. A node knows only the specs of its
/// own tasks, so it cannot notice that before a backup fails.
pub(super) async fn warn_of_missing_directory(
    app: &App,
    volume: &str,
    node: NodeId,
    steps: &ProgressSender,
) -> Result<(), Error> {
    let (view, tunnels) = (app.store()?.view(), app.tunnels()?);
    let plan = backup_schedules(&view).remove(volume).filter(|it| !is_bucket(&it.to));
    let (Some(plan), Some(host)) = (plan, view.node(node).map(|it| name_of(it))) else {
        return Ok(());
    };
    let listing = tunnels.list_backups(node, volume, &plan.to, Bytes::new());
    let reason = match app.env.clock.timeout(DIRECTORY_CHECK_TIMEOUT, listing).await {
        Ok(Err(TunnelError::Refused(reason))) => reason,
        Err(_) => "it does not respond".to_owned(),
        // The transfer reports a node that cannot be reached.
        Ok(Ok(_) | Err(_)) => return Ok(()),
    };
    let text = format!(
        "the scheduled backups of {volume} will fail on {host} ({reason}): create or mount {} there",
        plan.to
    );
    steps.0.send(ProgressEvent::Warning(text)).await.ok();
    Ok(())
}

fn bucket(location: &str) -> Option<&str> {
    location.split('/').nth(2).filter(|_| is_bucket(location))
}

/// The backup settings in the labels of all services that mount a volume. If none names a location, those that it has last had.
pub(super) fn backup_labels(view: &View, volume: &str) -> Vec<BackupPlan> {
    let mut plans = Vec::new();
    for service in view.services.values().filter(|it| !it.removing) {
        let Some(spec) = view.current_spec(service) else { continue };
        let is_meant = |source: &str| {
            let mut slots = view.tasks_of(service.id).map(|task| task.slot);
            source == volume
                || slots
                    .any(|slot| volume_name(source, &spec.name, slot).as_deref() == Some(volume))
        };
        for mount in spec.task_template.containers().flat_map(|it| &it.mounts) {
            plans.extend(BackupPlan::from_labels(mount).filter(|_| is_meant(&mount.source)));
        }
    }
    if plans.iter().all(|it| it.to.is_empty()) {
        plans.extend(view.last_backup_plan(volume).filter(|it| !it.to.is_empty()));
    }
    plans
}

/// Returns the backup location in a volume's labels, which must name exactly one. Otherwise, the error suggests giving
/// the location with the command-line option `flag`.
pub(super) fn labelled_location<'a>(
    plans: &'a [BackupPlan],
    volume: &str,
    flag: &str,
) -> Result<&'a str, Error> {
    let mut locations: Vec<_> = plans.iter().map(|it| it.to.as_str()).collect();
    locations.retain(|it| it.contains('/'));
    locations.dyn_sort();
    locations.dedup();
    match locations.as_slice() {
        [one] => Ok(one),
        [] => Err(Error::invalid(format!(
            "no service mounts volume {volume} with the label swarm.backup.to: specify the \
             location of its backups with {flag}"
        ))),
        several => Err(Error::invalid(format!(
            "the backups of volume {volume} go to {}: choose one with {flag}",
            several.join(" and ")
        ))),
    }
}

/// Returns the node that reads a volume's backups for an operation that does not change the volume: the named node, or
/// else the volume's node if it is up, or else this manager. The fallback exists because backups are needed most when the
/// volume's node is lost.
pub fn reading_node(
    app: &App,
    view: &View,
    volume: &str,
    named: Option<&str>,
) -> Result<NodeId, Error> {
    let is_up =
        |id| view.node(id).is_some_and(|it| it.status.reachability != Reachability::Unreachable);
    match resolve_node(view, volume, named) {
        Ok(node) if is_up(node) => Ok(node),
        found if named.is_some() => found,
        _ => app.control.state().node.ok_or_else(Error::no_dispatcher),
    }
}

/// The backups of a volume in a directory or under an S3 prefix.
#[derive(Debug)]
pub struct StoredBackups {
    pub location: String,
    /// The name of the node that read the list of backups from the backup directory or S3 bucket.
    pub listed_by: String,
    /// The verified backups, newest first.
    pub backups: Vec<StoredBackup>,
    /// What the node that has read the list reports about the volume's restore tests.
    pub restore_tests: RestoreTestStatus,
}

#[derive(Debug)]
pub struct StoredBackup {
    pub name: BackupName,
    /// The backup's path or URL, in the form that a restore request accepts.
    pub path: String,
    /// The size of the backup in bytes.
    pub size: u64,
    /// Whether the backup was taken from the volume's current data, rather than from data that has since been replaced or
    /// abandoned.
    pub is_current: bool,
    pub restore_test: Option<RestoreTest>,
}

pub async fn list(
    app: &App,
    view: &View,
    node: NodeId,
    volume: &str,
    source: &BackupSource,
) -> Result<StoredBackups, Error> {
    let location = source.location.clone();
    let found = if source.is_snapshot() {
        BackupLocationListing::File
    } else {
        source.find(app, node).await?
    };
    let BackupLocationListing::Backups(mut backups) = found else {
        return Err(Error::invalid(format!(
            "{location}: expected a directory of the node, such as /mnt/backup, or s3://BUCKET/PREFIX"
        )));
    };
    backups.dyn_sort_by_key(|it| Reverse(it.name.clone()));
    let current =
        data_set_of(view, node, volume).map_or_else(|| data_sets(view, volume), |it| vec![it]);
    let listed = |ListedBackupFile { name, bytes, restore_test }| StoredBackup {
        path: source.path_of(&name),
        size: bytes,
        restore_test,
        is_current: name.data_set.is_some_and(|it| current.contains(&it)),
        name,
    };
    let backups = backups.into_iter().map(listed).collect();
    let restore_tests =
        view.data().reported(node, volume).map(|it| it.restore_tests.clone()).unwrap_or_default();
    Ok(StoredBackups { location, listed_by: node_name(view, node), backups, restore_tests })
}

/// Returns the data set IDs of the current copies of all volumes with the given name, on all nodes. A data set ID
/// identifies one continuous history of writes to a volume.
fn data_sets(view: &View, volume: &str) -> Vec<VolumeDataSetId> {
    view.nodes.values().filter_map(|node| data_set_of(view, node.id, volume)).collect()
}

pub(super) fn node_name(view: &View, node: NodeId) -> String {
    view.node(node).map_or_else(|| node.to_string(), |it| name_of(it))
}

/// Selects the backup file from which a volume is restored. `dump_flags` are the command-line flags that an
/// error message suggests if the backup is a database dump. Without a `kind`, that of the newest backup applies.
pub(super) async fn choose(
    app: &App,
    request: RestoreVolumeRequest,
    kind: Option<BackupKind>,
    dump_flags: &str,
    steps: &ProgressSender,
) -> Result<RestoreOptions, Error> {
    let RestoreVolumeRequest { volume, node, source, passphrase } = request;
    let is_named = source.is_snapshot() || source.location.ends_with(".zst");
    let found = if is_named { BackupLocationListing::File } else { source.find(app, node).await? };
    let mut file = source.location.clone();
    if let BackupLocationListing::Backups(listed) = found {
        let view = app.store()?.view();
        let backups: Vec<_> = listed.iter().map(|it| it.name.clone()).collect();
        // A node without such a volume replaces a node that has it.
        let own = data_set_of(&view, node, &source.volume);
        let mut other_slots = data_sets(&view, &source.volume);
        other_slots.retain(|it| own.is_some_and(|own| own != *it));
        let secret = source.named_secret.as_ref().map(|it| format!(" --credentials {it}"));
        let flags = |kind| {
            let action = if kind == BackupKind::Dump { dump_flags } else { "" };
            format!("{}{action}", secret.as_deref().unwrap_or_default())
        };
        let target = format!("{}/{volume}", node_name(&view, node));
        let Some(newest) = backups.iter().max() else {
            let (name, host) = (&source.volume, node_name(&view, node));
            return Err(Error::invalid(format!("node {host}: {file} has no backup of {name}")));
        };
        let chosen = backup_to_restore(&backups, kind.unwrap_or(newest.kind), &other_slots);
        let chosen = chosen.map_err(|it| Error::invalid(it.message(&target, &file, flags)))?;
        file = source.path_of(&chosen);
        steps.report(ProgressEvent::Selected(file.clone()));
        if let Some(warning) = failed_test_warning(&source, &listed, &chosen) {
            steps.report(ProgressEvent::Warning(warning));
        }
    }
    Ok(source.into_restore_options(volume, file, passphrase))
}

/// Warns of a backup that has failed its restore test, and names the last one of the same data that has passed.
fn failed_test_warning(
    source: &BackupSource,
    listed: &[ListedBackupFile],
    chosen: &BackupName,
) -> Option<String> {
    let with = |outcome| {
        let tested = listed
            .iter()
            .filter(move |it| it.restore_test.as_ref().is_some_and(|it| it.outcome == outcome));
        tested.map(|it| &it.name)
    };
    with(RestoreTestOutcome::Failed).find(|it| *it == chosen)?;
    let passed = with(RestoreTestOutcome::Passed).filter(|it| it.has_same_data(chosen)).max();
    let other =
        passed.map(|it| format!("; the last one that has passed is {}", source.path_of(it)));
    Some(format!("this backup has failed a restore test{}", other.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_give_a_location_only_if_they_agree() {
        let plans = |all: &[&str]| -> Vec<_> {
            all.iter()
                .map(|to| BackupPlan { to: (*to).to_owned(), ..BackupPlan::default() })
                .collect()
        };
        assert_eq!(labelled_location(&plans(&["", "/a", "/a"]), "db", "--from").unwrap(), "/a");
        for wrong in [&[""][..], &["/a", "s3://b"]] {
            assert!(
                labelled_location(&plans(wrong), "db", "--from")
                    .unwrap_err()
                    .message
                    .contains("--from")
            );
        }
        assert_eq!(["s3://b", "s3://b/c/d", "/a/b/c"].map(bucket), [Some("b"), Some("b"), None]);
    }
}
