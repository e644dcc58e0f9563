//! Backups of the replicated state: creates one on demand, and lists this manager's scheduled backups.

use std::path::{Path, PathBuf};

use swarm_domain::access::Permission;
use swarm_domain::secret::Sensitive;
use swarm_env::files;
use swarm_raft::archive::{self, BackupSummary};
use swarm_state::View;

use crate::node_control::BackupStatus;
use crate::{App, Caller, Error, ErrorKind};

/// The error message for a node on which scheduled backups are not configured.
const NOT_CONFIGURED: &str = "scheduled backups are not configured on this node: add [backup] to the settings file of a \
     manager (`man 7 swarm-backup`; docs/operating/backup.md) and restart its daemon";

/// The file name extension of backups.
const SUFFIX: &str = ".swarm";

/// Returns a backup of the cluster state as one encrypted file.
pub async fn write(
    app: &App,
    caller: &Caller,
    view: View,
    passphrase: Sensitive,
) -> Result<Vec<u8>, Error> {
    caller.authorize(Permission::Admin)?;
    let env = app.env.clone();
    let work = move || archive::write(&view, passphrase.expose(), env.clock.now(), &*env.entropy);
    let (_, file) = app
        .scope
        .blocking(work)
        .await
        .ok_or_else(|| Error::new(ErrorKind::Internal, "the backup could not be written"))?
        .map_err(|error| Error::invalid(error.to_string()))?;
    Ok(file)
}

/// A file in the directory of scheduled backups.
#[derive(Debug)]
pub struct ClusterBackupFile {
    pub name: String,
    pub size: usize,
    /// A summary of the backup's content, or the reason why the file is unusable.
    pub summary: Result<BackupSummary, String>,
}

/// The state of scheduled backups, and their files. Every file is read and its checksum verified.
pub async fn scheduled(
    app: &App,
    caller: &Caller,
) -> Result<(BackupStatus, Vec<ClusterBackupFile>), Error> {
    caller.authorize(Permission::Admin)?;
    let internal = |text: String| Error::new(ErrorKind::Internal, text);
    let backups = app.control.state().backups.ok_or_else(|| Error::invalid(NOT_CONFIGURED))?;
    let directory = backups.directory.clone();
    let files = app.scope.blocking(move || files::list(&directory, "").map(describe_all)).await;
    let files = files.ok_or_else(|| internal("the backups could not be read".to_owned()))?;
    let path = backups.directory.display();
    let files = files.map_err(|error| internal(format!("cannot list {path}: {error}")))?;
    Ok((backups, files))
}

fn describe_all(files: Vec<PathBuf>) -> Vec<ClusterBackupFile> {
    let ours = files.into_iter().filter(|path| path.to_string_lossy().ends_with(SUFFIX));
    ours.map(|path| describe(&path)).collect()
}

fn describe(path: &Path) -> ClusterBackupFile {
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let read = std::fs::read(path).map_err(|error| error.to_string());
    let size = read.as_ref().map_or(0, Vec::len);
    let summary =
        read.and_then(|content| archive::summary(&content).map_err(|error| error.to_string()));
    ClusterBackupFile { name, size, summary }
}
